//! A store with the recipes, without Raft or HTTP, on which the measurements run.

use coracle_recipes::{Operation, Outcome, Recipes};
use coracle_store::command::{Expiry, OpenSession, Precondition, Put};
use coracle_store::{
    Action, Attach, Command, ContentType, FeatureLevel, Key, Millis, Operation as StoreOperation,
    Outcome as StoreOutcome, Principal, Rejection, SessionId, Store, Timestamp, Value, View,
};

pub struct Fixture {
    pub store: Store,
    pub now: u64,
}

/// The value used for all writes.
pub const VALUE: &[u8] = b"a value of forty bytes, or very nearly..";

impl Fixture {
    pub fn new() -> Self {
        Self { store: Store::new(Box::new(Recipes), FeatureLevel::NEWEST), now: 1 }
    }

    pub fn view(&self) -> View<'_> {
        self.store.view()
    }

    pub fn try_act(&mut self, action: Action) -> Result<StoreOutcome, Rejection> {
        let principal = Principal("ann".into());
        let idempotency = None;
        let guards = Vec::new();
        let command = Command { principal, idempotency, guards, action };
        self.store.apply(Timestamp(self.now), &command.encode()).result
    }

    pub fn act(&mut self, action: Action) -> StoreOutcome {
        self.try_act(action).expect("taken")
    }

    pub fn one(&mut self, operation: StoreOperation) -> StoreOutcome {
        self.act(Action::One(operation))
    }

    pub fn run(&mut self, operation: &Operation) -> Outcome {
        let StoreOutcome::Program(bytes) = self.one(operation.encode()) else { panic!("not a recipe's") };
        Outcome::decode(&bytes).expect("an outcome")
    }

    pub fn put(&mut self, key: Key) {
        self.put_as(key, Attach::None, Precondition::None);
    }

    pub fn put_as(&mut self, key: Key, attach: Attach, precondition: Precondition) {
        let value = Value::from(VALUE);
        let content_type = ContentType::Text;
        let put = Put {
            key,
            value,
            content_type,
            attach,
            precondition,
            return_previous: false,
            deadline: None,
            keeps_value: None,
        };
        self.one(StoreOperation::Put(put));
    }

    pub fn open(&mut self, id: u64) {
        let open = OpenSession::new(SessionId(id), Millis(10_000));
        self.one(StoreOperation::OpenSession(open));
    }

    /// Expires these sessions in one entry.
    pub fn expire(&mut self, ids: impl Iterator<Item = u64>) {
        let expiries = ids.map(|id| Expiry { session: SessionId(id), generation: 1 });
        self.act(Action::Expire(expiries.collect()));
    }

    /// Applies the continuation entries for work that did not fit into one entry.
    pub fn apply_continuations(&mut self) {
        while self.store.due().is_some_and(|at| at.0 <= self.now) {
            self.act(Action::Advance);
        }
    }

    /// Discards the history, which is not part of the measurement.
    pub fn discard_history(&mut self) {
        while self.store.compact_revision() < self.store.revision() {
            self.act(Action::Compact(self.store.revision()));
        }
    }

    /// Runs `work` this many times without keeping its history.
    pub fn repeat(&mut self, times: usize, mut work: impl FnMut(&mut Self, usize)) {
        for number in 0..times {
            work(self, number);
            if number % 10_000 == 9_999 {
                self.discard_history();
            }
        }
        self.discard_history();
    }
}
