//! Compares etcd's operations with a model that copies all keys per revision, across failed checkpoints and restarts.

mod bounds;

use std::collections::{BTreeMap, BTreeSet};

use coracle_store::command::{Comparison, Expiry, UpdateSession};
use coracle_store::etcd::{
    EtcdCommand, EtcdCompare, EtcdCompareTarget, EtcdKeyRange, EtcdOp, EtcdOpResult, EtcdPut, EtcdTxn,
    RangeQuery, SortField, TXN_RESPONSE_BYTES, max_bump_revision,
};
use coracle_store::limits::CHANGE_BYTES;
use coracle_store::program::NoProgram;
use coracle_store::{
    Action, Command, Delta, FeatureLevel, Key, Loader, Millis, Operation, Outcome, Principal, Record,
    Rejection, Reply, Revision, SessionId, Store, Table, Timestamp,
};
use coracle_test_support::property;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use crate::rows_of;
use crate::words::kv;

/// A store, and the rows of its checkpoint.
struct Node {
    store: Store,
    rows: BTreeMap<(Table, Vec<u8>), Vec<u8>>,
    failed: Option<Delta>,
    now: u64,
}

impl Node {
    fn new() -> Self {
        let mut node = Self {
            store: Store::new(Box::new(NoProgram), FeatureLevel::ETCD_API),
            rows: BTreeMap::new(),
            failed: None,
            now: 0,
        };
        node.ask(EtcdCommand::BumpRevision(Revision(1)));
        node
    }

    fn act(&mut self, action: Action) -> Reply {
        self.now += 1;
        let command =
            Command { principal: Principal("ann".into()), idempotency: None, guards: Vec::new(), action };
        let reply = self.store.apply(Timestamp(self.now), &command.encode());
        // The check reads every key, so it would make a test with many keys quadratic.
        if self.store.live_bytes() < 64 * 1024 {
            self.store.check_invariants().unwrap();
        }
        reply
    }

    fn ask(&mut self, command: EtcdCommand) -> Reply {
        self.act(Action::Etcd(command))
    }

    fn step(&mut self, step: EtcdOp) -> Reply {
        self.ask(EtcdCommand::Transact(EtcdTxn::single(step)))
    }

    fn fail_a_checkpoint(&mut self) {
        let delta = self.store.take_delta();
        self.failed = Some(match self.failed.take() {
            Some(earlier) => delta.after(earlier),
            None => delta,
        });
    }

    fn restart(&mut self) {
        self.fail_a_checkpoint();
        for row in rows_of(&self.failed.take().unwrap()) {
            match row.value {
                Some(value) => self.rows.insert((row.table, row.key), value),
                None => self.rows.remove(&(row.table, row.key)),
            };
        }
        let mut loader = Loader::new(Box::new(NoProgram));
        self.rows.iter().for_each(|((table, key), value)| loader.row(*table, key, value).unwrap());
        let again = loader.finish().unwrap();
        assert!(again.rows() == self.store.rows());
        self.store = again;
    }
}

fn put(key: &str, value: &[u8], lease: Option<SessionId>) -> EtcdOp {
    EtcdOp::Put(EtcdPut {
        key: kv(key),
        value: Some(value.into()),
        lease,
        keeps_lease: false,
        return_previous: false,
    })
}

fn everything() -> EtcdKeyRange {
    EtcdKeyRange::Range(kv("\0"), None)
}

/// Value, created, modified, version, lease.
type Item = (Vec<u8>, u64, u64, u64, Option<SessionId>);
type Items = BTreeMap<Key, Item>;

fn item((key, record): &(Key, Record)) -> (Key, Item) {
    let Record { value, create_revision, mod_revision, version, .. } = record;
    (key.clone(), (value.to_vec(), create_revision.0, mod_revision.0, *version, record.session()))
}

fn within(items: &Items, keys: &EtcdKeyRange) -> Vec<(Key, Item)> {
    items.clone().into_iter().filter(|(key, _)| keys.selection().contains(key)).collect()
}

/// The result of one operation. The results of nested transactions are flattened.
#[derive(Debug, PartialEq)]
enum Seen {
    Branch(bool),
    Items { items: Vec<(Key, Item)>, count: u64, more: bool },
}

fn seen(done: &coracle_store::etcd::EtcdTxnResult, all: &mut Vec<Seen>) {
    all.push(Seen::Branch(done.succeeded));
    for (_, stepped) in &done.results {
        match stepped {
            EtcdOpResult::Range(found) => {
                all.push(Seen::Items {
                    items: found.items.iter().map(item).collect(),
                    count: found.count,
                    more: found.more,
                });
            }
            EtcdOpResult::Put(previous) => {
                all.push(Seen::Items { items: previous.iter().map(item).collect(), count: 0, more: false });
            }
            EtcdOpResult::Delete(count, previous) => {
                all.push(Seen::Items {
                    items: previous.iter().map(item).collect(),
                    count: *count,
                    more: false,
                });
            }
            EtcdOpResult::Nested(done) => seen(done, all),
        }
    }
}

