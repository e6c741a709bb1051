//! Tests what locks count against the quota, and that a higher charge costs no client its lock.

use coracle_recipes::lock::{self, Acquire, Mode, Operation};
use coracle_store::limits::reserve_bytes;
use coracle_store::{Action, FeatureLevel, Settings};

use crate::driver::{Driver, attach, put};

fn acquire(driver: &mut Driver, lock: &str, session: u64) {
    let acquire = Acquire {
        lock: lock.into(),
        mode: Mode::Exclusive,
        attach: attach(session, true),
        owner: "".into(),
        meta: "".into(),
        wait: true,
        reentrant: false,
        convert: false,
        within: None,
    };
    driver.run(&Operation::Acquire(acquire).into()).unwrap();
}

#[test]
fn locks_keep_working_when_their_new_charge_exceeds_the_quota_and_its_reserve() {
    const LOCKS: u64 = 1_200;
    let mut driver = Driver::at(FeatureLevel::SESSION_COUNTDOWN);
    for session in 1..=LOCKS {
        acquire(&mut driver, &session.to_string(), session);
    }
    acquire(&mut driver, "1", LOCKS + 1);
    let quota_bytes = driver.store.live_bytes() + 10_000;
    driver.action(Action::Configure(Settings { quota_bytes, ..Settings::default() })).unwrap();

    let revision = driver.store.revision();
    driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();
    let charged = driver.store.live_bytes();
    assert!(charged > quota_bytes + reserve_bytes(quota_bytes));
    assert_eq!(driver.store.revision(), revision, "no key has changed");

    driver.restart();
    assert_eq!(driver.store.live_bytes(), charged);
    assert!(driver.action(put("key", 1)).is_err());

    acquire(&mut driver, "new", LOCKS + 2);
    driver.expire(&[1]);
    assert_eq!(lock::waiting(driver.store.view(), "1"), 0);

    let others: Vec<_> = (2..=LOCKS + 2).collect();
    others.chunks(200).for_each(|sessions| driver.expire(sessions));
    assert_eq!(driver.store.live_bytes(), 0);
}
