//! Redacts replies for a principal that may write a key, queue or topic but not read it, so that they reveal nothing
//! about its contents.
//!
//! Counts are reported as 0, and a deleted key is always reported as having existed. The stored reply is not redacted,
//! because the client may have gained read permission by the time it retries.

use coracle_recipes::{self as recipes, auth, queue, topic};
use coracle_store::auth::{NameSet, Rights, Verb};
use coracle_store::etcd::{self, EtcdKeyRange, EtcdOp, EtcdOpResult, EtcdTxnResult};
use coracle_store::{Action, Key, Operation, Outcome, Rejection, Reply};

/// Redacts replies for a principal with [write-only permissions](Rights::has_write_without_read).
#[derive(Clone, Copy)]
pub(crate) struct Redactor<'a>(pub &'a Rights);

impl Redactor<'_> {
    pub fn redact(self, action: &Action, reply: &mut Reply) {
        match (action, &mut reply.result) {
            (Action::WithCredential(_, action) | Action::WithComment(_, action), _) => {
                self.redact(action, reply);
            }
            (Action::One(operation), Ok(outcome)) => self.redact_outcome(operation, outcome),
            (Action::One(operation), Err(rejection)) => self.redact_rejection(operation, rejection),
            (Action::Transaction(asked), Ok(Outcome::Transaction(done))) => {
                let branch = if done.succeeded { &asked.then } else { &asked.otherwise };
                branch
                    .iter()
                    .zip(&mut done.results)
                    .for_each(|(it, outcome)| self.redact_outcome(it, outcome));
            }
            (Action::Transaction(asked), Err(rejection)) => {
                asked.then.iter().chain(&asked.otherwise).for_each(|it| self.redact_rejection(it, rejection));
            }
            (Action::Etcd(etcd::EtcdCommand::Transact(asked)), Ok(Outcome::Etcd(done))) => {
                self.redact_etcd(asked, done);
            }
            _ => {}
        }
    }

    fn redact_outcome(self, operation: &Operation, outcome: &mut Outcome) {
        match (operation, &mut *outcome) {
            (Operation::Put(it), Outcome::Put(put)) if self.cannot_read_key(&it.key) => put.version = 0,
            (Operation::Delete(it), Outcome::Deleted(done)) if self.cannot_read_key(&it.key) => {
                done.deleted = 1;
            }
            (Operation::Etcd(asked), Outcome::Etcd(done)) => self.redact_etcd(asked, done),
            (Operation::Program(_), Outcome::Program(bytes)) if self.cannot_read_messages(operation) => {
                if let Ok(recipes::Outcome::Topic(_)) = recipes::Outcome::decode(bytes) {
                    *outcome =
                        recipes::Outcome::Topic(topic::Outcome::Published { first: 0, last: 0 }).encode();
                }
            }
            _ => {}
        }
    }

    fn redact_rejection(self, operation: &Operation, rejection: &mut Rejection) {
        let Rejection::Program(bytes) = rejection else { return };
        let without_counts = match recipes::Rejection::decode(bytes) {
            Ok(recipes::Rejection::Queue(
                queue::Rejection::Full { .. } | queue::Rejection::BytesExceeded { .. },
            )) => queue::Rejection::Full { length: 0, max_length: 0 }.into(),
            Ok(recipes::Rejection::Topic(topic::Rejection::Full { .. })) => {
                topic::Rejection::Full { messages: 0, bytes: 0, topic: None }.into()
            }
            _ => return,
        };
        if self.cannot_read_messages(operation) {
            *rejection = without_counts;
        }
    }

    fn redact_etcd(self, request: &etcd::EtcdTxn, done: &mut EtcdTxnResult) {
        let branch = if done.succeeded { &request.then } else { &request.otherwise };
        for (step, (_, stepped)) in branch.iter().zip(&mut done.results) {
            match (step, stepped) {
                (EtcdOp::Delete { keys: EtcdKeyRange::One(key), .. }, EtcdOpResult::Delete(count, _))
                    if self.cannot_read_key(key) =>
                {
                    *count = 1;
                }
                (EtcdOp::Nested(request), EtcdOpResult::Nested(done)) => self.redact_etcd(request, done),
                _ => {}
            }
        }
    }

    fn cannot_read_key(self, key: &Key) -> bool {
        self.cannot_read(NameSet::One(key.clone()))
    }

    /// Whether the operation sends to a queue or publishes to a topic that the principal may not read.
    fn cannot_read_messages(self, operation: &Operation) -> bool {
        let Operation::Program(bytes) = operation else { return false };
        match recipes::Operation::decode(bytes) {
            Ok(recipes::Operation::Queue(queue::Operation::Send(it))) => {
                self.cannot_read(auth::object(queue::RESOURCE_TYPE, &it.queue))
            }
            Ok(recipes::Operation::Topic(topic::Operation::Publish(it))) => {
                self.cannot_read(auth::object(topic::RESOURCE_TYPE, &it.topic))
            }
            _ => false,
        }
    }

    fn cannot_read(self, names: NameSet) -> bool {
        !self.0.allows(&Verb::Read.on(names))
    }
}
