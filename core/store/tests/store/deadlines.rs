//! Tests of keys with a deadline: when they expire, and what each kind of write does to the deadline.

use std::collections::BTreeMap;

use coracle_store::command::{Delete, Precondition, Put};
use coracle_store::etcd::{EtcdCommand, EtcdOp, EtcdPut, EtcdTxn};
use coracle_store::program::NoProgram;
use coracle_store::testing::work_counter::taken;
use coracle_store::versions::{Scope, VersionCommand};
use coracle_store::{
    Action, Attach, Cause, Command, ContentType, Deadline, Epoch, FeatureLevel, Key, Loader, Millis,
    Operation, Outcome, Principal, Rejection, ResourceType, Revision, Settings, Store, Timestamp,
};
use coracle_test_support::property;
use proptest::collection::vec;
use proptest::prelude::*;

mod overdue;

struct Node {
    store: Store,
    now: u64,
}

impl Node {
    fn new() -> Self {
        Self { store: Store::new(Box::new(NoProgram), FeatureLevel::NEWEST), now: 1_000 }
    }

    fn apply(&mut self, action: Action) -> Result<Outcome, Rejection> {
        let command =
            Command { principal: Principal("ann".into()), idempotency: None, guards: Vec::new(), action };
        self.store.apply(Timestamp(self.now), &command.encode()).result
    }

    fn put(&mut self, put: Put) -> Result<Outcome, Rejection> {
        self.apply(Action::One(Operation::Put(put)))
    }

    fn wait(&mut self, millis: u64) {
        self.now += millis;
        while self.store.due().is_some_and(|at| at.0 <= self.now) {
            self.apply(Action::Advance).unwrap();
        }
    }

    fn restart(&mut self) {
        let mut loader = Loader::new(Box::new(NoProgram));
        for row in self.store.rows() {
            loader.row(row.table, &row.key, &row.value.unwrap()).unwrap();
        }
        self.store = loader.finish().unwrap();
    }

    fn deadline(&self, name: &str) -> Option<u64> {
        self.store.get(&key(name)).expect("the key exists").deadline().map(|at| at.0)
    }

    fn roll_back(&mut self, revision: Revision) {
        let rollback =
            VersionCommand::Rollback { scope: Scope::Prefix(key("")), revision, if_unchanged_since: None };
        self.apply(Action::Versions(Box::new(rollback))).unwrap();
    }
}

fn key(name: &str) -> Key {
    Key::new(ResourceType::KV, name.as_bytes())
}

fn put(name: &str, value: &str, expires_in: Option<u64>) -> Put {
    Put {
        key: key(name),
        value: value.as_bytes().into(),
        content_type: ContentType::Text,
        attach: Attach::None,
        precondition: Precondition::None,
        return_previous: false,
        deadline: expires_in.map(|millis| Deadline::After(Millis(millis))),
        keeps_value: None,
    }
}

#[derive(Debug, Clone)]
enum Step {
    Put(Option<u64>),
    PutKeepingDeadline,
    SetDeadline(Option<u64>),
    EtcdPut { keeps_lease: bool },
    Delete,
    Wait(u64),
    Restart,
}

fn steps() -> impl Strategy<Value = Vec<(u8, Step)>> {
    let expires_in = || prop::option::weighted(0.8, (2..8u64).prop_map(|halves| 500 * halves));
    let step = prop_oneof![
        5 => expires_in().prop_map(Step::Put),
        1 => Just(Step::PutKeepingDeadline),
        2 => expires_in().prop_map(Step::SetDeadline),
        1 => any::<bool>().prop_map(|keeps_lease| Step::EtcdPut { keeps_lease }),
        1 => Just(Step::Delete),
        4 => prop_oneof![Just(1), Just(499), Just(500), Just(1_500)].prop_map(Step::Wait),
        1 => Just(Step::Restart),
    ];
    vec((0..4u8, step), 1..60)
}

