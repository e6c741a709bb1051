//! Runs one client, which picks random actions, retries each until it has a result or gives up, and records the
//! outcome.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::Shared;
use super::generator::ActionGenerator;
use super::retry::PERSISTENT_RETRY_TIME;
use super::send::{AttemptResult, send};
use crate::history::{Action, ActionResult, Op, Outcome};

/// Maximum attempts for one action. All use the same `Idempotency-Key`.
const ATTEMPTS: u32 = 4;

struct Actor {
    client: usize,
    shared: Arc<Shared>,
    draw: ActionGenerator,
    node: usize,
    ops: Vec<Op>,
}

pub async fn run(client: usize, shared: Arc<Shared>) -> Vec<Op> {
    let random = StdRng::seed_from_u64(shared.shape.seed.wrapping_add(client as u64));
    let node = client % shared.nodes.len();
    let draw = ActionGenerator::new(random, client, shared.shape.keys);
    let mut actor = Actor { client, draw, node, ops: Vec::new(), shared };
    if client < actor.shared.shape.clients {
        actor.use_keys().await;
    } else {
        actor.use_locks().await;
    }
    actor.ops
}

impl Actor {
    fn stopped(&self) -> bool {
        self.shared.stop.load(Ordering::Relaxed)
    }

    async fn use_keys(&mut self) {
        let mut session = None;
        while !self.stopped() {
            if session.is_none() {
                session = self.open_session().await;
            }
            if self.draw.chance(2)
                && let Some(session) = session.take()
            {
                // Closing the session deletes its keys.
                self.close_session(&session).await;
                continue;
            }
            if self.draw.chance(3) {
                self.node = self.draw.choose(self.shared.nodes.len());
            }
            let action = self.draw.action(session.as_deref());
            // A read never has an unknown outcome. A write without an idempotency key is not retried, so its outcome
            // may stay unknown.
            let key = self.draw.chance(60) || self.shared.shape.persistent;
            self.act(action, key).await;
        }
    }

    async fn use_locks(&mut self) {
        while !self.stopped() {
            let Some(session) = self.open_session().await else { continue };
            for _ in 0..50 {
                if self.stopped() {
                    return;
                }
                let lock = format!("load-{}", self.draw.choose(self.shared.shape.locks));
                let action = Action::Acquire { lock: lock.clone(), session: session.clone() };
                let outcome = self.act(action, true).await;
                let Outcome::Ok { answer: ActionResult::Granted { token }, .. } = outcome else {
                    if matches!(outcome, Outcome::Unknown { .. }) {
                        break;
                    }
                    continue;
                };
                let release = Action::Release { lock, session: session.clone(), token };
                if !matches!(self.act(release, true).await, Outcome::Ok { .. }) {
                    break;
                }
            }
            // Closing the session releases any lock that it still holds.
            self.close_session(&session).await;
        }
    }

    /// Opens a session that outlives the workload. Its own calls are not part of the history.
    async fn open_session(&mut self) -> Option<String> {
        let call = self.shared.nodes[self.node].post("/v1/sessions", r#"{"ttl":"10m","on_expire":"delete"}"#);
        match call.send().await {
            Ok(reply) if reply.status == 201 => Some(reply.string("id")),
            _ => {
                self.move_on();
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
                None
            }
        }
    }

    /// Retries until the session is closed, because a lock that it holds would block the other clients for the rest of
    /// the run.
    async fn close_session(&mut self, session: &str) {
        loop {
            let reply = self.shared.nodes[self.node].delete(&format!("/v1/sessions/{session}")).send().await;
            if self.stopped() || reply.is_ok_and(|reply| reply.status < 500) {
                return;
            }
            self.move_on();
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    }

    fn move_on(&mut self) {
        self.node = (self.node + 1) % self.shared.nodes.len();
    }

    async fn act(&mut self, action: Action, repeat: bool) -> Outcome {
        static KEYS: AtomicU64 = AtomicU64::new(0);
        let key =
            repeat.then(|| format!("{}-{}", self.shared.shape.seed, KEYS.fetch_add(1, Ordering::Relaxed)));
        let call = self.shared.start.elapsed();
        let mut in_doubt: Option<String> = None;
        let mut attempts = 0;
        let outcome = loop {
            attempts += 1;
            let response = send(&self.shared.nodes[self.node], &action, key.as_deref()).await;
            let insists =
                self.shared.shape.persistent && self.shared.start.elapsed() < call + PERSISTENT_RETRY_TIME;
            let again = insists || (repeat && attempts < ATTEMPTS);
            match response {
                AttemptResult::Known(outcome) => {
                    // Rejections are not stored, so an earlier attempt may still be in flight and succeed later.
                    break match (&outcome, &in_doubt) {
                        (Outcome::Rejected { code, .. }, Some(why)) => {
                            Outcome::Unknown { why: format!("{why}, then {code}") }
                        }
                        _ => outcome,
                    };
                }
                AttemptResult::NotApplied(code) if !again => {
                    break match in_doubt {
                        None => Outcome::Rejected { code, revision: None, current: None },
                        Some(why) => Outcome::Unknown { why },
                    };
                }
                AttemptResult::Unknown(why) if !again => break Outcome::Unknown { why },
                AttemptResult::Unknown(why) => in_doubt = Some(why),
                AttemptResult::NotApplied(_) => {}
            }
            self.move_on();
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        };
        if !matches!(outcome, Outcome::Ok { .. }) && !repeat {
            self.move_on();
        }
        let ret = self.shared.start.elapsed();
        let op = Op { client: self.client, call, ret, attempts, action, outcome: outcome.clone() };
        if op.changed() {
            self.shared.written.fetch_add(1, Ordering::Relaxed);
        }
        self.draw.learn(&op);
        self.ops.push(op);
        outcome
    }
}
