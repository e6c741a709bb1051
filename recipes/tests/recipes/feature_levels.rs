//! Replays recorded log entries at each released feature level, and checks that they still produce the same state.
//!
//! `level-N.lz4` holds the entries, each followed by two bytes of the state hash. When a level is released,
//! `LEVEL_ENDS=1` writes its file: the entries of level 5 and newly generated ones, hashed under the current rules. It
//! also writes the [`digests`].
//!
//! The fast tier replays the first and the last released level, which have the old and the new side of every rule. The
//! levels between them are in the slow tier, so that a release does not make the fast tier slower.

#![allow(clippy::disallowed_methods, reason = "tests may look around, what they test may not")]

mod coverage;
mod digests;
mod generator;

use std::path::PathBuf;

use coracle_recipes::{Condition, Operation as RecipeOperation, Recipes, queue};
use coracle_store::auth::{
    AuthChange, NameSet, PasswordHash, Role, RoleLimits, Rule, SessionAccess, User, Verb,
};
use coracle_store::command::{Condition as Guard, Precondition};
use coracle_store::{
    Action, Command, FeatureLevel, Operation, Principal, Rejection, ResourceType, Store, Timestamp,
};

use crate::feature_levels::generator::Generator;

/// The highest level of a release. Its rules must not change, even while it is still the newest level.
const RELEASED: FeatureLevel = FeatureLevel(9);

fn file(level: FeatureLevel) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("tests/levels/level-{}.lz4", level.0))
}

/// One recorded entry, and the location of the hash that follows it.
struct Entry {
    run: u64,
    time: Timestamp,
    command: std::ops::Range<usize>,
}

/// Parses a recording. Each entry has its run, time and length (little endian), the command, and the last two bytes of
/// the state hash.
fn entries(tape: &[u8]) -> Vec<Entry> {
    let (mut found, mut at) = (Vec::new(), 0);
    while at < tape.len() {
        let number = |at: usize| u64::from_le_bytes(tape[at..at + 8].try_into().unwrap());
        let length = u32::from_le_bytes(tape[at + 16..at + 20].try_into().unwrap()) as usize;
        let command = at + 20..at + 20 + length;
        at = command.end + 2;
        found.push(Entry {
            run: number(command.start - 20),
            time: Timestamp(number(command.start - 12)),
            command,
        });
    }
    found
}

/// Returns the entries that were generated for a level. They follow those of an earlier recording.
fn added_entries(tape: &[u8], level: FeatureLevel) -> Vec<Entry> {
    let earlier = match level {
        FeatureLevel::WAITER_EVICTION => FeatureLevel::ACCESS_CONTROL,
        _ => FeatureLevel::ETCD_API,
    };
    entries(tape).split_off(entries(&read(earlier)).len())
}

fn read(level: FeatureLevel) -> Vec<u8> {
    let packed = std::fs::read(file(level)).expect("a file for each level that has ended");
    lz4_flex::decompress_size_prepended(&packed).expect("a whole file")
}

/// Applies a whole recording, and passes the state hash after each entry to `check`.
fn replay(tape: &[u8], level: FeatureLevel, mut check: impl FnMut(usize, &Store, &Entry, [u8; 2])) {
    let mut current: Option<(u64, Store)> = None;
    for (number, entry) in entries(tape).iter().enumerate() {
        if current.as_ref().is_none_or(|(run, _)| *run != entry.run) {
            current = Some((entry.run, Store::new(Box::new(Recipes), level)));
        }
        let (_, store) = current.as_mut().unwrap();
        store.apply(entry.time, &tape[entry.command.clone()]);
        let hash = store.hash().to_le_bytes();
        check(number, store, entry, [hash[0], hash[1]]);
    }
}

#[test]
fn recorded_entries_of_released_levels_produce_the_same_state() {
    check_recordings([1, RELEASED.0.max(FeatureLevel::NEWEST.0 - 1)]);
}

#[test]
#[ignore = "slow tier: its time grows with each release"]
fn recorded_entries_of_the_levels_in_between_produce_the_same_state() {
    check_recordings(2..RELEASED.0);
}

fn check_recordings(levels: impl IntoIterator<Item = u8>) {
    for level in levels.into_iter().map(FeatureLevel) {
        let tape = read(level);
        let mut count = 0;
        replay(&tape, level, |number, _, entry, hash| {
            let command = Command::decode(&tape[entry.command.clone()]);
            let expected = &tape[entry.command.end..entry.command.end + 2];
            assert_eq!(hash, expected, "level {} run {} entry {number}: {command:?}", level.0, entry.run);
            count += 1;
        });
        assert!(count > 10_000, "{count} entries of level {}", level.0);
        digests::check(level);
    }
}