proptest! {
    #![proptest_config(property::runs(300))]

    #[test]
    fn keys_expire_exactly_as_in_the_model(steps in steps()) {
        let mut node = Node::new();
        let mut model: BTreeMap<String, (String, Option<u64>)> = BTreeMap::new();
        for (number, (name, step)) in steps.into_iter().enumerate() {
            let name = name.to_string();
            let value = number.to_string();
            let now = node.now;
            let before = model.get(&name).cloned();
            let kept = before.as_ref().and_then(|(_, deadline)| *deadline);
            match step {
                Step::Put(expires_in) => {
                    node.put(put(&name, &value, expires_in)).unwrap();
                    model.insert(name, (value, expires_in.map(|millis| now + millis)));
                }
                Step::PutKeepingDeadline => {
                    node.put(Put { attach: Attach::Keep, ..put(&name, &value, None) }).unwrap();
                    model.insert(name, (value, kept));
                }
                Step::SetDeadline(expires_in) => {
                    let result = node.put(Put { keeps_value: Some(true), ..put(&name, "", expires_in) });
                    prop_assert_eq!(result.err(), before.is_none().then(|| Rejection::KeyNotFound(key(&name))));
                    model.entry(name).and_modify(|(_, deadline)| *deadline = expires_in.map(|millis| now + millis));
                }
                Step::EtcdPut { keeps_lease } => {
                    let bytes = Some(value.as_bytes().into());
                    let put = EtcdPut { key: key(&name), value: bytes, lease: None, keeps_lease, return_previous: false };
                    let txn = EtcdTxn { compares: Vec::new(), then: vec![EtcdOp::Put(put)], otherwise: Vec::new() };
                    let is_applied = node.apply(Action::Etcd(EtcdCommand::Transact(txn))).is_ok();
                    prop_assert_eq!(is_applied, before.is_some() || !keeps_lease);
                    model.extend(is_applied.then(|| (name, (value, kept.filter(|_| keeps_lease)))));
                }
                Step::Delete => {
                    let delete = Delete { key: key(&name), precondition: Precondition::None, return_previous: false };
                    node.apply(Action::One(Operation::Delete(delete))).unwrap();
                    model.remove(&name);
                }
                Step::Wait(millis) => {
                    let revision = node.store.revision();
                    node.wait(millis);
                    model.retain(|_, (_, deadline)| deadline.is_none_or(|at| at > node.now));
                    let mut events = node.store.changes_after(revision).unwrap().flat_map(|it| &it.events);
                    prop_assert!(events.all(|event| event.cause == Cause::Expired && event.record.is_none()));
                }
                Step::Restart => node.restart(),
            }
            node.store.check_invariants().unwrap();
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
            let stored = node.store.view().scan(ResourceType::KV, &[]);
            let stored = stored.map(|(key, it)| (text(key.name()), (text(&it.value), it.deadline().map(|at| at.0))));
            prop_assert_eq!(&stored.collect::<BTreeMap<_, _>>(), &model);
            prop_assert_eq!(node.store.due().map(|at| at.0), model.values().filter_map(|(_, at)| *at).min());
        }
    }
}

#[test]
fn a_deadline_is_part_of_the_state_hash() {
    let hashes = [None, Some(1_000), Some(2_000)].map(|expires_in| {
        let mut node = Node::new();
        node.put(put("a", "1", expires_in)).unwrap();
        node.store.hash()
    });
    assert_ne!(hashes[0], hashes[1]);
    assert_ne!(hashes[1], hashes[2]);
}

#[test]
fn a_time_is_converted_with_the_corrected_clocks_and_must_be_in_the_future() {
    let mut node = Node::new();
    node.apply(Action::CorrectClocks(60_000)).unwrap();
    let at = |time| Put { deadline: Some(Deadline::At(Timestamp(time))), ..put("a", "1", None) };
    assert_eq!(node.put(at(61_000)), Err(Rejection::DeadlineOutOfRange(Timestamp(61_000))));
    assert!(node.put(at(u64::MAX)).is_err());
    assert!(node.put(put("a", "1", Some(999))).is_err());
    node.put(at(66_000)).unwrap();
    assert_eq!(node.deadline("a"), Some(6_000));

    // Clocks that are set forward do not shorten the wait.
    node.apply(Action::CorrectClocks(3_600_000)).unwrap();
    node.wait(4_999);
    assert_eq!(node.deadline("a"), Some(6_000));
}

