//! Tests that the state machine removes revoked waiters by itself, as it must when their node is down.

use coracle_recipes::{ClaimState, Operation, lock, queue};
use coracle_store::auth::{AccessToken, AuthChange, AuthKeyKind, CredentialId, NameSet, Role, Rule, Verb};
use coracle_store::command::Precondition;
use coracle_store::etcd::{EtcdCommand, EtcdOp, EtcdPut, EtcdTxn};
use coracle_store::testing::work_counter;
use coracle_store::{
    Action, Attach, ClaimCommand, ClaimId, ClaimedResource, Command, FeatureLevel, Key, Millis, Principal,
    Requester, ResourceType, SessionId, Timestamp,
};

use crate::driver::{Driver, open};

const TTL: u64 = 5_000;

/// Each of these principals has an access token and a session with its number. Only the token of `OLD` expires.
const HOLDER: u8 = 1;
const OLD: u8 = 2;
const NEXT: u8 = 3;

fn apply(driver: &mut Driver, principal: Principal, action: Action) {
    let command = Command { principal, idempotency: None, guards: Vec::new(), action };
    driver.command(&command).result.unwrap();
}

fn by(driver: &mut Driver, who: u8, action: Action) {
    let action = Action::WithCredential(CredentialId::Token([who; 32].into()), Box::new(action));
    apply(driver, Principal::token(&who.to_string()), action);
}

fn change(driver: &mut Driver, change: AuthChange) {
    apply(driver, Principal::cluster(), Action::Auth(vec![change]));
}

fn token(who: u8, digest: u8, ttl: Option<Millis>) -> AuthChange {
    let token = AccessToken::new([digest; 32].into(), None, vec!["admin".into()]);
    AuthChange::Token { name: who.to_string().into(), token, ttl, precondition: Precondition::None }
}

fn revoke(driver: &mut Driver, who: u8) {
    change(driver, AuthChange::Remove(AuthKeyKind::Token, who.to_string().into()));
}

fn cluster(level: FeatureLevel) -> Driver {
    let mut driver = Driver::at(level);
    let admin = Role { rules: vec![Rule::admin()], ..Role::default() };
    change(
        &mut driver,
        AuthChange::Role { name: "admin".into(), role: admin, precondition: Precondition::None },
    );
    for who in [HOLDER, OLD, NEXT] {
        change(&mut driver, token(who, who, (who == OLD).then_some(Millis(TTL))));
        by(&mut driver, who, Action::One(coracle_store::Operation::OpenSession(open(who.into()))));
    }
    change(&mut driver, AuthChange::SetEnabled { is_enabled: true });
    driver
}

fn session(who: u8) -> SessionId {
    SessionId(who.into())
}

fn acquire(driver: &mut Driver, who: u8, name: &str, attach: Attach) {
    let mode = lock::Mode::Exclusive;
    let owner = "".into();
    let meta = "".into();
    let wait = true;
    let reentrant = false;
    let convert = false;
    let acquire = lock::Acquire {
        lock: name.into(),
        mode,
        attach,
        owner,
        meta,
        wait,
        reentrant,
        convert,
        within: None,
    };
    by(driver, who, Action::One(Operation::from(lock::Operation::Acquire(acquire)).encode()));
}

fn waiting_at(level: FeatureLevel) -> Driver {
    let mut driver = cluster(level);
    for who in [HOLDER, OLD, NEXT] {
        acquire(&mut driver, who, "l", Attach::Session(session(who)));
    }
    driver
}

/// The holder leaves. Returns who is granted the lock.
fn successor(driver: &mut Driver) -> u8 {
    by(driver, HOLDER, Action::One(coracle_store::Operation::CloseSession(session(HOLDER))));
    let holds =
        |who: &u8| matches!(lock::poll(driver.store.view(), "l", session(*who)), ClaimState::Granted(_));
    [OLD, NEXT].into_iter().find(holds).unwrap()
}

#[test]
fn an_expired_token_is_not_granted_even_before_the_leader_notices() {
    let mut driver = waiting_at(FeatureLevel::NEWEST);
    assert_eq!(driver.store.due(), Some(Timestamp(driver.now.0 + TTL)));
    driver.now.0 += TTL;
    assert_eq!(successor(&mut driver), NEXT);
    assert_eq!(driver.store.view().scan(ResourceType::WAITERS, &[]).count(), 0);
}

#[test]
fn a_replaced_token_loses_its_position_and_an_extended_one_keeps_it() {
    for (digest, expected) in [(9, NEXT), (OLD, OLD)] {
        let mut driver = waiting_at(FeatureLevel::NEWEST);
        change(&mut driver, token(OLD, digest, Some(Millis(3 * TTL))));
        driver.wait(TTL);
        assert_eq!(successor(&mut driver), expected);
    }
}

