//! Tests that the authors and explanations of changes are the same on every replica, and reading the history backward.

use std::sync::Arc;

use coracle_store::program::NoProgram;
use coracle_store::{
    Action, Cause, Command, ContentType, FeatureLevel, Key, Loader, Operation, Principal, Program, Record,
    Rejection, ResourceType, Revision, Selection, Store, Table, Timestamp, Txn, View,
};
use proptest::prelude::*;

use crate::commands::{entries, key};
use crate::words::kv;

/// Writes `a` and `b` with a key in between that cancels out, and explains all but `a` with the operation's text.
struct Explaining;

impl Program for Explaining {
    fn apply(&self, txn: &mut Txn<'_>, _: &Principal, reason: &[u8]) -> Result<Vec<u8>, Rejection> {
        txn.explain(&kv("b"), 1, "replaced");
        for name in ["a", "temporary", "b"] {
            txn.put(kv(name), reason[..0].into(), ContentType::Text, None);
        }
        txn.delete(&kv("temporary"), Cause::Command);
        for name in ["temporary", "b", "untouched"] {
            txn.explain(&kv(name), 7, std::str::from_utf8(reason).unwrap());
        }
        Ok(Vec::new())
    }

    fn check(&self, _: View<'_>, _: &[u8]) -> Result<(), Rejection> {
        Ok(())
    }

    fn released(&self, _: &mut Txn<'_>, _: &[(Key, Arc<Record>)], _: Cause) {}
}

fn apply(store: &mut Store, principal: Principal, action: Action) {
    let command = Command { principal, idempotency: None, guards: Vec::new(), action };
    store.apply(Timestamp(1_000), &command.encode()).result.unwrap();
}

fn explain(reason: &str) -> Action {
    Action::One(Operation::Program(reason.as_bytes().to_vec().into()))
}

fn reload(store: &Store) -> Store {
    let mut loader = Loader::new(Box::new(NoProgram));
    for row in store.rows() {
        loader.row(row.table, &row.key, &row.value.unwrap()).unwrap();
    }
    loader.finish().unwrap()
}

#[test]
fn an_explanation_stays_with_its_event_and_counts_towards_the_history() {
    let mut store = Store::new(Box::new(Explaining), FeatureLevel::NEWEST);
    apply(&mut store, Principal::anonymous(None), explain(""));
    let without_reason = store.history().bytes;
    apply(&mut store, Principal::anonymous(None), explain("disk full"));
    assert_eq!(store.history().bytes, 2 * without_reason + "disk full".len());
    apply(&mut store, Principal::user("ann"), explain("timeout"));
    for store in [&store, &reload(&store)] {
        let change = store.change(Revision(3)).unwrap();
        assert_eq!((change.events.len(), &change.events[1].key), (2, &kv("b")));
        let explanations =
            [0, 1, 2].map(|position| change.explanation(position).map(|it| (it.cause, &*it.reason)));
        assert_eq!(explanations, [None, Some((7, "timeout")), None]);
        assert_eq!(change.author(), Some(&Principal::user("ann")));
        assert_eq!(store.change(Revision(2)).unwrap().author(), None);
    }
    assert_eq!(reload(&store).history(), store.history());
    apply(&mut store, Principal::cluster(), Action::Compact(Revision(3)));
    assert_eq!(store.history().bytes, 0);
}

/// Released versions load the rows of their levels from a snapshot, and count the same bytes of history.
#[test]
fn released_levels_store_no_annotations() {
    let [annotated, plain] =
        [(Principal::user("ann"), "timeout"), (Principal::anonymous(None), "")].map(|(who, reason)| {
            let mut store = Store::new(Box::new(Explaining), FeatureLevel::ACCESS_CONTROL);
            apply(&mut store, who, explain(reason));
            assert_eq!(store.change(Revision(1)).unwrap().annotations, None);
            let chunks: Vec<_> = store.rows().into_iter().filter(|row| row.table == Table::Changes).collect();
            (chunks, store.history())
        });
    assert_eq!(annotated, plain);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn authors_survive_a_reload_and_need_no_allocation_of_their_own(entries in entries(80)) {
        let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
        let mut now = 0;
        let mut shared = None;
        for mut entry in entries {
            let is_authenticated = &*entry.command.principal.0 == "ann";
            if is_authenticated {
                entry.command.principal = Principal::user("ann");
            }
            now += entry.pass;
            let before = store.revision();
            store.apply(Timestamp(now), &entry.command.encode());
            let Some(change) = store.change(before.next()) else { continue };
            prop_assert_eq!(change.author(), is_authenticated.then_some(&entry.command.principal));
            prop_assert_eq!(change.annotations.is_some(), is_authenticated);
            if let Some(annotations) = &change.annotations {
                prop_assert!(Arc::ptr_eq(annotations, shared.get_or_insert_with(|| annotations.clone())));
            }
        }
        let loaded = reload(&store);
        let changes = |store: &Store| store.changes_after(store.compact_revision()).unwrap().cloned().collect::<Vec<_>>();
        prop_assert_eq!(changes(&loaded), changes(&store));
        prop_assert_eq!((loaded.hash(), loaded.history(), loaded.rows()), (store.hash(), store.history(), store.rows()));
    }

    #[test]
    fn reading_backward_finds_what_a_scan_finds(entries in entries(200), one in key(), prefix in key(), skipped in 0..20_u64) {
        let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
        for entry in entries {
            store.apply(Timestamp(1_000), &entry.command.encode());
        }
        let start = Revision(store.revision().0.saturating_sub(skipped));
        let one = Selection::Key(one);
        let prefix = Selection::Prefix(prefix.as_bytes().to_vec());
        let sessions = Selection::Prefix(vec![ResourceType::SESSION.0]);
        for selections in [vec![one.clone()], vec![one, prefix, sessions], vec![Selection::All]] {
            let mut found = Vec::new();
            let mut next = Some(start);
            while let Some(newest) = next {
                let slice = store.changes_up_to(newest, &selections);
                found.extend(slice.changes.iter().map(|change| change.revision));
                next = slice.older;
            }
            found.reverse();
            let all = store.changes_after(store.compact_revision()).unwrap();
            let selected = all.filter(|change| change.events.iter().any(|event| selections.iter().any(|it| it.matches(event))));
            let expected: Vec<_> = selected.map(|change| change.revision).filter(|revision| *revision <= start).collect();
            prop_assert_eq!(found, expected);
        }
    }
}
