//! Tests a role's limit on the bytes written per second, in log time.

use coracle_store::auth::{AuthChange, Denial, PasswordHash, Role, RoleLimits, Rule, User};
use coracle_store::command::{Delete, Precondition, Put};
use coracle_store::program::NoProgram;
use coracle_store::{
    Action, Attach, Command, ContentType, FeatureLevel, IdempotencyKey, Loader, Millis, Operation, Principal,
    Rejection, Reply, Store, Timestamp,
};

use crate::words::kv;

/// What the history counts for an event on a key with a name of one byte, in addition to the value.
const OVERHEAD: usize = 130;

fn send(store: &mut Store, at: u64, user: &str, key: Option<&str>, action: Action) -> Reply {
    let idempotency = key.map(|key| IdempotencyKey { key: key.into(), fingerprint: 1 });
    let command = Command { principal: Principal::user(user), idempotency, guards: Vec::new(), action };
    store.apply(Timestamp(at), &command.encode())
}

fn apply(store: &mut Store, at: u64, user: &str, action: Action) -> Result<(), Rejection> {
    send(store, at, user, None, action).result.map(drop)
}

fn role(name: &str, write_rate: Option<u64>) -> AuthChange {
    let role =
        Role { rules: vec![Rule::admin()], limits: RoleLimits { write_rate, ..RoleLimits::default() } };
    AuthChange::Role { name: name.into(), role, precondition: Precondition::None }
}

/// `ann` and `bob` share 1000 bytes per second. `cat` has 100,000, and `dan` has all roles.
fn cluster(level: FeatureLevel) -> Store {
    let password =
        Some(PasswordHash { memory_kib: 1, iterations: 1, salt: [0; 16].into(), hash: [0; 32].into() });
    let user = |name: &str, roles: &[&str]| {
        let roles = roles.iter().map(|role| (*role).into()).collect();
        AuthChange::User {
            name: name.into(),
            user: User { roles, password },
            precondition: Precondition::None,
        }
    };
    let changes = vec![
        role("free", None),
        role("slow", Some(1000)),
        role("fast", Some(100_000)),
        user("root", &["free"]),
        user("ann", &["slow"]),
        user("bob", &["slow"]),
        user("cat", &["fast"]),
        user("dan", &["free", "slow", "fast"]),
        AuthChange::SetEnabled { is_enabled: true },
    ];
    let mut store = Store::new(Box::new(NoProgram), level);
    apply(&mut store, 0, "root", Action::Auth(changes)).unwrap();
    store
}

/// A put that adds `bytes` to the history, unless it replaces a longer value.
fn put(name: &str, bytes: usize) -> Action {
    Action::One(Operation::Put(Put {
        key: kv(name),
        value: vec![0; bytes - OVERHEAD].into(),
        content_type: ContentType::Binary,
        attach: Attach::None,
        precondition: Precondition::None,
        return_previous: false,
        deadline: None,
        keeps_value: None,
    }))
}

fn delete(name: &str) -> Action {
    Action::One(Operation::Delete(Delete {
        key: kv(name),
        precondition: Precondition::None,
        return_previous: false,
    }))
}

fn exceeded(role: &str, rate: u64, wait: u64) -> Result<(), Rejection> {
    Err(Denial::WriteRateExceeded { role: role.into(), rate, wait: Millis(wait) }.into())
}

fn restarted(store: &Store) -> Store {
    let mut loader = Loader::new(Box::new(NoProgram));
    store.rows().iter().for_each(|row| loader.row(row.table, &row.key, row.value.as_ref().unwrap()).unwrap());
    loader.finish().unwrap()
}

#[test]
fn principals_share_the_rate_and_a_burst_of_one_second() {
    let mut store = cluster(FeatureLevel::NEWEST);
    let before = store.history().bytes;
    for at in (60_000..70_000).step_by(10) {
        let _ = apply(&mut store, at, if at % 30 == 0 { "ann" } else { "bob" }, put("k", 250));
    }
    assert_eq!(store.revision().0, 1 + 44, "ten seconds and the burst");
    assert!(store.history().bytes - before >= 11_000);
    assert_eq!(apply(&mut store, 70_000, "cat", put("k", 250)), Ok(()));
}

#[test]
fn large_write_is_accepted_and_delays_the_next_by_the_reported_time() {
    let mut store = cluster(FeatureLevel::NEWEST);
    assert_eq!(apply(&mut store, 0, "ann", put("a", 50_000)), Ok(()));
    let revision = store.revision();
    let hash = store.hash();
    assert_eq!(apply(&mut store, 1, "ann", put("b", 50_000)), exceeded("slow", 1000, 49_000));
    assert_eq!(apply(&mut store, 49_000, "ann", put("b", 50_000)), exceeded("slow", 1000, 1));
    assert_eq!((store.revision(), store.hash()), (revision, hash));
    assert_eq!(apply(&mut store, 49_001, "ann", put("b", 50_000)), Ok(()));
}