#[test]
fn waiters_from_before_level_7_are_removed_once_it_is_reached() {
    for (is_raised, is_revoked_first, expected) in
        [(false, true, OLD), (true, true, NEXT), (true, false, NEXT)]
    {
        let mut driver = waiting_at(FeatureLevel::ACCESS_CONTROL);
        if is_revoked_first {
            revoke(&mut driver, OLD);
        }
        if is_raised {
            apply(&mut driver, Principal::cluster(), Action::RaiseLevel(FeatureLevel::WAITER_EVICTION));
        }
        if !is_revoked_first {
            revoke(&mut driver, OLD);
        }
        assert_eq!(successor(&mut driver), expected);
    }
}

#[test]
fn a_revoked_receiver_does_not_become_the_single_active_consumer() {
    let mut driver = cluster(FeatureLevel::NEWEST);
    let of_queue = |operation: queue::Operation| Action::One(Operation::from(operation).encode());
    let config = queue::Config { single_active: true, ..queue::default_config("q") };
    by(&mut driver, HOLDER, of_queue(queue::Operation::Configure("q".into(), Some(config))));
    for who in [HOLDER, OLD, NEXT] {
        let terms = queue::QueueReceiveOptions {
            max: 1,
            visibility: None,
            bound: true,
            at_most_once: false,
            node: None,
        };
        let attach = Attach::Session(session(who));
        let receive =
            queue::Receive { queue: "q".into(), terms, attach, wait: true, acks: Vec::new(), owner: None };
        by(&mut driver, who, of_queue(queue::Operation::Receive(receive)));
    }
    revoke(&mut driver, OLD);
    by(&mut driver, HOLDER, Action::One(coracle_store::Operation::CloseSession(session(HOLDER))));
    // The next consumer has its position and the key of the active consumer.
    assert_eq!([OLD, NEXT].map(|who| driver.store.view().attached(session(who)).count()), [0, 2]);
}

#[test]
fn an_etcd_lock_key_is_removed_only_while_it_waits() {
    let mut driver = cluster(FeatureLevel::NEWEST);
    let key = |who: u8| Key::new(ResourceType::KV, format!("l/{:x}", 16 + who).as_bytes());
    for who in [OLD, NEXT, HOLDER] {
        let lease = session(16 + who);
        by(&mut driver, who, Action::Etcd(EtcdCommand::Grant(lease, Millis(60_000))));
        let value = Some(Vec::new().into());
        let put =
            EtcdPut { key: key(who), value, lease: Some(lease), keeps_lease: false, return_previous: false };
        let claiming = ClaimCommand {
            step: coracle_store::ClaimStep::Request,
            requester: Requester { claim: ClaimId::UNNAMED, request: Some(1) },
            resources: vec![ClaimedResource::key(Some(lease), key(who))],
            operation: Some(coracle_store::Operation::Etcd(EtcdTxn::single(EtcdOp::Put(put)).into())),
        };
        by(&mut driver, who, Action::Claim(claiming.into()));
    }
    revoke(&mut driver, OLD);
    revoke(&mut driver, NEXT);
    assert_eq!([OLD, NEXT, HOLDER].map(|who| driver.store.get(&key(who)).is_some()), [true, false, true]);
}

#[test]
#[ignore = "slow tier: needs a large state"]
fn a_revocation_costs_only_the_positions_that_it_removes() {
    let cost = |revoked: u64, others: u64| {
        let mut driver = waiting_at(FeatureLevel::NEWEST);
        for number in 0..revoked + others {
            let who = if number < revoked { OLD } else { NEXT };
            acquire(&mut driver, who, "l", Attach::Private(open(100 + number)));
        }
        let before = work_counter::taken().rows;
        revoke(&mut driver, OLD);
        let cost = work_counter::taken().rows - before;
        assert_eq!(lock::waiting(driver.store.view(), "l"), others + 1);
        cost
    };
    assert_eq!(cost(200, 200), cost(200, 1_000));
    assert!(cost(1_000, 0) <= 5 * cost(200, 0));
}

#[test]
#[ignore = "slow tier: creates a thousand roles"]
fn a_role_with_a_byte_limit_costs_the_same_however_many_there_are() {
    let mut driver = cluster(FeatureLevel::NEWEST);
    let mut add = |number: u32| {
        let grant = |part| {
            let names = NameSet::Prefix(Key::new(ResourceType::KV, format!("{number}/{part}/").as_bytes()));
            Rule { verbs: [Verb::Write].into_iter().collect(), names }
        };
        let mut role = Role { rules: (0..10).map(grant).collect(), ..Role::default() };
        role.limits.bytes = Some(1 << 20);
        let before = work_counter::taken().rows;
        change(
            &mut driver,
            AuthChange::Role { name: number.to_string().into(), role, precondition: Precondition::None },
        );
        work_counter::taken().rows - before
    };
    let costs: Vec<u64> = (0..1_000).map(&mut add).collect();
    assert_eq!(costs[300], costs[999]);
}
