//! Tests that the cost of topic entries and reads does not depend on the stored data. It is counted in rows, so the
//! results are the same on every machine.

use coracle_recipes::topic::{
    self, LagCounter, MessagePosition, Nack, NewTopicMessage, Operation, Publish, Receipt, Receive, Received,
    Retention, Settings, Settle, Start, SubscriptionName,
};
use coracle_recipes::{Operation as Any, Outcome};
use coracle_store::testing::work_counter::taken;
use coracle_store::{Action, Attach, ContentType, SessionId};

use crate::driver::{Driver, DriverError};

/// Maximum number of rows for one entry, across both of the driver's stores.
const ROWS: u64 = 24_000;

fn run(driver: &mut Driver, operation: Operation) -> Result<topic::Outcome, DriverError> {
    let before = taken().rows;
    let outcome = driver.run(&Any::Topic(operation))?;
    let rows = taken().rows - before;
    assert!(rows <= ROWS, "{rows} rows");
    let Outcome::Topic(outcome) = outcome else { panic!("{outcome:?}") };
    Ok(outcome)
}

fn publish(driver: &mut Driver, topic: &str, count: usize, bytes: usize) {
    let draft = |number: usize| NewTopicMessage {
        key: Some(if number.is_multiple_of(2) { "even" } else { "odd" }.into()),
        ttl: None,
        headers: Vec::new(),
        content_type: ContentType::Text,
        body: vec![b'x'; bytes].into(),
        dead: None,
        trace: None,
    };
    for first in (0..count).step_by(1_000) {
        let messages = (first..count.min(first + 1_000)).map(draft).collect();
        let publish = Publish { topic: topic.into(), messages, expect_last_seq: None };
        run(driver, Operation::Publish(publish)).unwrap();
    }
}

fn name(subject: &str, name: &str) -> SubscriptionName {
    SubscriptionName { subject: subject.into(), name: name.into() }
}

fn subscribe(driver: &mut Driver, name: &SubscriptionName, settings: Settings, start: Start) {
    run(driver, Operation::Subscribe { name: name.clone(), settings, start }).unwrap();
}

fn receive(driver: &mut Driver, from: &SubscriptionName, attach: Attach) -> Received {
    let from = from.clone();
    let visibility = None;
    let acks = Vec::new();
    let receive = Receive { from, attach, max: 100, visibility, acks, ack: false, owner: None };
    let outcome = run(driver, Operation::Receive(receive)).unwrap();
    let topic::Outcome::Received(received) = outcome else { panic!("{outcome:?}") };
    received
}

/// Advances time, and checks that no entry exceeds the row limit.
fn wait(driver: &mut Driver, millis: u64) {
    let until = driver.now.after(coracle_store::Millis(millis));
    while let Some(at) = driver.store.due().filter(|at| *at <= until) {
        driver.now = driver.now.max(at);
        let before = taken().rows;
        driver.action(Action::Advance).unwrap();
        let rows = taken().rows - before;
        assert!(rows <= ROWS, "{rows} rows");
    }
    driver.now = until;
}

fn lags(driver: &Driver, subject: &str, names: &[SubscriptionName]) -> Vec<topic::Lag> {
    let view = driver.store.view();
    let of = names.iter().map(|name| topic::PendingLag::read(view, name.clone()).unwrap()).collect();
    let mut lags = LagCounter::of(subject, view.revision(), of);
    loop {
        let before = taken();
        let slice = lags.scan(view, false);
        assert!(taken().rows - before.rows <= 2_100, "a look is short");
        if !lags.count(slice) {
            return lags.finish().map(|(_, _, lag)| lag).collect();
        }
    }
}

