//! Finds the overdue keys that a command uses, so that they can expire before it runs. Requires feature level 11.
//!
//! [`Action::Advance`] deletes a key shortly after its deadline, or much later if many are due. Meanwhile, no write or
//! condition may treat the key as alive.

use std::collections::BTreeSet;

use crate::command::{Action, Condition, Operation};
use crate::etcd::{EtcdCommand, EtcdKeyRange, EtcdOp, EtcdTxn};
use crate::ids::{Key, Timestamp};
use crate::limits::TRANSACTION_SCAN_KEYS;
use crate::store::{State, Store};
use crate::view::View;

/// Collects the keys of a command whose deadlines are at or before `now`.
struct OverdueKeys<'a> {
    view: View<'a>,
    now: Timestamp,
    /// How many more keys of ranges are examined. A transaction that compares or reads more is rejected.
    scan_budget: usize,
    found: BTreeSet<Key>,
}

impl State {
    /// Returns the overdue keys that the guards or any branch of the action use.
    pub(crate) fn overdue_keys(&self, guards: &[Condition], action: &Action) -> BTreeSet<Key> {
        let Some(mut overdue) = OverdueKeys::at(self, self.now) else { return BTreeSet::new() };
        overdue.visit_conditions(guards);
        overdue.visit_action(action);
        overdue.found
    }
}

impl Store {
    /// Returns whether an etcd transaction with comparisons uses a key that is overdue at the log time `now`. Such a
    /// transaction must go through the log even if it only reads.
    #[must_use]
    pub fn compares_overdue_keys(&self, transaction: &EtcdTxn, now: Timestamp) -> bool {
        let is_nested = |step: &EtcdOp| matches!(step, EtcdOp::Nested(_));
        let has_comparisons = !transaction.compares.is_empty() || transaction.then.iter().any(is_nested);

        has_comparisons
            && OverdueKeys::at(&self.state, now).is_some_and(|mut overdue| {
                overdue.visit_etcd(transaction);
                !overdue.found.is_empty()
            })
    }
}

impl<'a> OverdueKeys<'a> {
    /// Returns `None` if no key can be overdue.
    fn at(state: &'a State, now: Timestamp) -> Option<Self> {
        state.next_deadline().filter(|at| *at <= now && state.level.expires_keys_on_use())?;
        Some(Self { view: View::of(state), now, scan_budget: TRANSACTION_SCAN_KEYS, found: BTreeSet::new() })
    }

    fn visit_action(&mut self, action: &Action) {
        match action {
            Action::One(operation) => self.visit_operation(operation),
            Action::Transaction(transaction) => {
                self.visit_conditions(&transaction.conditions);
                for operation in transaction.then.iter().chain(&transaction.otherwise) {
                    self.visit_operation(operation);
                }
            }
            Action::Claim(claim) => {
                if let Some(operation) = &claim.operation {
                    self.visit_operation(operation);
                }
            }
            Action::Etcd(EtcdCommand::Transact(transaction)) => self.visit_etcd(transaction),
            _ => {}
        }
    }

    fn visit_conditions(&mut self, conditions: &[Condition]) {
        for condition in conditions {
            match condition {
                Condition::Exists { key, .. }
                | Condition::ModRevision { key, .. }
                | Condition::CreateRevision { key, .. }
                | Condition::Version { key, .. }
                | Condition::Value { key, .. } => self.visit_key(key),
                Condition::Alive(_) | Condition::Program(_) => {}
            }
        }
    }

    fn visit_operation(&mut self, operation: &Operation) {
        match operation {
            Operation::Put(put) => self.visit_key(&put.key),
            Operation::Delete(delete) => self.visit_key(&delete.key),
            Operation::Get(key) => self.visit_key(key),
            Operation::Etcd(transaction) => self.visit_etcd(transaction),
            // A range delete removes overdue keys anyway, and does not count them.
            Operation::DeleteRange(_)
            | Operation::Append(_)
            | Operation::OpenSession(_)
            | Operation::UpdateSession(_)
            | Operation::CloseSession(_)
            | Operation::Program(_) => {}
        }
    }

    fn visit_etcd(&mut self, transaction: &EtcdTxn) {
        for compare in &transaction.compares {
            self.visit_range(&compare.keys);
        }

        for step in transaction.then.iter().chain(&transaction.otherwise) {
            match step {
                EtcdOp::Range(query) if query.at.is_some() => {}
                EtcdOp::Range(query) => self.visit_range(&query.keys),
                EtcdOp::Put(put) => self.visit_key(&put.key),
                EtcdOp::Delete { keys, .. } => self.visit_range(keys),
                EtcdOp::Nested(nested) => self.visit_etcd(nested),
            }
        }
    }

    fn visit_range(&mut self, keys: &EtcdKeyRange) {
        for (key, record) in keys.records(self.view).take(self.scan_budget) {
            self.scan_budget -= 1;
            if record.is_overdue(self.now) {
                self.found.insert(key.clone());
            }
        }
    }

    fn visit_key(&mut self, key: &Key) {
        if self.view.get(key).is_some_and(|record| record.is_overdue(self.now)) {
            self.found.insert(key.clone());
        }
    }
}
