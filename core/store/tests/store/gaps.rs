//! Tests that checks of compacted revisions never miss a change, and are exact while the tombstones fit.

use std::collections::BTreeMap;

use coracle_store::command::{Attach, Precondition, Put};
use coracle_store::etcd::{EtcdCommand, EtcdKeyRange, EtcdOp, EtcdTxn};
use coracle_store::program::NoProgram;
use coracle_store::watch::gap::{GapCheck, GapCheckResult};
use coracle_store::{
    Action, Cause, Change, Command, ContentType, Event, FeatureLevel, Key, Operation, Principal,
    ResourceType, Revision, Selection, Store, Table, Timestamp, Value,
};
use coracle_test_support::property;
use proptest::prelude::*;

use crate::commands::entries;
use crate::properties::{Disk, load_disk, write};

fn key(name: &str) -> Key {
    Key::new(ResourceType::KV, name.as_bytes())
}

fn prefix(name: &str) -> Selection {
    Selection::Range { start: key(name), end: Key::after_prefix(key(name).as_bytes()).unwrap() }
}

fn apply(store: &mut Store, action: Action) -> Revision {
    let command =
        Command { principal: Principal("test".into()), idempotency: None, guards: Vec::new(), action };
    let reply = store.apply(Timestamp(1), &command.encode());
    assert!(reply.result.is_ok(), "{reply:?}");
    reply.revision
}

fn put(store: &mut Store, name: &str) -> Revision {
    let put = Put {
        key: key(name),
        value: Value::from(vec![b'x']),
        content_type: ContentType::Text,
        attach: Attach::None,
        precondition: Precondition::None,
        return_previous: false,
        deadline: None,
        keeps_value: None,
    };
    apply(store, Action::One(Operation::Put(put)))
}

fn put_and_delete(store: &mut Store, name: &str) -> Revision {
    put(store, name);
    apply(
        store,
        Action::Etcd(EtcdCommand::Transact(EtcdTxn::single(EtcdOp::Delete {
            keys: EtcdKeyRange::One(key(name)),
            returns_previous: false,
        }))),
    )
}

fn compact_all(store: &mut Store) {
    while store.compact_revision() < store.revision() {
        apply(store, Action::Compact(store.revision()));
    }
}

fn finish(mut check: GapCheck, store: &Store) -> GapCheckResult {
    std::iter::repeat_with(|| check.step(store)).find(|gap| *gap != GapCheckResult::Unfinished).unwrap()
}

fn is_unchanged(store: &Store, selection: &Selection, from: Revision) -> bool {
    finish(GapCheck::new(selection, from).unwrap(), store) != GapCheckResult::Changed
}

proptest! {
    #![proptest_config(property::runs(256))]

    #[test]
    fn a_check_agrees_with_the_complete_history(entries in entries(60), kept in 0..5_u64) {
        let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
        let mut all = BTreeMap::<_, Change>::new();
        for entry in &entries {
            let before = store.revision();
            store.apply(Timestamp(store.now().0 + entry.pass), &entry.command.encode());
            let changes = store.changes_after(before).into_iter().flatten();
            all.extend(changes.map(|change| (change.revision, Change::clone(change))));
        }
        let target = Revision(store.revision().0.saturating_sub(kept));
        apply(&mut store, Action::Compact(target));
        let keys = all.values().flat_map(|change| &change.events).map(|event| event.key.clone());
        let mut keys: Vec<_> = keys.filter(|key| key.resource_type() == ResourceType::KV).collect();
        keys.sort();
        keys.dedup();
        let ranges = keys.windows(3).map(|keys| Selection::Range { start: keys[0].clone(), end: keys[2].clone() });
        for selection in keys.iter().cloned().map(Selection::Key).chain(ranges) {
            let events_at = |at| all[&at].events.iter().filter(|event| selection.contains(&event.key));
            for from in (store.etcd_compact_revision().0.max(1)..=store.compact_revision().0).map(Revision) {
                let next_change = (from.0 + 1..=store.revision().0).find(|at| events_at(Revision(*at)).count() > 0);
                let until = next_change.map_or(store.revision(), |at| Revision(at - 1));
                let rebuilt = |event: &Event| Event { previous: None, cause: Cause::Command, ..event.clone() };
                let mut events: Vec<_> = events_at(from).map(rebuilt).collect();
                events.sort_by(|a, b| a.key.cmp(&b.key));
                let expected =
                    if until < store.compact_revision() { GapCheckResult::Changed } else { GapCheckResult::Unchanged { events, until } };
                prop_assert_eq!(finish(GapCheck::new(&selection, from).unwrap(), &store), expected);
            }
        }
    }
}