struct Model {
    /// The keys at each revision.
    past: Vec<Items>,
    leases: BTreeSet<SessionId>,
    floor: u64,
    /// Whether a put ran, even if its key was deleted again.
    has_put: bool,
}

impl Model {
    fn revision(&self) -> u64 {
        self.past.len() as u64 - 1
    }

    fn now(&self) -> &Items {
        self.past.last().unwrap()
    }

    fn holds(&self, EtcdCompare { keys, comparison: is, target: than }: &EtcdCompare) -> bool {
        let mut items: Vec<Item> = within(self.now(), keys).into_iter().map(|(_, item)| item).collect();
        if items.is_empty() {
            if matches!(than, EtcdCompareTarget::Value(_)) {
                return false;
            }
            items.push(Item::default());
        }
        items.iter().all(|(value, created, modified, version, lease)| {
            let order = match than {
                EtcdCompareTarget::Version(than) => version.cast_signed().cmp(than),
                EtcdCompareTarget::Created(than) => created.cast_signed().cmp(than),
                EtcdCompareTarget::Modified(than) => modified.cast_signed().cmp(than),
                EtcdCompareTarget::Lease(than) => lease.map_or(0, |id| id.0.cast_signed()).cmp(than),
                EtcdCompareTarget::Value(than) => value[..].cmp(than),
            };
            [order.is_eq(), order.is_ne(), order.is_lt(), order.is_gt()][*is as usize]
        })
    }

    fn range(&self, query: &RangeQuery, now: &Items) -> Option<Seen> {
        let items = match query.at {
            None => now,
            Some(at) => self.past.get(usize::try_from(at.0).unwrap()).filter(|_| at.0 >= self.floor)?,
        };
        let mut items = within(items, &query.keys);
        let count = items.len() as u64;
        items.retain(|(_, item)| {
            query.modified.is_none_or(|(least, most)| (least..=most).contains(&item.2.cast_signed()))
        });
        items.sort_by(|(key, one), (other_key, other)| {
            let by = [
                key.cmp(other_key),
                one.3.cmp(&other.3),
                one.1.cmp(&other.1),
                one.2.cmp(&other.2),
                one.0.cmp(&other.0),
            ];
            if query.descending { by[query.sort as usize].reverse() } else { by[query.sort as usize] }
        });
        let limit = query.limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap());
        let more = limit > 0 && items.len() > limit;
        items.truncate(limit);
        Some(Seen::Items { items, count, more })
    }

    /// Returns `None` if the transaction is rejected.
    fn transact(&mut self, transaction: &EtcdTxn, now: &mut Items, all: &mut Vec<Seen>) -> Option<()> {
        let succeeded = transaction.compares.iter().all(|it| self.holds(it));
        let next = self.revision() + 1;
        all.push(Seen::Branch(succeeded));
        for step in if succeeded { &transaction.then } else { &transaction.otherwise } {
            match step {
                EtcdOp::Range(query) => all.push(self.range(query, now)?),
                EtcdOp::Put(EtcdPut { key, value, lease, .. }) => {
                    if lease.is_some_and(|id| !self.leases.contains(&id))
                        || value.is_none() && !self.now().contains_key(key)
                    {
                        return None;
                    }
                    let before = now.get(key).cloned();
                    let value = value.as_ref().map(|it| it.to_vec()).or_else(|| Some(before.clone()?.0))?;
                    let (created, version) =
                        before.as_ref().map_or((next, 1), |it| (it.1, it.3 + u64::from(it.2 != next)));
                    self.has_put = true;
                    now.insert(key.clone(), (value, created, next, version, *lease));
                    all.push(Seen::Items {
                        items: before.map(|it| (key.clone(), it)).into_iter().collect(),
                        count: 0,
                        more: false,
                    });
                }
                EtcdOp::Delete { keys, .. } => {
                    let gone = within(now, keys);
                    now.retain(|key, _| !keys.selection().contains(key));
                    all.push(Seen::Items { items: gone.clone(), count: gone.len() as u64, more: false });
                }
                EtcdOp::Nested(nested) => self.transact(nested, now, all)?,
            }
        }
        Some(())
    }

    fn ask(&mut self, command: &EtcdCommand) -> Option<Vec<Seen>> {
        let mut now = self.now().clone();
        let mut all = Vec::new();
        self.has_put = false;
        match command {
            EtcdCommand::Transact(transaction) => self.transact(transaction, &mut now, &mut all)?,
            EtcdCommand::Grant(id, _) => self.leases.insert(*id).then_some(())?,
            EtcdCommand::Revoke(id) => {
                self.leases.remove(id).then(|| now.retain(|_, item| item.4 != Some(*id)))?;
            }
            EtcdCommand::Compact(to) => {
                (self.floor < to.0 && to.0 <= self.revision()).then(|| self.floor = to.0)?;
            }
            EtcdCommand::BumpRevision(_) => unreachable!("it has a test of its own"),
        }
        if now != *self.now() || self.has_put {
            self.past.push(now);
        }
        Some(all)
    }
}