#[test]
fn a_rollback_restores_the_deadline_and_no_key_whose_deadline_has_passed() {
    let mut node = Node::new();
    let policy = VersionCommand::SetPolicy { prefix: key(""), keep: 10, keep_deleted: Millis(3_600_000) };
    node.apply(Action::Versions(Box::new(policy))).unwrap();
    for (name, expires_in) in
        [("permanent", None), ("long", Some(60_000)), ("short", Some(1_000)), ("token", Some(1_000))]
    {
        node.put(put(name, "old", expires_in)).unwrap();
    }
    let revision = node.store.revision();
    node.put(put("permanent", "old", Some(5_000))).unwrap();
    node.put(put("long", "new", None)).unwrap();
    node.put(put("short", "new", None)).unwrap();
    node.wait(2_000);
    node.restart();

    node.roll_back(revision);
    assert_eq!([node.deadline("permanent"), node.deadline("long")], [None, Some(61_000)]);
    assert_eq!([node.store.get(&key("short")), node.store.get(&key("token"))], [None, None]);
    node.store.check_invariants().unwrap();
}

#[test]
fn a_restored_key_keeps_its_deadline_and_expires_only_in_the_new_epoch() {
    let mut node = Node::new();
    node.put(put("short", "1", Some(1_000))).unwrap();
    node.put(put("long", "1", Some(60_000))).unwrap();
    node.store.prepare_restore(Epoch(100), Vec::new(), Vec::new());
    node.restart();
    node.now += 5_000;
    node.apply(Action::Advance).unwrap();
    assert_eq!((node.store.key_count(), node.store.due()), (2, None));

    node.apply(Action::BeginEpoch(Epoch(100))).unwrap();
    node.wait(0);
    assert_eq!((node.store.key_count(), node.deadline("long")), (1, Some(61_000)));
}

#[test]
fn keys_expire_and_deadlines_change_beyond_the_quota() {
    let mut node = Node::new();
    node.put(put("a", "1", Some(1_000))).unwrap();
    node.put(put("b", "1", None)).unwrap();
    node.apply(Action::Configure(Settings { quota_bytes: 1, ..Settings::default() })).unwrap();
    assert!(matches!(node.put(put("c", "1", Some(1_000))), Err(Rejection::QuotaExceeded { .. })));
    node.put(Put { keeps_value: Some(true), ..put("b", "", Some(1_000)) }).unwrap();
    node.wait(1_000);
    assert_eq!(node.store.live_bytes(), 0);
}

#[test]
fn a_burst_of_expiries_has_bounded_entries_and_delays_no_later_key() {
    let rows = [1_000, 10_000].map(|count| {
        let mut node = Node::new();
        for number in 0..count {
            node.put(put(&format!("burst/{number}"), "1", Some(1_000))).unwrap();
        }
        node.put(put("later", "1", Some(1_200))).unwrap();
        node.now += 1_200;
        let before = taken().rows;
        node.apply(Action::Advance).unwrap();
        let rows = taken().rows - before;
        assert!(node.store.get(&key("later")).is_none());
        assert!(node.store.key_count() > 0);
        node.wait(0);
        assert_eq!(node.store.key_count(), 0);
        rows
    });
    assert_eq!(rows[0], rows[1]);
}

#[test]
fn a_deadline_is_ignored_below_its_feature_level() {
    let mut node = Node { store: Store::new(Box::new(NoProgram), FeatureLevel::STRICT_COMPACTION), now: 1 };
    node.put(put("a", "1", Some(1_000))).unwrap();
    assert_eq!(node.deadline("a"), None);
}