#[test]
#[ignore = "slow tier: needs a large state"]
fn busy_prefixes_are_merged_without_hiding_a_deletion_or_ending_a_quiet_watch() {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
    let mut disk = Disk::new();
    put(&mut store, "app/prod/eu/config/a");
    put(&mut store, "jobs/8-live");
    let from = put(&mut store, "other");
    let long = format!("long/{}", "x".repeat(400));
    for neighbor in ["app/prod/eu/cache", "app/prod/eu/lock", &long] {
        put_and_delete(&mut store, neighbor);
    }
    let job = |number: u64| format!("jobs/{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    for number in 0..20_000 {
        put_and_delete(&mut store, &job(number));
        if number % 3_000 == 0 {
            compact_all(&mut store);
            write(&mut disk, &store.take_delta());
        }
    }
    compact_all(&mut store);
    write(&mut disk, &store.take_delta());
    let restarted = load_disk(&disk);
    assert!(restarted.rows() == store.rows());
    assert!(store.rows().iter().filter(|row| row.table == Table::Changes).count() <= 16_384);

    for quiet in [prefix("app/prod/eu/config/"), prefix("absent/"), Selection::Key(key("jobs/8-live"))] {
        assert!(is_unchanged(&restarted, &quiet, from), "{quiet:?}");
    }
    for deleted in (0..20_000).map(job).chain([long]) {
        assert!(!is_unchanged(&restarted, &Selection::Key(key(&deleted)), from), "{deleted}");
    }
    assert!(!is_unchanged(&restarted, &prefix("app/prod/eu/"), from));
}

#[test]
fn a_change_that_is_compacted_during_the_scan_is_not_skipped() {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
    for number in 0..3_000 {
        put(&mut store, &format!("k/{number:04}"));
    }
    let from = put(&mut store, "other");
    compact_all(&mut store);
    let mut check = GapCheck::new(&prefix("k/"), from).unwrap();
    assert_eq!(
        (check.step(&store), check.step(&store)),
        (GapCheckResult::Unfinished, GapCheckResult::Unfinished)
    );
    put(&mut store, "k/0000");
    compact_all(&mut store);
    assert_eq!(finish(check, &store), GapCheckResult::Unchanged { events: Vec::new(), until: from });
}

#[test]
fn nothing_is_proven_before_level_7_a_revision_bump_or_a_compaction_by_a_client() {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::ACCESS_CONTROL);
    let quiet = prefix("quiet/");
    let at_six = put(&mut store, "other");
    put_and_delete(&mut store, "quiet/a");
    compact_all(&mut store);
    apply(&mut store, Action::RaiseLevel(FeatureLevel::WAITER_EVICTION));
    let at_seven = put(&mut store, "other");
    let later = put(&mut store, "other");
    compact_all(&mut store);
    assert!(!is_unchanged(&store, &quiet, at_six));
    assert!(is_unchanged(&store, &quiet, at_seven));

    apply(&mut store, Action::Etcd(EtcdCommand::Compact(later)));
    assert!(!is_unchanged(&store, &quiet, at_seven));
    assert!(is_unchanged(&store, &quiet, later));

    apply(&mut store, Action::Etcd(EtcdCommand::BumpRevision(Revision(1_000))));
    assert!(!is_unchanged(&store, &quiet, later));
}
