//! Redacts replies for a principal that may write a key, queue or topic but not read it, so that they reveal nothing
//! about its contents.
//!
//! Counts are reported as 0, and a deleted key is always reported as having existed. The stored reply is not redacted,
//! because the client may have gained read permission by the time it retries.

use coracle_recipes::{self as recipes, queue, rights, topic};
use coracle_store::access::{Names, Rights, Verb};
use coracle_store::etcd::{self, Keys, Step, Stepped, Transacted};
use coracle_store::{Action, Key, Operation, Outcome, Refusal, Reply};

/// Redacts replies for a principal with [write-only permissions](Rights::writes_blindly).
#[derive(Clone, Copy)]
pub(crate) struct Blind<'a>(pub &'a Rights);

impl Blind<'_> {
    pub fn veil(self, action: &Action, reply: &mut Reply) {
        match (action, &mut reply.result) {
            (Action::Proven(_, action), _) => self.veil(action, reply),
            (Action::One(operation), Ok(outcome)) => self.outcome(operation, outcome),
            (Action::One(operation), Err(refusal)) => self.refusal(operation, refusal),
            (Action::Transaction(asked), Ok(Outcome::Transaction(done))) => {
                let branch = if done.succeeded { &asked.then } else { &asked.otherwise };
                branch.iter().zip(&mut done.results).for_each(|(it, outcome)| self.outcome(it, outcome));
            }
            (Action::Transaction(asked), Err(refusal)) => {
                asked.then.iter().chain(&asked.otherwise).for_each(|it| self.refusal(it, refusal));
            }
            (Action::Etcd(etcd::Ask::Transact(asked)), Ok(Outcome::Etcd(done))) => self.etcd(asked, done),
            _ => {}
        }
    }

    fn outcome(self, operation: &Operation, outcome: &mut Outcome) {
        match (operation, &mut *outcome) {
            (Operation::Put(it), Outcome::Put(put)) if self.misses_key(&it.key) => put.version = 0,
            (Operation::Delete(it), Outcome::Deleted(done)) if self.misses_key(&it.key) => done.deleted = 1,
            (Operation::Etcd(asked), Outcome::Etcd(done)) => self.etcd(asked, done),
            (Operation::Program(_), Outcome::Program(bytes)) if self.misses_messages(operation) => {
                if let Ok(recipes::Outcome::Topic(_)) = recipes::Outcome::decode(bytes) {
                    *outcome = recipes::Outcome::Topic(topic::Outcome::Published(0, 0)).encode();
                }
            }
            _ => {}
        }
    }

    fn refusal(self, operation: &Operation, refusal: &mut Refusal) {
        let Refusal::Program(bytes) = refusal else { return };
        let without_counts = match recipes::Refusal::decode(bytes) {
            Ok(recipes::Refusal::Queue(queue::Refusal::Full(..))) => queue::Refusal::Full(0, 0).into(),
            Ok(recipes::Refusal::Topic(topic::Refusal::Full(..))) => topic::Refusal::Full(0, 0).into(),
            _ => return,
        };
        if self.misses_messages(operation) {
            *refusal = without_counts;
        }
    }

    fn etcd(self, asked: &etcd::Transaction, done: &mut Transacted) {
        let branch = if done.succeeded { &asked.then } else { &asked.otherwise };
        for (step, (_, stepped)) in branch.iter().zip(&mut done.steps) {
            match (step, stepped) {
                (Step::Delete(Keys::One(key), _), Stepped::Delete(count, _)) if self.misses_key(key) => {
                    *count = 1;
                }
                (Step::Nested(asked), Stepped::Nested(done)) => self.etcd(asked, done),
                _ => {}
            }
        }
    }

    fn misses_key(self, key: &Key) -> bool {
        self.misses(Names::One(key.clone()))
    }

    /// Whether the operation sends to a queue or publishes to a topic that the principal may not read.
    fn misses_messages(self, operation: &Operation) -> bool {
        let Operation::Program(bytes) = operation else { return false };
        match recipes::Operation::decode(bytes) {
            Ok(recipes::Operation::Queue(queue::Operation::Send(it))) => {
                self.misses(rights::object(queue::FAMILY, &it.queue))
            }
            Ok(recipes::Operation::Topic(topic::Operation::Publish(it))) => {
                self.misses(rights::object(topic::FAMILY, &it.topic))
            }
            _ => false,
        }
    }

    fn misses(self, names: Names) -> bool {
        !self.0.allow(&Verb::Read.on(names))
    }
}