/// Counting lags together gives the same results as counting each subscription alone.
#[test]
fn subscription_lag_is_counted_in_short_scans() {
    let mut driver = Driver::new();
    publish(&mut driver, "log", 12_500, 10);
    publish(&mut driver, "other", 500, 10);
    let mut names = Vec::new();
    for (number, after) in (0..).zip([0, 12_500, 2_500, 2_499, 2_501, 7_000, 12_499, 12_400]) {
        for (filter, share) in [(None, 1), (Some("odd"), 2), (Some("nobody"), 0)] {
            let name = name("log", &format!("s{number}-{share}"));
            let settings = Settings { filter: filter.map(Into::into), ..Settings::default() };
            subscribe(&mut driver, &name, settings, Start::After(MessagePosition::after_seq(after)));
            names.push((name, (12_500 - after).checked_div(share).unwrap_or(0)));
        }
    }
    let (subscriptions, ahead): (Vec<_>, Vec<u64>) = names.into_iter().unzip();
    for (lag, ahead) in lags(&driver, "log", &subscriptions).iter().zip(ahead) {
        // An odd number of messages has one more of the even ones, or of the odd ones.
        let counted = lag.messages as u64;
        assert!(counted.abs_diff(ahead) <= 1, "{lag:?} {ahead}");
        assert!(!lag.more, "{lag:?} {ahead}");
        assert_eq!(lag.oldest.is_some(), counted > 0);
    }
    let pattern = name(">", "all");
    subscribe(&mut driver, &pattern, Settings::default(), Start::First);
    let [lag] = lags(&driver, ">", std::slice::from_ref(&pattern))[..] else { panic!("one") };
    assert_eq!(lag.messages, 10_000);
    assert!(lag.more);
}

/// Thousands of discarded deliveries disappear for readers at once, and are deleted in batches.
#[test]
fn old_deliveries_are_deleted_in_batches() {
    let mut driver = Driver::new();
    publish(&mut driver, "jobs", 3_000, 10);
    let name = name("jobs", "workers");
    let settings = || Settings { visibility: coracle_store::Millis(60_000), ..Settings::default() };
    subscribe(&mut driver, &name, settings(), Start::First);
    let mut old = Vec::new();
    for _ in 0..30 {
        old.extend(receive(&mut driver, &name, Attach::None).deliveries);
    }
    let settle = |driver: &mut Driver, receipt: Receipt, how: Settle| {
        let outcome =
            run(driver, Operation::Settle { name: name.clone(), receipts: vec![receipt], how }).unwrap();
        matches!(outcome, topic::Outcome::Settled { were_current, .. } if were_current == [true])
    };
    let nacked: Vec<_> = old.iter().take(1_000).map(|delivery| delivery.receipt).collect();
    run(
        &mut driver,
        Operation::Settle { name: name.clone(), receipts: nacked, how: Settle::Nack(Nack::default()) },
    )
    .unwrap();
    run(&mut driver, Operation::Seek(name.clone(), Start::First)).unwrap();
    let snapshot = topic::subscription(driver.store.view(), &name).unwrap();
    assert_eq!((snapshot.in_flight, snapshot.returned), (0, 0));
    // Before anything is cleared away, the new deliveries are not the old ones.
    let new = receive(&mut driver, &name, Attach::None).deliveries;
    assert_eq!((new.len(), new[0].deliveries, new[0].receipt.position.seq), (100, 1, 1));
    assert!(!settle(&mut driver, old[0].receipt, Settle::Ack));
    assert!(!settle(&mut driver, old[2_000].receipt, Settle::Ack));
    assert!(settle(&mut driver, new[0].receipt, Settle::Ack));
    assert!(settle(&mut driver, new[1].receipt, Settle::Nack(Nack::default())));
    wait(&mut driver, 1_000);
    driver.restart();
    let again = receive(&mut driver, &name, Attach::None).deliveries;
    assert_eq!(
        (again[0].deliveries, again[0].receipt.position.seq, again[1].receipt.position.seq),
        (2, 2, 101)
    );
    // What is not settled comes back, by the timers of its own life.
    wait(&mut driver, 70_000);
    assert_eq!(topic::subscription(driver.store.view(), &name).unwrap().returned, 198);

    // Removed and made again under the same name, it has nothing of the former one.
    for _ in 0..20 {
        receive(&mut driver, &name, Attach::None);
    }
    run(&mut driver, Operation::Unsubscribe(name.clone())).unwrap();
    assert!(topic::subscriptions(driver.store.view(), "jobs", None, 10).is_empty());
    subscribe(&mut driver, &name, settings(), Start::First);
    let new = receive(&mut driver, &name, Attach::None).deliveries;
    assert_eq!((new.len(), new[0].deliveries), (100, 1));
    wait(&mut driver, 1_000);
    assert_eq!(topic::subscription(driver.store.view(), &name).unwrap().in_flight, 100);
    run(&mut driver, Operation::Unsubscribe(name.clone())).unwrap();
    while let Ok(topic::Outcome::Deleted { more: true, .. }) =
        run(&mut driver, Operation::Delete("jobs".into()))
    {}
    wait(&mut driver, 1_000);
    assert_eq!(driver.store.due(), None, "nothing waits");
    let mut left = driver.store.view().scan(topic::RESOURCE_TYPE, &[]);
    assert!(left.all(|(key, _)| key.name().starts_with(&[0, 1])), "nothing is left under the names");
}

