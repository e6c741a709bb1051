//! Replays recorded log entries at each released feature level, and checks that they still produce the same state.
//!
//! When a level is released, `CORACLE_REWRITE=1` writes its [`recording`] and its [`digests`], with newly generated entries. It
//! never replaces a recording.
//!
//! The fast tier replays the first and the last released level, which have the old and the new side of every rule. The
//! levels between them are in the slow tier, so that a release does not make the fast tier slower.

#![allow(clippy::disallowed_methods, reason = "tests may look around, what they test may not")]

mod coverage;
mod digests;
mod generator;
mod recording;

use coracle_recipes::{Condition, Operation as RecipeOperation, Recipes, queue};
use coracle_store::auth::{
    AuthChange, NameSet, PasswordHash, Role, RoleLimits, Rule, SessionAccess, User, Verb,
};
use coracle_store::command::{Condition as Guard, Precondition};
use coracle_store::{
    Action, Command, FeatureLevel, Operation, Principal, Rejection, ResourceType, Store, Timestamp,
};
use coracle_test_support::variables;

use crate::feature_levels::generator::Generator;
use crate::feature_levels::recording::{Entry, added_entries, entries, file, runs};

/// The highest level of a release. Its rules must not change, even while it is still the newest level.
const RELEASED: FeatureLevel = FeatureLevel(12);

/// Applies a whole recording, and returns two bytes of the state hash after each entry.
fn replay(entries: &[Entry], level: FeatureLevel) -> Vec<[u8; 2]> {
    let mut hashes = Vec::new();
    for run in runs(entries) {
        let mut store = Store::new(Box::new(Recipes), level);
        for entry in run {
            store.apply(entry.time, &entry.command);
            let hash = store.hash().to_le_bytes();
            hashes.push([hash[0], hash[1]]);
        }
    }
    hashes
}

fn record(level: FeatureLevel) {
    assert_eq!(level, FeatureLevel::NEWEST, "only the release itself can record its level");
    std::fs::write(file(level, "runs.lzma"), recording::encode(&generate())).unwrap();
    std::fs::write(file(level, "digests"), digests::lines(level).join("\n") + "\n").unwrap();
    std::fs::write(file(level, "hashes"), replay(&entries(level), level).as_flattened()).unwrap();
}

#[test]
fn recorded_entries_of_released_levels_produce_the_same_state() {
    if variables::should_rewrite() && !file(RELEASED, "hashes").exists() {
        record(RELEASED);
    }
    check_recordings([1, RELEASED.0.max(FeatureLevel::NEWEST.0 - 1)]);
}

#[test]
#[ignore = "slow tier: its time grows with each release"]
fn recorded_entries_of_the_levels_in_between_produce_the_same_state() {
    check_recordings(2..RELEASED.0);
}

fn check_recordings(levels: impl IntoIterator<Item = u8>) {
    for level in levels.into_iter().map(FeatureLevel) {
        let entries = entries(level);
        let recorded = std::fs::read(file(level, "hashes")).unwrap();
        assert!(entries.len() > 10_000, "level {}", level.0);
        assert_eq!(recorded.len(), 2 * entries.len(), "level {}", level.0);
        let hashes = replay(&entries, level);
        if let Some(number) = hashes.iter().zip(recorded.chunks(2)).position(|(own, theirs)| own != theirs) {
            let Entry { run, command, .. } = &entries[number];
            panic!(
                "the hash differs at level {} run {run} entry {number}: {:?}",
                level.0,
                Command::decode(command)
            );
        }
        digests::check(level);
    }
}

