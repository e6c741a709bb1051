//! Undoes a log entry if its client disconnects before it gets the response.

use std::time::Duration;

use coracle_raft::runtime;
use coracle_recipes as recipes;
use coracle_store::{
    Action, ClaimCommand, ClaimStep, ClaimedResource, Operation, Requester, SessionId, etcd,
};
use tokio::time::Instant;

use crate::{App, Caller};

/// How long a node that cannot reach a leader keeps retrying an undo.
const RETRY_TIMEOUT: Duration = Duration::from_mins(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a claim is kept for a client that is expected to retry.
pub const RETRY_GRACE: Duration = Duration::from_secs(2);

/// Proposes an undo when it is dropped, unless it was disarmed. Nothing may be awaited between disarming it and sending
/// the response.
pub struct UndoGuard {
    app: App,
    undo: Option<Undo>,
    /// The delay before the undo, during which a retry can take over.
    grace: Duration,
    /// The client has been given the result.
    disarmed: bool,
    /// The principal and idempotency key for the undo.
    pub(crate) caller: Caller,
}

/// An action that undoes a request. It is encoded only when needed, which is rare.
pub enum Undo {
    Close(SessionId),
    /// Removes a request from the wait queue of an etcd lock or election, with these steps in order.
    Etcd(Requester, ClaimedResource, Vec<(ClaimStep, etcd::EtcdTxn)>),
    Program(Box<recipes::Operation>),
    /// Abandons a request's resources. Each has the operation that releases it if it has no other requester.
    Abandon(Requester, Vec<(ClaimedResource, recipes::Operation)>),
    /// A stream no longer keeps its session alive. With `closes`, the session ends unless another stream keeps it.
    ReleaseSession {
        step: ClaimStep,
        requester: Requester,
        session: SessionId,
        closes: bool,
    },
}

impl Undo {
    fn actions(self) -> Vec<Action> {
        let claim = |step, requester, resource, operation| {
            Action::Claim(Box::new(ClaimCommand { step, requester, resources: vec![resource], operation }))
        };
        match self {
            Self::Close(session) => vec![Action::One(Operation::CloseSession(session))],
            Self::Etcd(requester, resource, steps) => steps
                .into_iter()
                .map(|(step, leave)| {
                    claim(step, requester, resource.clone(), Some(Operation::Etcd(leave.into())))
                })
                .collect(),
            Self::Program(operation) => vec![Action::One(operation.encode())],
            Self::Abandon(requester, resources) => resources
                .into_iter()
                .map(|(resource, release)| {
                    claim(ClaimStep::Abandon, requester, resource, Some(release.encode()))
                })
                .collect(),
            Self::ReleaseSession { step, requester, session, closes } => {
                vec![claim(
                    step,
                    requester,
                    ClaimedResource::session(session),
                    closes.then_some(Operation::CloseSession(session)),
                )]
            }
        }
    }
}

impl UndoGuard {
    /// Creates a guard. Without `undo`, the request's effect stays however the request ends.
    #[must_use]
    pub fn new(app: &App, caller: Caller, undo: Option<Undo>) -> Self {
        Self { app: app.clone(), undo, grace: Duration::ZERO, disarmed: false, caller }
    }

    /// Delays the undo by `grace`, which begins once this node can serve.
    #[must_use]
    pub fn with_grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Cancels the undo because the client gets the result, and is now responsible for what it requested.
    pub fn disarm(&mut self) {
        self.undo = None;
        self.disarmed = true;
    }

    /// Replaces the undo action.
    pub fn arm(&mut self, undo: Option<Undo>) {
        self.undo = undo;
    }

    /// Whether the request's effect stays for a retry to find, although the client has not been given the result.
    #[must_use]
    pub fn stays_for_retry(&self) -> bool {
        let is_sent_elsewhere = !self.grace.is_zero() && self.app.is_draining();
        (self.undo.is_none() || is_sent_elsewhere) && !self.disarmed
    }

    /// Whether the undo would close a session.
    #[must_use]
    pub fn closes_session(&self) -> bool {
        matches!(self.undo, Some(Undo::Close(_)))
    }

    #[must_use]
    pub fn is_disarmed(&self) -> bool {
        self.disarmed
    }
}

impl App {
    /// Waits until all undo tasks on this node have finished. A node calls this when it shuts down.
    pub async fn undo_tasks_finished(&self) {
        self.undo_tasks.closed().await;
    }
}

impl Drop for UndoGuard {
    fn drop(&mut self) {
        if let Some(undo) = self.undo.take()
            && tokio::runtime::Handle::try_current().is_ok()
        {
            let under_way = self.app.undo_tasks.subscribe();
            let taken_back = run_undo(self.app.clone(), self.caller.clone(), undo, self.grace);
            runtime::spawn(async move {
                taken_back.await;
                drop(under_way);
            });
        }
    }
}

/// Proposes the undo until it succeeds or times out. Every action is idempotent, so a repeat after a lost reply is
/// harmless.
async fn run_undo(app: App, caller: Caller, undo: Undo, grace: Duration) {
    let begun = Instant::now();
    if !grace.is_zero() {
        // During an outage, the client may have no node at which to retry.
        while !app.can_serve() && !app.is_draining() && begun.elapsed() < RETRY_TIMEOUT {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        tokio::time::sleep(grace).await;
    }

    // Each attempt of a request is abandoned separately, so the idempotency key only records that one was.
    let word = (matches!(undo, Undo::Abandon(..)) && caller.idempotency.is_some()).then_some(Action::Noop);
    for action in word.into_iter().chain(undo.actions()) {
        let caller = if matches!(action, Action::Claim(_)) { caller.unconditional() } else { caller.clone() };
        // With users, the caller may have lost its permission by now.
        let has_users = app.node.read(|store| !store.policy().is_empty());
        let action = if has_users { Action::Cleanup(Box::new(action)) } else { action };

        while app.propose(caller.clone().with_deadline(app.deadline()), action.clone()).await.is_err() {
            if begun.elapsed() >= RETRY_TIMEOUT {
                return tracing::warn!(
                    "could not withdraw the claim of a disconnected client; it will end with its session"
                );
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}
