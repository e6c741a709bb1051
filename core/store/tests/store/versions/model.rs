//! Checks versions against a model that keeps the whole state at every revision.

use std::collections::BTreeMap;

use coracle_store::command::{DeleteRange, Transaction};
use coracle_store::etcd::{EtcdCommand, EtcdKeyRange, EtcdOp, EtcdPut, EtcdTxn};
use coracle_store::program::NoProgram;
use coracle_store::versions::{Scope, VersionCommand, VersionError};
use coracle_store::{
    Action, FeatureLevel, Key, Loader, Operation, Rejection, ResourceType, Revision, Store, Timestamp,
};
use coracle_test_support::property;
use proptest::prelude::*;

use super::{KEEP_DELETED, advance, apply, delete, put, rollback, rows, set_policy, versions};
use crate::words::kv;

const PREFIX: &str = "c/";
/// Names that are prefixes of each other and contain zero bytes, and two outside [`PREFIX`].
const NAMES: [&str; 7] = ["c/", "c/a", "c/a\0", "c/a\0\0m", "c/b", "c", "d"];

type Values = BTreeMap<Key, Vec<u8>>;

#[derive(Debug, Clone)]
enum Step {
    Write(Action),
    SetPolicy(u64),
    DeletePolicy,
    Purge(Scope),
    /// Roll back by this many revisions.
    Rollback(Scope, u64),
    Wait(u64),
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    let key = || prop::sample::select(&NAMES[..]).prop_map(kv);
    let operation =
        || (key(), 0..4_u8).prop_map(|(key, it)| if it == 0 { delete(&key) } else { put(&key, &[it]) });
    let scope = || {
        let inside = || prop::sample::select(&NAMES[..5]).prop_map(kv);
        prop_oneof![
            inside().prop_map(Scope::Key),
            inside().prop_map(Scope::Prefix),
            Just(Scope::Prefix(kv(PREFIX)))
        ]
    };
    let etcd = (key(), 0..4_u8).prop_map(|(key, it)| match it {
        0 => EtcdOp::Delete { keys: EtcdKeyRange::Range(key, None), returns_previous: false },
        _ => EtcdOp::Put(EtcdPut {
            key,
            value: Some(vec![it].into()),
            lease: None,
            keeps_lease: false,
            return_previous: false,
        }),
    });
    let write = prop_oneof![
        6 => operation().prop_map(Action::One),
        3 => prop::collection::vec(operation(), 2..4)
            .prop_map(|then| Action::Transaction(Transaction { conditions: vec![], then, otherwise: vec![] })),
        1 => key().prop_map(|start| Action::One(Operation::DeleteRange(DeleteRange { start, end: None }))),
        3 => prop::collection::vec(etcd, 1..3)
            .prop_map(|then| Action::Etcd(EtcdCommand::Transact(EtcdTxn { then, ..EtcdTxn::default() }))),
    ];
    prop_oneof![
        24 => write.prop_map(Step::Write),
        4 => (1..6_u64).prop_map(Step::SetPolicy),
        1 => Just(Step::DeletePolicy),
        1 => scope().prop_map(Step::Purge),
        8 => (scope(), 0..8_u64).prop_map(|(scope, back)| Step::Rollback(scope, back)),
        3 => (0..KEEP_DELETED.0).prop_map(Step::Wait),
        1 => Just(Step::Restart),
    ]
}

/// A version: its revision, its time, and its value.
type Version = (Revision, Timestamp, Option<Vec<u8>>);

#[derive(Default)]
struct Model {
    /// The values at each revision. Nothing is ever removed.
    states: Vec<Values>,
    /// 0 without a policy.
    keep: usize,
    /// Oldest first.
    kept: BTreeMap<Key, Vec<Version>>,
    /// The state of the whole prefix is known from this revision on.
    known_since: Revision,
    /// The revision from which each key that has lost a version is known.
    trimmed: BTreeMap<Key, Revision>,
}

fn values(store: &Store) -> Values {
    store
        .view()
        .scan(ResourceType::KV, &[])
        .map(|(key, record)| (key.clone(), record.value.to_vec()))
        .collect()
}

impl Model {
    fn trim(&mut self, scope: &Scope, keep: usize) {
        for (key, versions) in self.kept.iter_mut().filter(|(key, it)| scope.contains(key) && it.len() > keep)
        {
            versions.drain(..versions.len() - keep);
            self.trimmed.insert(key.clone(), versions[0].0);
        }
    }