/// For every recorded operation, a user with all verbs gets the same reply as with authentication disabled, a user with
/// none is denied, and the bytes counted for a role survive a restart.
#[test]
fn every_recorded_operation_is_authorized() {
    let command = |principal, action| Command { principal, idempotency: None, guards: Vec::new(), action };
    let ann = Principal::user("ann");
    let bob = Principal::user("bob");
    let verbs = Verb::ALL.into_iter().filter(|verb| *verb != Verb::Admin).collect();
    let limits = RoleLimits { bytes: Some(u64::MAX / 2), ..RoleLimits::default() };
    let role = |name: &str, rule| AuthChange::Role {
        name: name.into(),
        role: Role { rules: vec![rule], limits },
        precondition: Precondition::None,
    };
    let user = |name: &str, roles: &[&str]| {
        let roles = roles.iter().map(|role| (*role).into()).collect();
        AuthChange::User {
            name: name.into(),
            user: User {
                roles,
                password: Some(PasswordHash {
                    memory_kib: 1,
                    iterations: 1,
                    salt: [0; 16].into(),
                    hash: [0; 32].into(),
                }),
            },
            precondition: Precondition::None,
        }
    };
    let store = |is_closed| {
        let roles = [
            role("all", Rule { verbs, names: NameSet::all(ResourceType::ANY) }),
            role("admin", Rule::admin()),
        ];
        let users = [user("ann", &["all"]), user("bob", &[]), user("root", &["admin"])];
        // As many keys in both.
        let last = if is_closed { AuthChange::SetEnabled { is_enabled: true } } else { user("other", &[]) };
        let changes = roles.into_iter().chain(users).chain([last]).collect();
        let mut store = Store::new(Box::new(Recipes), FeatureLevel::NEWEST);
        store
            .apply(Timestamp(0), &command(Principal::cluster(), Action::Auth(changes)).encode())
            .result
            .unwrap();
        store
    };
    let mut denied = 0;
    for run in runs(&entries(FeatureLevel::FIRST)) {
        let mut open = store(false);
        let mut closed = store(true);
        for entry in run {
            let Ok(mut submitted) = Command::decode(&entry.command) else { continue };
            if matches!(submitted.action, Action::One(Operation::Program(_))) {
                let of_bob = command(bob.clone(), submitted.action.clone()).encode();
                let result = closed.apply(entry.time, &of_bob).result;
                assert!(
                    matches!(result, Err(Rejection::Denied(_) | Rejection::Malformed)),
                    "{submitted:?}: {result:?}"
                );
                denied += 1;
            }
            let is_duty = matches!(
                submitted.action,
                Action::Expire(_) | Action::MarkSuspect(..) | Action::Advance | Action::RaiseLevel(_)
            );
            submitted.principal = if is_duty { Principal::cluster() } else { ann.clone() };
            let expected = open.apply(entry.time, &submitted.encode());
            let actual = closed.apply(entry.time, &submitted.encode());
            // That key has another size.
            if matches!(expected.result, Err(Rejection::QuotaExceeded { .. }))
                || matches!(actual.result, Err(Rejection::QuotaExceeded { .. }))
            {
                break;
            }
            // What no recipe can read is rejected by the authorizer, in any branch of a transaction.
            if actual.result == Err(Rejection::Malformed) && open.revision() != closed.revision() {
                break;
            }
            assert!(
                actual == expected || actual.result == Err(Rejection::Malformed),
                "{submitted:?}: {actual:?}"
            );
        }
        let rights = closed.policy().rights(&ann, closed.now()).unwrap();
        for session in closed.sessions() {
            assert_eq!(
                closed.authorizer(&ann, rights).check_session_id(session.id, SessionAccess::Renew),
                Ok(())
            );
        }
        assert_eq!(
            crate::driver::restarted(&closed).policy().used_bytes("all"),
            closed.policy().used_bytes("all")
        );
    }
    assert!(denied > 5_000, "{denied}");
}

/// A store whose feature level is raised in the middle of a run continues with its existing state.
#[test]
#[ignore = "slow tier: replays a whole recording"]
fn raising_the_level_works_on_existing_state() {
    let raise = Command {
        principal: Principal("cluster".into()),
        idempotency: None,
        guards: Vec::new(),
        action: Action::RaiseLevel(FeatureLevel::NEWEST),
    };
    for run in runs(&entries(FeatureLevel::FIRST)) {
        let mut store = Store::new(Box::new(Recipes), FeatureLevel::FIRST);
        for (number, entry) in run.iter().enumerate() {
            if number == run.len() / 2 {
                store.apply(entry.time, &raise.encode());
                assert_eq!(store.level(), FeatureLevel::NEWEST);
            }
            store.apply(entry.time, &entry.command);
        }
        let mut loader = coracle_store::Loader::new(Box::new(Recipes));
        for row in store.rows() {
            loader.row(row.table, &row.key, &row.value.expect("a row")).expect("rows of a store");
        }
        assert_eq!(loader.finish().expect("a whole store").hash(), store.hash());
    }
}

