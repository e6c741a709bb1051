//! Undoes a log entry if its client disconnects before it gets the response.

use std::time::Duration;

use coracle_raft::world;
use coracle_recipes as recipes;
use coracle_store::{Action, Asker, Claiming, Operation, SessionId, Stake, Step, etcd};
use tokio::time::Instant;

use crate::{App, Caller};

/// How long a node that cannot reach a leader keeps retrying an undo.
const TRIES_FOR: Duration = Duration::from_mins(10);

/// Proposes an undo when it is dropped, unless it was disarmed. Nothing may be awaited between disarming it and sending
/// the response.
pub struct Withdrawal {
    app: App,
    undo: Option<Undo>,
    /// The delay before the undo, during which a retry can take over.
    grace: Duration,
    /// The client has been given the result.
    told: bool,
    /// The principal and idempotency key for the undo.
    pub(crate) caller: Caller,
}

/// An action that undoes a request. It is encoded only when needed, which is rare.
pub enum Undo {
    Close(SessionId),
    /// Removes a request from the wait queue of an etcd lock or election, with these steps in order.
    Etcd(Asker, Stake, Vec<(Step, etcd::Transaction)>),
    Program(Box<recipes::Operation>),
    /// Abandons a request's resources. Each has the operation that releases it if it has no other requester.
    Abandon(Asker, Vec<(Stake, recipes::Operation)>),
    /// A stream no longer keeps its session alive. With `closes`, the session ends unless another stream keeps it.
    LetGo {
        step: Step,
        asker: Asker,
        session: SessionId,
        closes: bool,
    },
}

impl Undo {
    fn actions(self) -> Vec<Action> {
        let claim = |step, asker, stake, operation| {
            Action::Claim(Box::new(Claiming { step, asker, stakes: vec![stake], operation }))
        };
        match self {
            Self::Close(session) => vec![Action::One(Operation::CloseSession(session))],
            Self::Etcd(asker, stake, steps) => steps
                .into_iter()
                .map(|(step, leave)| claim(step, asker, stake.clone(), Some(Operation::Etcd(leave.into()))))
                .collect(),
            Self::Program(operation) => vec![Action::One(operation.encode())],
            Self::Abandon(asker, stakes) => stakes
                .into_iter()
                .map(|(stake, release)| claim(Step::Abandon, asker, stake, Some(release.encode())))
                .collect(),
            Self::LetGo { step, asker, session, closes } => {
                vec![claim(
                    step,
                    asker,
                    Stake::session(session),
                    closes.then_some(Operation::CloseSession(session)),
                )]
            }
        }
    }
}

impl Withdrawal {
    /// Creates a guard. Without `undo`, the request's effect stays however the request ends.
    #[must_use]
    pub fn new(app: &App, caller: Caller, undo: Option<Undo>) -> Self {
        Self { app: app.clone(), undo, grace: Duration::ZERO, told: false, caller }
    }

    /// Delays the undo by `grace`.
    #[must_use]
    pub fn after(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Cancels the undo because the client gets the result, and is now responsible for what it requested.
    pub fn settle(&mut self) {
        (self.undo, self.told) = (None, true);
    }

    /// Replaces the undo action.
    pub fn arm(&mut self, undo: Option<Undo>) {
        self.undo = undo;
    }

    /// Whether the request's effect stays for a retry to find, although the client has not been given the result.
    #[must_use]
    pub fn stands(&self) -> bool {
        let is_sent_elsewhere = !self.grace.is_zero() && self.app.is_draining();
        (self.undo.is_none() || is_sent_elsewhere) && !self.told
    }

    /// Whether the undo would close a session.
    #[must_use]
    pub fn closes(&self) -> bool {
        matches!(self.undo, Some(Undo::Close(_)))
    }

    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.told
    }
}

impl App {
    /// Waits until all undo tasks on this node have finished. A node calls this when it shuts down.
    pub async fn withdrawn(&self) {
        self.withdrawals.closed().await;
    }
}

impl Drop for Withdrawal {
    fn drop(&mut self) {
        if let Some(undo) = self.undo.take()
            && tokio::runtime::Handle::try_current().is_ok()
        {
            let under_way = self.app.withdrawals.subscribe();
            let taken_back = take_back(self.app.clone(), self.caller.clone(), undo, self.grace);
            world::spawn(async move {
                taken_back.await;
                drop(under_way);
            });
        }
    }
}

/// Proposes the undo until it succeeds or times out. Every action is idempotent, so a repeat after a lost reply is
/// harmless.
async fn take_back(app: App, caller: Caller, undo: Undo, grace: Duration) {
    let begun = Instant::now();
    if !grace.is_zero() {
        tokio::time::sleep(grace).await;
    }
    // Each attempt of a request is abandoned separately, so the idempotency key only records that one was.
    let word = (matches!(undo, Undo::Abandon(..)) && caller.idempotency.is_some()).then_some(Action::Noop);
    for action in word.into_iter().chain(undo.actions()) {
        let caller = if matches!(action, Action::Claim(_)) { caller.unconditional() } else { caller.clone() };
        // With users, the caller may have lost its permission by now. `TakeBack` exists at every feature level that has
        // users.
        let has_users = app.node.read(|store| !store.policy().is_empty());
        let action = if has_users { Action::TakeBack(Box::new(action)) } else { action };
        while app.propose(caller.clone().until(app.deadline()), action.clone()).await.is_err() {
            if begun.elapsed() >= TRIES_FOR {
                return tracing::warn!(
                    "could not withdraw the claim of a disconnected client; it will end with its session"
                );
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}