#[test]
fn each_role_of_a_principal_is_charged_and_enforced() {
    let mut store = cluster(FeatureLevel::NEWEST);
    assert_eq!(apply(&mut store, 0, "dan", put("a", 200_000)), Ok(()));
    assert_eq!(apply(&mut store, 0, "cat", put("b", 200)), exceeded("fast", 100_000, 1001));
    assert_eq!(apply(&mut store, 0, "dan", put("b", 200_000)), exceeded("slow", 1000, 199_001));
    assert_eq!(apply(&mut store, 1001, "cat", put("b", 200)), Ok(()), "a rejected write is not charged");
}

#[test]
fn deletes_are_never_rejected_and_add_a_bounded_debt() {
    let mut store = cluster(FeatureLevel::NEWEST);
    for name in ["a", "b"] {
        apply(&mut store, 0, "root", put(name, 500_000)).unwrap();
        assert_eq!(apply(&mut store, 0, "ann", delete(name)), Ok(()));
    }
    assert_eq!(apply(&mut store, 0, "ann", put("a", 200)), exceeded("slow", 1000, 9001));
    apply(&mut store, 10_000, "ann", put("a", 50_000)).unwrap();
    assert_eq!(apply(&mut store, 10_000, "ann", delete("a")), Ok(()));
    assert_eq!(apply(&mut store, 10_000, "ann", put("a", 200)), exceeded("slow", 1000, 49_001));
    assert_eq!(apply(&mut store, 10_000, "ann", Action::Cleanup(Box::new(put("a", 200)))), Ok(()));
}

#[test]
fn rejection_is_not_stored_and_a_replay_is_not_rejected() {
    let mut store = cluster(FeatureLevel::NEWEST);
    assert!(send(&mut store, 0, "ann", Some("1"), put("a", 3000)).result.is_ok());
    let replay = send(&mut store, 0, "ann", Some("1"), put("a", 3000));
    assert!(replay.replayed);
    assert!(replay.result.is_ok());
    let rejected = send(&mut store, 0, "ann", Some("2"), put("b", 200));
    assert_eq!(rejected.result.map(drop), exceeded("slow", 1000, 2001));
    let retried = send(&mut store, 2001, "ann", Some("2"), put("b", 200));
    assert!(!retried.replayed);
    assert!(retried.result.is_ok());
}

#[test]
fn restarted_replica_decides_like_the_others() {
    let mut running = cluster(FeatureLevel::NEWEST);
    let mut restarting = cluster(FeatureLevel::NEWEST);
    let mut rejected = 0;
    for step in 0..200_usize {
        let at = step as u64 * 137;
        let user = ["ann", "cat", "dan"][step % 3];
        let action = || put("k", 200 + step * 31 % 900);
        let result = apply(&mut running, at, user, action());
        assert_eq!(apply(&mut restarting, at, user, action()), result);
        assert_eq!(running.rows(), restarting.rows());
        rejected += usize::from(result.is_err());
        restarting = restarted(&restarting);
    }
    assert!((20..180).contains(&rejected), "{rejected}");
}

#[test]
fn new_rate_starts_without_debt() {
    let mut store = cluster(FeatureLevel::NEWEST);
    apply(&mut store, 0, "ann", put("a", 500_000)).unwrap();
    apply(&mut store, 0, "root", Action::Auth(vec![role("slow", Some(2000))])).unwrap();
    assert_eq!(apply(&mut store, 0, "ann", put("b", 4000)), Ok(()));
    assert_eq!(apply(&mut store, 0, "ann", put("b", 4000)), exceeded("slow", 2000, 1001));
    apply(&mut store, 0, "ann", Action::Auth(vec![AuthChange::SetEnabled { is_enabled: false }])).unwrap();
    assert_eq!(apply(&mut store, 0, "ann", put("b", 4000)), Ok(()));
}

#[test]
fn write_rate_needs_level_8() {
    assert_eq!(role("slow", Some(1)).required_level(), FeatureLevel::HISTORY_ARCHIVE);
    let mut store = cluster(FeatureLevel::WAITER_EVICTION);
    let revision = store.revision();
    apply(&mut store, 0, "root", Action::Auth(vec![role("slow", None)])).unwrap();
    assert_eq!(store.revision(), revision, "the role was stored without its write rate");
}
