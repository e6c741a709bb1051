//! Tests key versions: their batches and limits here, and random commands against a model in [`model`].

mod model;

use coracle_store::auth::{AuthChange, Denial, NameSet, PasswordHash, Role, RoleLimits, Rule, User, Verb};
use coracle_store::command::{Delete, DeleteRange, Precondition, Put};
use coracle_store::program::NoProgram;
use coracle_store::versions::{Scope, VersionCommand, VersionError, VersionOutcome};
use coracle_store::{
    Action, Attach, Command, ContentType, Epoch, FeatureLevel, Key, Millis, Operation, Outcome, Principal,
    Rejection, ResourceType, Revision, Store, Timestamp, limits,
};

use crate::words::kv;

const KEEP_DELETED: Millis = Millis(5_000);

fn apply_as(store: &mut Store, principal: Principal, action: Action) -> Result<Outcome, Rejection> {
    let command = Command { principal, idempotency: None, guards: Vec::new(), action };
    let reply = store.apply(store.now(), &command.encode());
    // The check reads every key, which is too slow for the tests with thousands of them.
    if store.live_bytes() < 64 * 1024 {
        store.check_invariants().unwrap();
    }
    reply.result
}

fn apply(store: &mut Store, action: Action) -> Result<Outcome, Rejection> {
    apply_as(store, Principal::cluster(), action)
}

fn put(key: &Key, value: &[u8]) -> Operation {
    Operation::Put(Put {
        key: key.clone(),
        value: value.into(),
        content_type: ContentType::Text,
        attach: Attach::None,
        precondition: Precondition::None,
        return_previous: false,
        deadline: None,
        keeps_value: None,
    })
}

fn delete(key: &Key) -> Operation {
    Operation::Delete(Delete { key: key.clone(), precondition: Precondition::None, return_previous: false })
}

fn versions(command: VersionCommand) -> Action {
    Action::Versions(Box::new(command))
}

fn set_policy(prefix: &str, keep: u64) -> Action {
    versions(VersionCommand::SetPolicy { prefix: kv(prefix), keep, keep_deleted: KEEP_DELETED })
}

fn rollback(scope: Scope, revision: Revision) -> Action {
    versions(VersionCommand::Rollback { scope, revision, if_unchanged_since: None })
}

/// Returns a store in which `keys` keys under `c/` have been written `times` times.
fn filled(keys: usize, times: u8) -> Store {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
    apply(&mut store, set_policy("c/", 10)).unwrap();
    for (value, key) in (0..times).flat_map(|value| (0..keys).map(move |key| (value, key))) {
        apply(&mut store, Action::One(put(&kv(&format!("c/{key}")), &[value]))).unwrap();
    }
    store
}

fn rows(store: &Store) -> usize {
    store.view().scan(ResourceType::VERSIONS, &[]).count()
}

/// Does what the leader does until `time`, and returns the number of entries.
fn advance(store: &mut Store, time: Timestamp) -> usize {
    let mut entries = 0;
    while store.due().is_some_and(|due| due <= time) {
        let principal = Principal::cluster();
        let before = rows(store);
        let command = Command { principal, idempotency: None, guards: Vec::new(), action: Action::Advance };
        let revision = store.revision();
        assert!(store.apply(time, &command.encode()).revision > revision, "the leader would spin");
        assert!(before - rows(store) <= limits::DELETE_BATCH + 3);
        entries += 1;
    }
    entries
}

#[test]
fn large_removals_are_spread_over_entries() {
    let mut store = filled(1_500, 4);
    assert_eq!(rows(&store), 1 + 1_500 * 7);
    apply(&mut store, set_policy("c/", 3)).unwrap();
    assert!(advance(&mut store, Timestamp(0)) > 0);
    assert_eq!(rows(&store), 1 + 1_500 * 5);

    let mut from = None;
    let mut counts = Vec::new();
    while counts.is_empty() || from.is_some() {
        let purge = versions(VersionCommand::Purge { scope: Scope::Prefix(kv("c/")), from });
        let Ok(Outcome::Versions(outcome)) = apply(&mut store, purge) else { panic!("rejected") };
        let VersionOutcome::Purged(count, next) = *outcome else { panic!("{outcome:?}") };
        counts.push(count);
        from = next;
    }
    assert!(counts.len() > 1, "{counts:?}");
    assert_eq!(counts.iter().sum::<u64>(), 3_000, "{counts:?}");

    apply(&mut store, Action::One(Operation::DeleteRange(DeleteRange { start: kv(""), end: None }))).unwrap();
    assert!(advance(&mut store, Timestamp(KEEP_DELETED.0)) > 1);
    assert_eq!(rows(&store), 1);
}

#[test]
fn a_prefix_cannot_be_versioned_again_until_its_old_versions_are_removed() {
    let mut store = filled(1_500, 2);
    apply(&mut store, versions(VersionCommand::DeletePolicy(kv("c/")))).unwrap();
    assert_eq!(store.versions().policies().count(), 0);
    assert_eq!(apply(&mut store, set_policy("c", 5)), Err(VersionError::BeingDeleted(kv("c/")).into()));
    apply(&mut store, Action::One(put(&kv("c/0"), b"new"))).unwrap();
    advance(&mut store, Timestamp(0));
    assert_eq!(rows(&store), 0);
    apply(&mut store, set_policy("c", 5)).unwrap();
}