/// For every recorded operation, a user with all verbs gets the same reply as with authentication disabled, a user with
/// none is denied, and the bytes counted for a role survive a restart.
#[test]
fn every_recorded_operation_is_authorized() {
    let command = |principal, action| Command { principal, idempotency: None, guards: Vec::new(), action };
    let (ann, bob) = (Principal::user("ann"), Principal::user("bob"));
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
        let last = if is_closed { AuthChange::SetEnabled(true) } else { user("other", &[]) };
        let changes = roles.into_iter().chain(users).chain([last]).collect();
        let mut store = Store::new(Box::new(Recipes), FeatureLevel::NEWEST);
        store
            .apply(Timestamp(0), &command(Principal::cluster(), Action::Auth(changes)).encode())
            .result
            .unwrap();
        store
    };
    let (tape, mut denied) = (read(FeatureLevel::ETCD_API), 0);
    for run in entries(&tape).chunk_by(|a, b| a.run == b.run) {
        let (mut open, mut closed) = (store(false), store(true));
        for entry in run {
            let Ok(mut submitted) = Command::decode(&tape[entry.command.clone()]) else { continue };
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
            let (expected, actual) =
                (open.apply(entry.time, &submitted.encode()), closed.apply(entry.time, &submitted.encode()));
            // That key has another size.
            if matches!(expected.result, Err(Rejection::QuotaExceeded { .. }))
                || matches!(actual.result, Err(Rejection::QuotaExceeded { .. }))
            {
                break;
            }
            // What no recipe can read is refused by the judge, wherever it stands.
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
    let tape = read(FeatureLevel::FIRST);
    let all = entries(&tape);
    for run in all.chunk_by(|a, b| a.run == b.run) {
        let mut store = Store::new(Box::new(Recipes), FeatureLevel::FIRST);
        for (number, entry) in run.iter().enumerate() {
            if number == run.len() / 2 {
                store.apply(entry.time, &raise.encode());
                assert_eq!(store.level(), FeatureLevel::NEWEST);
            }
            store.apply(entry.time, &tape[entry.command.clone()]);
        }
        let mut loader = coracle_store::Loader::new(Box::new(Recipes));
        for row in store.rows() {
            loader.row(row.table, &row.key, &row.value.expect("a row")).expect("rows of a store");
        }
        assert_eq!(loader.finish().expect("a whole store").hash(), store.hash());
    }
}

/// Appends runs from the [`Generator`], with room for their hashes.
fn append_generated(tape: &mut Vec<u8>) {
    /// Only every third recorded run is reissued, to keep the file small.
    const STRIDE: usize = 3;
    let first_run = entries(tape).iter().map(|entry| entry.run).max().unwrap() + 1;
    let recorded = read(FeatureLevel::ETCD_API);
    let all = entries(&recorded);
    let decode = |entry: &Entry| Some((entry.time, Command::decode(&recorded[entry.command.clone()]).ok()?));
    let reissued = (first_run..)
        .zip(all.chunk_by(|a, b| a.run == b.run).step_by(STRIDE))
        .map(|(seed, original)| Generator::run(seed, original.iter().filter_map(decode).collect()));
    for (run, generated) in (first_run..).zip(reissued.chain([Generator::exhaust_reserve()])) {
        for (time, command) in generated {
            tape.extend(run.to_le_bytes());
            tape.extend(time.0.to_le_bytes());
            tape.extend(u32::try_from(command.len()).unwrap().to_le_bytes());
            tape.extend(command);
            tape.extend([0; 2]);
        }
    }
}

/// A recording pins only the rules that its entries reach.
#[test]
#[ignore = "slow tier: checks the recording, which changes only with a release"]
fn level_6_has_accepted_and_rejected_entries_of_each_new_command() {
    let tape = read(FeatureLevel::ACCESS_CONTROL);
    let mut counts = std::collections::BTreeMap::<_, [u32; 2]>::new();
    let generated = added_entries(&tape, FeatureLevel::ACCESS_CONTROL);
    for run in generated.chunk_by(|a, b| a.run == b.run) {
        let mut store = Store::new(Box::new(Recipes), FeatureLevel::ACCESS_CONTROL);
        for entry in run {
            let bytes = &tape[entry.command.clone()];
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
    assert!(counts.len() == 7 && counts.values().flatten().all(|count| *count >= 100), "{counts:?}");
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
    let tape = read(FeatureLevel::WAITER_EVICTION);
    let mut counts = std::collections::BTreeMap::<_, [u32; 2]>::new();
    for run in added_entries(&tape, FeatureLevel::WAITER_EVICTION).chunk_by(|a, b| a.run == b.run) {
        let mut store = Store::new(Box::new(Recipes), FeatureLevel::WAITER_EVICTION);
        for entry in run {
            let (bytes, before) = (&tape[entry.command.clone()], store.revision());
            let has_effect = store.apply(entry.time, bytes).result.is_ok() && store.revision() > before;
            if let Some(kind) = kind_at_level_7(&Command::decode(bytes).unwrap()) {
                counts.entry(kind).or_default()[usize::from(has_effect)] += 1;
            }
        }
    }
    println!("without and with effect: {counts:?}");
    assert!(counts.len() == 6 && counts.values().flatten().all(|count| *count >= 20), "{counts:?}");
}

#[test]
fn newest_level_can_be_recorded() {
    if std::env::var_os("LEVEL_ENDS").is_none() || file(FeatureLevel::NEWEST).exists() {
        return;
    }
    let mut tape = read(FeatureLevel::ETCD_API);
    append_generated(&mut tape);
    let mut hashes = Vec::new();
    replay(&tape, FeatureLevel::NEWEST, |_, _, entry, hash| hashes.push((entry.command.end, hash)));
    for (at, hash) in hashes {
        tape[at..at + 2].copy_from_slice(&hash);
    }
    std::fs::write(file(FeatureLevel::NEWEST), lz4_flex::compress_prepend_size(&tape)).unwrap();
    let lines = digests::lines(FeatureLevel::NEWEST);
    std::fs::write(digests::file(FeatureLevel::NEWEST), lines.join("\n") + "\n").unwrap();
}