    /// Applies a write, and records a version for each key whose value it changes.
    fn write(&mut self, store: &mut Store, action: Action) -> Result<(), Rejection> {
        let before = values(store);
        let revision = store.revision();
        let result = apply(store, action).map(|_| ());
        let after = values(store);
        for key in NAMES.map(kv).into_iter().filter(|key| self.keep > 0 && key.name().starts_with(b"c/")) {
            let old = store.get_at(&key, revision).unwrap();
            if old == store.get(&key).cloned() {
                continue;
            }
            let initial = old.map(|it| (it.mod_revision, Timestamp(0), Some(it.value.to_vec())));
            let versions = self.kept.entry(key.clone()).or_insert_with(|| initial.into_iter().collect());
            if before.get(&key) != after.get(&key) {
                versions.push((store.revision(), store.now(), after.get(&key).cloned()));
            }
        }
        self.trim(&Scope::Prefix(kv(PREFIX)), self.keep);
        result
    }

    fn roll_back(&mut self, store: &mut Store, scope: &Scope, to: Revision) {
        let mut expected = values(store);
        let is_known = self.keep > 0
            && to >= self.known_since
            && self.trimmed.iter().all(|(key, since)| !scope.contains(key) || to >= *since);
        match self.write(store, rollback(scope.clone(), to)) {
            Ok(()) => {
                expected.retain(|key, _| !scope.contains(key));
                let then = self.states[usize::try_from(to.0).unwrap()].clone();
                expected.extend(then.into_iter().filter(|(key, _)| scope.contains(key)));
            }
            Err(Rejection::Versions(error)) => {
                assert!(!is_known, "{error:?}");
                assert_eq!(matches!(*error, VersionError::NotVersioned(_)), self.keep == 0);
            }
            Err(other) => panic!("{other}"),
        }
        assert_eq!(values(store), expected);
    }

    fn expire(&mut self, now: Timestamp) {
        self.kept.retain(|key, versions| {
            let (revision, time, value) = versions.last().unwrap();
            let is_kept = value.is_some() || time.after(KEEP_DELETED) > now;
            if !is_kept {
                self.known_since = self.known_since.max(*revision);
                self.trimmed.remove(key);
            }
            is_kept
        });
    }

    fn step(&mut self, store: &mut Store, step: Step) {
        match step {
            Step::Write(action) => drop(self.write(store, action)),
            Step::SetPolicy(keep) => {
                if self.keep == 0 {
                    self.known_since = store.revision();
                }
                apply(store, set_policy(PREFIX, keep)).unwrap();
                self.keep = usize::try_from(keep).unwrap();
                self.trim(&Scope::Prefix(kv(PREFIX)), self.keep);
            }
            Step::DeletePolicy => {
                apply(store, versions(VersionCommand::DeletePolicy(kv(PREFIX)))).unwrap();
                *self = Self { states: std::mem::take(&mut self.states), ..Self::default() };
            }
            Step::Purge(scope) => {
                let result =
                    apply(store, versions(VersionCommand::Purge { scope: scope.clone(), from: None }));
                assert_eq!(result.is_ok(), self.keep > 0);
                self.trim(&scope, 1);
            }
            Step::Rollback(scope, back) => {
                self.roll_back(store, &scope, Revision(store.revision().0.saturating_sub(back)));
            }
            Step::Wait(millis) => {
                let now = Timestamp(store.now().0 + millis);
                store.apply(now, &[]);
                advance(store, now);
                self.expire(now);
            }
            Step::Restart => {
                let mut loader = Loader::new(Box::new(NoProgram));
                for row in store.rows() {
                    loader.row(row.table, &row.key, &row.value.unwrap()).unwrap();
                }
                *store = loader.finish().unwrap();
            }
        }
        self.states.resize(usize::try_from(store.revision().0).unwrap() + 1, values(store));
    }

    fn check(&self, store: &Store) {
        for key in NAMES.map(kv) {
            let found = store.versions().up_to(&key, store.revision());
            let mut found: Vec<Version> = found
                .map(|it| (it.revision, it.time.unwrap_or_default(), it.record.map(|it| it.value.to_vec())))
                .collect();
            found.reverse();
            assert_eq!(found, self.kept.get(&key).cloned().unwrap_or_default(), "{key:?}");
        }
        // No row is left behind: one per version, one per old value, one per deleted key, and the policy.
        let rows_of = |versions: &Vec<Version>| {
            let (newest, older) = versions.split_last().unwrap();
            versions.len()
                + older.iter().filter(|it| it.2.is_some()).count()
                + usize::from(newest.2.is_none())
        };
        assert_eq!(rows(store), self.kept.values().map(rows_of).sum::<usize>() + usize::from(self.keep > 0));
    }
}

proptest! {
    #![proptest_config(property::runs(128))]

    #[test]
    fn versions_and_rollbacks_agree_with_the_model(steps in prop::collection::vec(step(), 1..80)) {
        let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
        let mut model = Model { states: vec![Values::new()], ..Model::default() };
        for step in steps {
            model.step(&mut store, step);
            model.check(&store);
        }
    }
}