#[test]
#[ignore = "slow tier: needs a large state"]
fn limits_reject_the_whole_command() {
    let limit_of = |result| match result {
        Err(Rejection::OutOfBounds { what, .. }) => what.into_string(),
        other => panic!("{other:?}"),
    };
    let mut store = filled(limits::ROLLBACK_KEYS + 1, 1);
    assert_eq!(limit_of(apply(&mut store, rollback(Scope::Prefix(kv("c/")), Revision(1)))), "rollback_keys");

    let mut store = filled(0, 0);
    let mut before = Revision(0);
    for value in [vec![0; limits::VALUE_BYTES], Vec::new()] {
        before = store.revision();
        for key in 0..=limits::ROLLBACK_BYTES / limits::VALUE_BYTES {
            apply(&mut store, Action::One(put(&kv(&format!("c/{key}")), &value))).unwrap();
        }
    }
    assert_eq!(limit_of(apply(&mut store, rollback(Scope::Prefix(kv("c/")), before))), "rollback_bytes");

    let comment = "x".repeat(limits::COMMENT_BYTES + 1).into();
    assert_eq!(limit_of(apply(&mut store, Action::WithComment(comment, Box::new(Action::Noop)))), "comment");
    for prefix in 1..limits::VERSIONED_PREFIXES {
        apply(&mut store, set_policy(&format!("{prefix}/"), 1)).unwrap();
    }
    assert_eq!(limit_of(apply(&mut store, set_policy("more/", 1))), "versioned_prefixes");
}

#[test]
fn keys_outside_a_versioned_prefix_store_nothing_more() {
    let mut store = filled(3, 2);
    let before = rows(&store);
    let revision = store.revision();
    for name in ["c", "b/a", "c0", "d/a"] {
        apply(&mut store, Action::One(put(&kv(name), b"1"))).unwrap();
        apply(&mut store, Action::One(delete(&kv(name)))).unwrap();
    }
    assert_eq!(rows(&store), before);
    assert!(store.changes_after(revision).unwrap().all(|change| change.events.len() == 1));
}

#[test]
fn versions_count_towards_the_byte_limit_of_a_role() {
    let mut store = filled(0, 0);
    let rules = vec![Rule::from(Verb::Write.on(NameSet::Prefix(kv("c/"))))];
    let limited = Role { rules, limits: RoleLimits { bytes: Some(5_000), ..RoleLimits::default() } };
    let password =
        Some(PasswordHash { memory_kib: 1, iterations: 1, salt: [0; 16].into(), hash: [0; 32].into() });
    let mut changes = Vec::new();
    for (name, role) in [("ann", limited), ("root", Role { rules: vec![Rule::admin()], ..Role::default() })] {
        changes.push(AuthChange::Role { name: name.into(), role, precondition: Precondition::None });
        changes.push(AuthChange::User {
            name: name.into(),
            user: User { roles: vec![name.into()], password },
            precondition: Precondition::None,
        });
    }
    changes.push(AuthChange::SetEnabled { is_enabled: true });
    apply(&mut store, Action::Auth(changes)).unwrap();
    let mut write =
        |value| apply_as(&mut store, Principal::user("ann"), Action::One(put(&kv("c/a"), &[value; 1_000])));
    let results = [1, 2, 3, 4].map(|value| write(value).err());
    assert_eq!(results, [None, None, None, Some(Denial::LimitExceeded("bytes".into(), 5_000).into())]);
}

#[test]
fn a_restore_keeps_versions_and_rejects_the_revisions_that_it_lost() {
    let mut store = filled(1, 2);
    let kept = store.revision();
    store.prepare_restore(Epoch(1), Vec::new(), Vec::new());
    store.begin_epoch(Epoch(1));
    let key = || Scope::Key(kv("c/0"));
    assert_eq!(apply(&mut store, rollback(key(), kept.next())), Err(Rejection::EpochChanged(Epoch(1))));
    let guarded =
        VersionCommand::Rollback { scope: key(), revision: kept, if_unchanged_since: Some(kept.next()) };
    assert_eq!(apply(&mut store, versions(guarded)), Err(Rejection::EpochChanged(Epoch(1))));
    apply(&mut store, rollback(key(), Revision(kept.0 - 1))).unwrap();
    assert_eq!(*store.get(&kv("c/0")).unwrap().value, [0]);
}

#[test]
fn policies_and_comments_need_feature_level_8() {
    let mut store = Store::new(Box::new(NoProgram), FeatureLevel::WAITER_EVICTION);
    let commented = Action::WithComment("why".into(), Box::new(Action::One(put(&kv("a"), b"1"))));
    assert_eq!(apply(&mut store, commented), Err(Rejection::Malformed));
    assert_eq!(apply(&mut store, set_policy("c/", 1)), Err(Rejection::Malformed));
}