/// A session crashes with the maximum number of deliveries, each on its last attempt. All count as dead at once, and
/// are published in batches.
#[test]
fn dead_letters_are_published_in_batches() {
    let mut driver = Driver::new();
    publish(&mut driver, "jobs", 900, 1_000);
    let name = name("jobs", "workers");
    let settings = Settings { max_deliveries: 1, ..Settings::default() };
    subscribe(&mut driver, &name, settings, Start::First);
    assert!(driver.open(1));
    for _ in 0..9 {
        assert_eq!(receive(&mut driver, &name, Attach::Session(SessionId(1))).deliveries.len(), 100);
    }
    let before = taken();
    driver.expire(&[1]);
    let after = taken();
    assert!(after.bytes - before.bytes < 3_000_000, "{} bytes", after.bytes - before.bytes);
    assert_eq!(topic::subscription(driver.store.view(), &name).unwrap().dead, 900);
    wait(&mut driver, 1_000);
    let dead = topic::read(driver.store.view(), "jobs.dead").unwrap().log.unwrap();
    assert_eq!((dead.count, dead.last_seq), (900, 900));
}

/// The number of tombstones is bounded. Topics without one start after the evicted ones.
#[test]
#[ignore = "slow tier: deletes thousands of topics"]
fn tombstones_of_deleted_topics_are_bounded() {
    let mut driver = Driver::new();
    let seq = |driver: &mut Driver, topic: &str| {
        publish(driver, topic, 1, 1);
        let last = topic::read(driver.store.view(), topic).unwrap().log.unwrap().last_seq;
        run(driver, Operation::Delete(topic.into())).unwrap();
        last
    };
    assert_eq!((seq(&mut driver, "first"), seq(&mut driver, "first"), seq(&mut driver, "second")), (1, 2, 1));
    for number in 0..6_000 {
        seq(&mut driver, &format!("order.{number}"));
    }
    assert!(seq(&mut driver, "first") > 2, "never given twice");
    assert!(driver.store.view().scan(topic::RESOURCE_TYPE, &[]).count() <= 260);
    let bounds = Retention { max_age: None, ..Retention::default() };
    run(&mut driver, Operation::Configure("new".into(), Some(bounds))).unwrap();
    let mut expecting = |expect_last_seq: Option<u64>| {
        let key = None;
        let ttl = None;
        let headers = Vec::new();
        let dead = None;
        let draft = NewTopicMessage {
            key,
            ttl,
            headers,
            content_type: ContentType::Text,
            body: vec![b'x'].into(),
            dead,
        };
        run(
            &mut driver,
            Operation::Publish(Publish { topic: "new".into(), messages: vec![draft], expect_last_seq }),
        )
    };
    // Wherever it begins: nobody has published, and then somebody has.
    assert!(expecting(Some(0)).is_ok());
    assert!(expecting(Some(0)).is_err());
}