/// Returns the runs that the [`Generator`] adds to the first level's recording.
fn generate() -> Vec<Entry> {
    /// Only every third recorded run is reissued, to keep the file small.
    const STRIDE: usize = 3;
    let recorded = entries(FeatureLevel::FIRST);
    let first_run = recorded.iter().map(|entry| entry.run).max().unwrap() + 1;
    let decode = |entry: &Entry| Some((entry.time, Command::decode(&entry.command).ok()?));
    let reissued = (first_run..)
        .zip(runs(&recorded).step_by(STRIDE))
        .map(|(seed, original)| Generator::run(seed, original.iter().filter_map(decode).collect()));
    let mut added = Vec::new();
    for (run, generated) in (first_run..).zip(reissued.chain([Generator::exhaust_reserve()])) {
        added.extend(generated.into_iter().map(|(time, command)| Entry { run, time, command }));
    }
    added
}

/// A recording pins only the rules that its entries reach.
#[test]
#[ignore = "slow tier: checks the recording, which changes only with a release"]
fn level_6_has_accepted_and_rejected_entries_of_each_new_command() {
    let mut counts = std::collections::BTreeMap::<_, [u32; 2]>::new();
    for run in runs(&added_entries(FeatureLevel::ACCESS_CONTROL)) {
        let mut store = Store::new(Box::new(Recipes), FeatureLevel::ACCESS_CONTROL);
        for entry in run {
            let bytes = &entry.command;
            let kind = match Command::decode(bytes).map(|command| command.action) {
                Ok(Action::Auth(_)) => "access",
                Ok(Action::Claim(_)) => "claim",
                Ok(Action::Etcd(_)) => "etcd",
                Ok(Action::WithCredential(..)) => "proven",
                Ok(Action::Cleanup(_)) => "take back",
                _ if store.policy().is_auth_enabled() => "other, with authentication",
                _ => "other",
            };
            counts.entry(kind).or_default()[usize::from(store.apply(entry.time, bytes).result.is_ok())] += 1;
        }
    }
    println!("rejected and accepted: {counts:?}");
    assert_eq!(counts.len(), 7, "{counts:?}");
    assert!(counts.values().flatten().all(|count| *count >= 100), "{counts:?}");
}

fn kind_at_level_7(command: &Command) -> Option<&'static str> {
    Some(match &command.action {
        Action::Auth(changes) => match changes.first()? {
            AuthChange::Rotate { .. } => "rotate",
            AuthChange::IssueOwn { .. } => "issue",
            AuthChange::RevokeOwn(_) => "revoke",
            _ => return None,
        },
        Action::One(Operation::Program(bytes)) => match RecipeOperation::decode(bytes).ok()? {
            RecipeOperation::Queue(queue::Operation::RedriveIds { .. }) => "redrive",
            RecipeOperation::Queue(queue::Operation::Receive(it)) if it.owner.is_some() => "owner",
            _ => {
                let Guard::Program(guard) = command.guards.last()? else { return None };
                matches!(Condition::decode(guard), Ok(Condition::LockTokensUpTo(..)))
                    .then_some("max token")?
            }
        },
        _ => return None,
    })
}

#[test]
#[ignore = "slow tier: checks the recording, which changes only with a release"]
fn level_7_has_entries_of_each_new_command_with_and_without_effect() {
    let mut counts = std::collections::BTreeMap::<_, [u32; 2]>::new();
    for run in runs(&added_entries(FeatureLevel::WAITER_EVICTION)) {
        let mut store = Store::new(Box::new(Recipes), FeatureLevel::WAITER_EVICTION);
        for entry in run {
            let bytes = &entry.command;
            let before = store.revision();
            let has_effect = store.apply(entry.time, bytes).result.is_ok() && store.revision() > before;
            if let Some(kind) = kind_at_level_7(&Command::decode(bytes).unwrap()) {
                counts.entry(kind).or_default()[usize::from(has_effect)] += 1;
            }
        }
    }
    println!("without and with effect: {counts:?}");
    assert_eq!(counts.len(), 6, "{counts:?}");
    assert!(counts.values().flatten().all(|count| *count >= 20), "{counts:?}");
}
