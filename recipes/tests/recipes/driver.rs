//! Drives a store for the property tests, one entry at a time, and can restart it from its rows. A second store gets
//! the same entries and is restarted frequently. The two must never differ.

use coracle_recipes::losses::{Dismiss, Family, Scope};
use coracle_recipes::queue::Message;
use coracle_recipes::{Condition, Operation, Outcome, Recipes, Rejection};
use coracle_store::command::{Expiry, OpenSession, Precondition, Put, Transaction};
use coracle_store::{
    Action, Attach, Command, ContentType, FeatureLevel, Key, Loader, Millis, Outcome as StoreOutcome,
    Principal, Rejection as StoreRejection, Reply, ResourceType, Revision, Row, SessionId, Store, Timestamp,
};

pub struct Driver {
    pub store: Store,
    pub now: Timestamp,
    pub principal: Principal,
    other: Store,
    entries: u64,
}

/// The second store is restarted after this many entries, unless it is large.
const RESTART_EVERY: u64 = 4;
/// From this many live bytes, a store is too slow to restart or to check after each entry.
const LARGE: u64 = 64 * 1024;

/// Why an operation was rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DriverError {
    Recipe(Rejection),
    Store(StoreRejection),
}

impl Driver {
    pub fn new() -> Self {
        Self::at(FeatureLevel::NEWEST)
    }

    pub fn at(level: FeatureLevel) -> Self {
        let new = || Store::new(Box::new(Recipes), level);
        Self { store: new(), now: Timestamp(1), principal: Principal("ann".into()), other: new(), entries: 0 }
    }

    pub fn action(&mut self, action: Action) -> Result<StoreOutcome, StoreRejection> {
        let principal = self.principal.clone();
        let idempotency = None;
        let guards = Vec::new();
        self.command(&Command { principal, idempotency, guards, action }).result
    }

    pub fn command(&mut self, command: &Command) -> Reply {
        let command = command.encode();
        let reply = self.store.apply(self.now, &command);
        let other = self.other.apply(self.now, &command);
        assert_eq!(reply, other, "replicas answer the same");
        assert_eq!((self.store.hash(), self.store.due()), (self.other.hash(), self.other.due()));
        if self.store.live_bytes() < LARGE {
            self.store.check_invariants().unwrap();
        }
        self.entries += 1;
        if self.entries.is_multiple_of(RESTART_EVERY) && self.other.live_bytes() < LARGE {
            self.other = restarted(&self.other);
        }
        reply
    }

    pub fn run(&mut self, operation: &Operation) -> Result<Outcome, DriverError> {
        match self.action(Action::One(operation.encode())) {
            Ok(StoreOutcome::Program(bytes)) => Ok(Outcome::decode(&bytes).unwrap()),
            Ok(other) => panic!("{other:?}"),
            Err(StoreRejection::Program(bytes)) => {
                Err(DriverError::Recipe(Rejection::decode(&bytes).unwrap()))
            }
            Err(other) => Err(DriverError::Store(other)),
        }
    }

    /// Returns the number of entries that were dismissed from the record of losses.
    pub fn dismiss(&mut self, scope: &Scope) -> u64 {
        let mut count = 0;
        loop {
            let outcome = self.run(&Dismiss(scope.clone()).into()).unwrap();
            let Outcome::Dismissed(dismissed) = outcome else { panic!("{outcome:?}") };
            count += dismissed.count;
            if !dismissed.has_more {
                return count;
            }
        }
    }

    pub fn open(&mut self, id: u64) -> bool {
        self.action(Action::One(coracle_store::Operation::OpenSession(open(id)))).is_ok()
    }

    /// Expires these sessions in one entry.
    pub fn expire(&mut self, ids: &[u64]) {
        let expiry = |id: &u64| Expiry { session: SessionId(*id), generation: 1 };
        self.action(Action::Expire(ids.iter().map(expiry).collect())).unwrap();
    }

    /// Closes these sessions atomically in one transaction.
    pub fn close(&mut self, ids: &[u64]) -> bool {
        let close = |id: &u64| coracle_store::Operation::CloseSession(SessionId(*id));
        let conditions = Vec::new();
        let otherwise = Vec::new();
        let then = ids.iter().map(close).collect();
        self.action(Action::Transaction(Transaction { conditions, then, otherwise })).is_ok()
    }

    /// Returns whether a write guarded by this fencing token would be accepted.
    pub fn holds(&mut self, lock: &str, token: Revision) -> bool {
        let conditions = vec![Condition::LockHeld(lock.into(), token).encode()];
        let then = Vec::new();
        let otherwise = Vec::new();
        match self.action(Action::Transaction(Transaction { conditions, then, otherwise })) {
            Ok(StoreOutcome::Transaction(done)) => done.succeeded,
            other => panic!("{other:?}"),
        }
    }

    /// Advances log time and fires all timers that become due.
    pub fn wait(&mut self, millis: u64) {
        self.now.0 += millis;
        while self.store.due().is_some_and(|at| at <= self.now) {
            self.action(Action::Advance).unwrap();
        }
    }

    /// Rebuilds the store from its rows, like a node that starts from a checkpoint or installs a snapshot.
    pub fn restart(&mut self) {
        self.store.check_invariants().unwrap();
        self.store = restarted(&self.store);
    }

    /// Continues in a new epoch, like a cluster that is restored from a backup of this state.
    pub fn restore(&mut self) {
        let epoch = self.store.next_epoch();
        self.store.prepare_restore(epoch, Vec::new(), Vec::new());
        self.store.begin_epoch(epoch);
        *self = Self::from_rows(&self.store.rows(), self.now);
    }

    pub fn from_rows(rows: &[Row], now: Timestamp) -> Self {
        Self { store: loaded(rows), now, principal: Principal("ann".into()), other: loaded(rows), entries: 0 }
    }
}

pub fn restarted(store: &Store) -> Store {
    loaded(&store.rows())
}

fn loaded(rows: &[Row]) -> Store {
    let mut loader = Loader::new(Box::new(Recipes));
    for row in rows {
        loader.row(row.table, &row.key, row.value.as_deref().expect("a row")).expect("rows of a store");
    }
    loader.finish().expect("a whole store")
}

/// Dismisses the losses of a resource type, if they fit into one entry.
pub fn dismiss_all(family: Family) -> Action {
    Action::One(Operation::from(Dismiss(Scope::Prefix(family, "".into()))).encode())
}

pub fn open(id: u64) -> OpenSession {
    OpenSession::new(SessionId(id), Millis(10_000))
}

pub fn attach(id: u64, private: bool) -> Attach {
    if private { Attach::Private(open(id)) } else { Attach::Session(SessionId(id)) }
}

/// Returns a message with default options.
pub fn message() -> Message {
    Message {
        value: b"x".to_vec().into(),
        content_type: ContentType::Text,
        priority: 0,
        group: None,
        delay: Millis(0),
        ttl: None,
        dedup_id: None,
        headers: Vec::new(),
        item: None,
        trace: None,
    }
}

/// Writes a key with a value of this size.
pub fn put(key: &str, bytes: usize) -> Action {
    Action::One(coracle_store::Operation::Put(Put {
        key: Key::new(ResourceType::KV, key.as_bytes()),
        value: vec![0; bytes].into(),
        content_type: ContentType::Binary,
        attach: Attach::None,
        precondition: Precondition::None,
        return_previous: false,
        deadline: None,
        keeps_value: None,
    }))
}
