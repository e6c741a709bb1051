//! Tests that handled messages never cause a rejection.

use coracle_recipes::Rejection as AnyRejection;
use coracle_store::Rejection as StoreRejection;

use super::*;
use crate::driver::put;

const QUOTA: u64 = 4 * MIB;

/// Publishes documents until one is rejected, and acknowledges each before the next. No timer fires meanwhile.
fn pass_documents(driver: &mut Driver, name: &SubscriptionName, most: usize) -> usize {
    let mut pass_one = || {
        let is_accepted = publish_draft(driver, &name.subject, draft("k", 200_000)).is_ok();
        assert_eq!(consume(driver, name).len(), usize::from(is_accepted));
        is_accepted
    };
    (0..most).take_while(|_| pass_one()).count()
}

fn rejecting(removes_handled: Option<bool>) -> Retention {
    Retention { max_bytes: Some(MIB), overflow: Overflow::Reject, removes_handled, ..Retention::default() }
}

#[test]
fn a_write_that_outruns_the_timers_reclaims_the_space_of_handled_messages() {
    let mut driver = with_quota(FeatureLevel::NEWEST, QUOTA);
    let worker = subscribe(&mut driver, "t", "worker");

    assert_eq!(pass_documents(&mut driver, &worker, 100), 100);
    driver.action(put("large", 1_000_000)).unwrap();
}

#[test]
fn timers_free_a_quarter_of_the_quota_and_keep_the_rest_for_replays() {
    let mut driver = with_quota(FeatureLevel::NEWEST, QUOTA);
    let worker = subscribe(&mut driver, "t", "worker");
    pass_documents(&mut driver, &worker, 19);

    pass(&mut driver, 0);
    assert_eq!(retained(&driver, "t"), 19, "streams have time to read them");
    pass(&mut driver, 10_000);
    assert!((QUOTA / 4..=QUOTA * 3 / 4).contains(&driver.store.live_bytes()));
    assert!(driver.store.due() > Some(driver.now.after(Millis(DAY / 2))), "no timer polls");
}

#[test]
fn tables_and_topics_with_limits_or_without_subscriptions_do_not_give_way() {
    let table = Retention { max_per_key: Some(100), max_age: None, ..Retention::default() };
    let archive = Retention { max_age: Some(Millis(7 * DAY)), ..Retention::default() };
    let mut driver = with_quota(FeatureLevel::NEWEST, QUOTA);
    for (topic, retention) in [("table", table), ("archive", archive)] {
        configure(&mut driver, topic, retention);
        let worker = subscribe(&mut driver, topic, "worker");
        pass_documents(&mut driver, &worker, 6);
    }
    publish(&mut driver, "stream", 6, 200_000);

    pass(&mut driver, 60_000);
    driver.action(put("large", 1_000_000)).unwrap_err();
    assert_eq!(["table", "archive", "stream"].map(|topic| retained(&driver, topic)), [6; 3]);

    subscribe(&mut driver, ">", "new");
    driver.action(put("large", 1_000_000)).unwrap();
}

#[test]
fn an_abandoned_subscription_fills_the_quota_but_stops_no_topic_that_keeps_up() {
    let mut driver = with_quota(FeatureLevel::NEWEST, QUOTA);
    let abandoned = subscribe(&mut driver, "t", "abandoned");
    let worker = subscribe(&mut driver, "other", "worker");
    let rejection =
        std::iter::repeat_with(|| publish_draft(&mut driver, "t", draft("k", 100_000))).find_map(Result::err);
    assert!(matches!(rejection, Some(DriverError::Store(StoreRejection::QuotaExceeded { .. }))));

    assert_eq!(pass_documents(&mut driver, &worker, 50), 50);
    driver.action(put("small", 100)).unwrap();
    assert_eq!(lost(&driver, &abandoned), 0);

    driver.run(&Operation::Unsubscribe(abandoned).into()).unwrap();
    publish(&mut driver, "t", 10, 100_000);
}

#[test]
fn a_topic_that_rejects_accepts_publishes_again_once_it_has_drained() {
    let mut driver = Driver::new();
    let worker = subscribe(&mut driver, "t", "worker");
    configure(&mut driver, "t", rejecting(Some(true)));

    for _ in 0..3 {
        publish(&mut driver, "t", 5, 200_000);
        let rejection = publish_draft(&mut driver, "t", draft("k", 200_000)).unwrap_err();
        assert!(matches!(rejection, DriverError::Recipe(AnyRejection::Topic(topic::Rejection::Full { .. }))));
        assert_eq!(consume(&mut driver, &worker).len(), 5);
    }
}

#[test]
fn a_topic_that_rejected_before_the_upgrade_or_has_no_subscription_drops_nothing() {
    let mut driver = Driver::at(FeatureLevel::MERGED_FORWARDING);
    let worker = subscribe(&mut driver, "old", "worker");
    configure(&mut driver, "old", rejecting(None));
    driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();
    assert_eq!(pass_documents(&mut driver, &worker, 10), 5);

    configure(&mut driver, "stream", rejecting(Some(true)));
    publish(&mut driver, "stream", 5, 200_000);
    publish_draft(&mut driver, "stream", draft("k", 200_000)).unwrap_err();

    configure(&mut driver, "stream", Retention { max_messages: Some(1), ..rejecting(Some(true)) });
    pass(&mut driver, 0);
    assert_eq!(["old", "stream"].map(|topic| retained(&driver, topic)), [5; 2]);
}