fn any_lease() -> impl Strategy<Value = SessionId> {
    prop::sample::select(vec![1, 2, u64::MAX]).prop_map(SessionId)
}

fn any_key() -> impl Strategy<Value = Key> {
    "[a-f]".prop_map(|name| kv(&name))
}

fn any_keys() -> impl Strategy<Value = EtcdKeyRange> {
    prop_oneof![
        any_key().prop_map(EtcdKeyRange::One),
        (any_key(), option::of(any_key())).prop_map(|(a, b)| EtcdKeyRange::Range(a, b))
    ]
}

fn any_transaction(step: impl Strategy<Value = EtcdOp> + Clone) -> impl Strategy<Value = EtcdTxn> {
    let than = prop_oneof![
        (0..3_i64).prop_map(EtcdCompareTarget::Version),
        (0..9_i64).prop_map(EtcdCompareTarget::Created),
        (0..9_i64).prop_map(EtcdCompareTarget::Modified),
        (-1..3_i64).prop_map(EtcdCompareTarget::Lease),
        "[xy]".prop_map(|value| EtcdCompareTarget::Value(value.as_bytes().into())),
    ];
    let is = prop::sample::select(vec![
        Comparison::Equal,
        Comparison::NotEqual,
        Comparison::Less,
        Comparison::Greater,
    ]);
    let compare = (any_keys(), is, than).prop_map(|(keys, is, than)| EtcdCompare {
        keys,
        comparison: is,
        target: than,
    });
    (vec(compare, 0..2), vec(step.clone(), 0..4), vec(step, 0..3))
        .prop_map(|(compares, then, otherwise)| EtcdTxn { compares, then, otherwise })
}

fn any_ask() -> impl Strategy<Value = EtcdCommand> {
    let sort = prop::sample::select(vec![
        SortField::Key,
        SortField::Version,
        SortField::Created,
        SortField::Modified,
        SortField::Value,
    ]);
    let at = option::weighted(0.2, 1..12_u64);
    let modified = option::weighted(0.2, (0..6_i64, 3..20_i64));
    let range = (any_keys(), at, option::of(0..3_u64), sort, any::<bool>(), modified).prop_map(
        |(keys, at, limit, sort, descending, modified)| {
            EtcdOp::Range(RangeQuery {
                at: at.map(Revision),
                limit,
                sort,
                descending,
                modified,
                resolved_bytes: None,
                ..RangeQuery::all(keys)
            })
        },
    );
    let put = (any_key(), option::weighted(0.9, "[xyz]"), option::weighted(0.3, any_lease())).prop_map(
        |(key, value, lease)| {
            let value = value.map(|value| value.as_bytes().into());
            EtcdOp::Put(EtcdPut { key, value, lease, keeps_lease: false, return_previous: true })
        },
    );
    let plain =
        prop_oneof![3 => range, 6 => put, 1 => any_keys().prop_map(|keys| EtcdOp::Delete { keys, returns_previous: true })]
            .boxed();
    let step = prop_oneof![5 => plain.clone(), 1 => any_transaction(plain).prop_map(EtcdOp::Nested)].boxed();
    prop_oneof![
        12 => any_transaction(step).prop_map(EtcdCommand::Transact),
        3 => any_lease().prop_map(|id| EtcdCommand::Grant(id, Millis(5_000))),
        1 => any_lease().prop_map(EtcdCommand::Revoke),
        1 => (1..12_u64).prop_map(|to| EtcdCommand::Compact(Revision(to))),
    ]
}

