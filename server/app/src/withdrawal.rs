//! ② What takes an entry back if its caller goes away before it is answered.

use std::time::Duration;

use coracle_raft::world;
use coracle_recipes as recipes;
use coracle_store::{Action, Asker, Claiming, Operation, SessionId, Stake, Step, etcd};
use tokio::time::Instant;

use crate::{App, Caller};

/// How long a node that reaches no leader goes on trying.
const TRIES_FOR: Duration = Duration::from_mins(10);

/// Takes something back when it is dropped, unless it was settled. Nothing is awaited between that and the answer.
pub struct Withdrawal {
    app: App,
    undo: Option<Undo>,
    /// How long a retry has to take over before that.
    grace: Duration,
    /// The caller has been told how it stands.
    told: bool,
    /// In whose name, and under which key.
    pub(crate) caller: Caller,
}

/// What takes something back. Encoded when it is needed, which is hardly ever.
pub enum Undo {
    Close(SessionId),
    /// A request wants its key in a line of etcd's no more: these steps, in order.
    Etcd(Asker, Stake, Vec<(Step, etcd::Transaction)>),
    Program(Box<recipes::Operation>),
    /// A request wants these stakes no more; each with what gives it back, if no other request has asked for it.
    Abandon(Asker, Vec<(Stake, recipes::Operation)>),
    /// A stream keeps its session no more. With `closes` the session ends, if no other stream keeps it.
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
    /// Without `undo`, what was asked for stays whatever becomes of this call.
    #[must_use]
    pub fn new(app: &App, caller: Caller, undo: Option<Undo>) -> Self {
        Self { app: app.clone(), undo, grace: Duration::ZERO, told: false, caller }
    }

    /// Take it back only after a while.
    #[must_use]
    pub fn after(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// The caller is answered: what it asked for is its own business now.
    pub fn settle(&mut self) {
        (self.undo, self.told) = (None, true);
    }

    /// From now on this takes it back, or nothing.
    pub fn arm(&mut self, undo: Option<Undo>) {
        self.undo = undo;
    }

    /// The caller has not been told how it stands, and a retry will find it as it is.
    #[must_use]
    pub fn stands(&self) -> bool {
        let is_sent_elsewhere = !self.grace.is_zero() && self.app.is_draining();
        (self.undo.is_none() || is_sent_elsewhere) && !self.told
    }

    /// Whether it would close a session.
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
    /// Until all is taken back that callers have left here. A node that stops waits for that.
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

/// All of it is idempotent: once more after a lost answer does no harm.
async fn take_back(app: App, caller: Caller, undo: Undo, grace: Duration) {
    let begun = Instant::now();
    if !grace.is_zero() {
        tokio::time::sleep(grace).await;
    }
    // Several requests of one call are each abandoned, so their key only leaves word that one was.
    let word = (matches!(undo, Undo::Abandon(..)) && caller.idempotency.is_some()).then_some(Action::Noop);
    for action in word.into_iter().chain(undo.actions()) {
        let caller = if matches!(action, Action::Claim(_)) { caller.unconditional() } else { caller.clone() };
        // Where there are users, its caller may have lost the right to it. Those came with the level that knows this.
        let has_users = app.node.read(|store| !store.policy().is_empty());
        let action = if has_users { Action::TakeBack(Box::new(action)) } else { action };
        while app.propose(caller.clone().until(app.deadline()), action.clone()).await.is_err() {
            if begun.elapsed() >= TRIES_FOR {
                return tracing::warn!(
                    "a claim of a caller that went away could not be withdrawn; it ends with its session"
                );
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }
}