proptest! {
    #![proptest_config(property::runs(60))]

    #[test]
    fn etcd_responses_and_revisions_agree_with_the_model(asks in vec((any_ask(), 0..6_u8), 1..50)) {
        let mut node = Node::new();
        let mut model = Model { past: vec![Items::new(); 2], leases: BTreeSet::new(), floor: 0, has_put: false };
        for (command, then) in asks {
            let expected = model.ask(&command);
            let reply = node.ask(command.clone());
            let answered = reply.result.as_ref().ok().map(|outcome| {
                let mut all = Vec::new();
                if let Outcome::Etcd(done) = outcome {
                    seen(done, &mut all);
                }
                all
            });
            prop_assert_eq!((answered, reply.revision.0), (expected, model.revision()), "{:?}", command);
            match then {
                0 => node.restart(),
                1 | 2 => node.fail_a_checkpoint(),
                _ => {}
            }
            prop_assert_eq!(node.store.sessions().map(|it| it.id).collect::<BTreeSet<_>>(), model.leases.clone());
        }
    }
}

#[test]
fn lease_operations_change_neither_revision_nor_hash() {
    let mut node = Node::new();
    let id = SessionId(7);
    let before = (node.store.revision(), node.store.hash());
    node.ask(EtcdCommand::Grant(id, Millis(2_000))).result.unwrap();
    let update = UpdateSession { id, progress: Some(5), note: None, meta: None };
    node.act(Action::One(Operation::UpdateSession(update))).result.unwrap();
    let generation = node.store.session(id).unwrap().generation;
    node.act(Action::MarkSuspect(vec![Expiry { session: id, generation }], Vec::new()));
    node.restart();
    assert!(node.store.session(id).is_some_and(|it| it.suspect.is_some() && it.progress == Some(5)));
    assert_eq!(
        node.act(Action::Expire(vec![Expiry { session: id, generation }])).result,
        Ok(Outcome::Expired(1))
    );
    assert_eq!((node.store.revision(), node.store.hash()), before);
}

#[test]
fn lease_expiry_does_not_affect_a_new_lease_with_the_same_id() {
    let mut node = Node::new();
    let id = SessionId(7);
    node.ask(EtcdCommand::Grant(id, Millis(2_000)));
    let late = Expiry { session: id, generation: node.store.session(id).unwrap().generation };
    node.ask(EtcdCommand::Revoke(id));
    node.ask(EtcdCommand::Grant(id, Millis(2_000)));
    assert_eq!(node.act(Action::Expire(vec![late])).result, Ok(Outcome::Expired(0)));
    let (count, news) = node.store.lease_events_after(1);
    assert_eq!((count, news.unwrap().collect()), (3, vec![(id, false), (id, true)]));
}

#[test]
fn revision_bump_only_raises_the_revision_and_compacts_the_history() {
    let mut node = Node::new();
    assert_eq!(node.store.changes_after(Revision(0)).unwrap().count(), 1, "one step is an empty change");
    node.step(put("a", b"1", None));
    node.restart();
    node.step(put("a", b"2", None));
    assert_eq!(
        [2, 1_000, 999].map(|to| node.ask(EtcdCommand::BumpRevision(Revision(to))).revision.0),
        [3, 1_000, 1_000]
    );
    assert!(
        node.ask(EtcdCommand::BumpRevision(max_bump_revision(Timestamp(node.now)).next())).result.is_err()
    );
    assert_eq!(node.step(put("b", b"1", None)).revision, Revision(1_001));
    node.restart();
    assert_eq!(
        node.store.check_etcd_revision(Revision(3)).err(),
        Some(Rejection::Compacted(Revision(1_000)))
    );
}

#[test]
fn huge_delete_is_one_revision_whose_change_and_reply_are_not_stored() {
    let mut node = Node::new();
    let value = vec![0xff; 1 << 20];
    let count = (CHANGE_BYTES >> 20) as u64 + 1;
    for number in 0..count {
        node.step(put(&number.to_string(), &value, None));
    }
    let refused = node.step(EtcdOp::Delete { keys: everything(), returns_previous: true });
    assert_eq!(
        (refused.result, refused.revision.0),
        (Err(Rejection::ResponseTooLarge(TXN_RESPONSE_BYTES as u64)), count + 1)
    );
    assert_eq!(
        node.step(EtcdOp::Delete { keys: everything(), returns_previous: false }).revision.0,
        count + 2
    );
    assert_eq!((node.store.key_count(), node.store.compact_revision().0), (0, count + 2));
    node.restart();
}

#[test]
fn etcd_commands_are_rejected_below_their_level_and_outside_plain_keys() {
    let mut node = Node { store: Store::new(Box::new(NoProgram), FeatureLevel::EPOCHS), ..Node::new() };
    assert_eq!(node.step(put("a", b"1", None)).result, Err(Rejection::Malformed));
    let sessions = EtcdKeyRange::Range(coracle_store::session::key(SessionId(0)), None);
    assert_eq!(
        Node::new().step(EtcdOp::Delete { keys: sessions, returns_previous: false }).result,
        Err(Rejection::Malformed)
    );
}
