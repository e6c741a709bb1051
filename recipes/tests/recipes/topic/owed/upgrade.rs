//! Tests the rise to feature level 13, by a log entry and by a restore.

use super::*;

fn raise(driver: &mut Driver) {
    driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();
}

#[test]
fn a_subscription_that_was_already_losing_keeps_losing_until_it_receives() {
    for upgrade in [raise, Driver::restore] {
        let mut driver = Driver::at(FeatureLevel::MERGED_FORWARDING);
        let abandoned = subscribe(&mut driver, "old", "abandoned");
        let away = subscribe(&mut driver, "new", "away");
        publish(&mut driver, "old", 1, 1);
        pass(&mut driver, 2 * DAY);
        publish(&mut driver, "new", 5, 1);

        upgrade(&mut driver);
        publish(&mut driver, "old", 5, 1);
        pass(&mut driver, 2 * DAY);
        assert_eq!(lost(&driver, &abandoned), 6);
        assert_eq!(consume(&mut driver, &away).len(), 5);

        assert!(receive(&mut driver, &abandoned, 1).gap.is_some());
        publish(&mut driver, "old", 5, 1);
        pass(&mut driver, 2 * DAY);
        assert_eq!(consume(&mut driver, &abandoned).len(), 5);
    }
}

#[test]
fn a_shortage_takes_nothing_from_a_lapsed_subscription() {
    let mut driver = with_quota(FeatureLevel::MERGED_FORWARDING, 4 * MIB);
    let lapsed = subscribe(&mut driver, "t", "lapsed");
    publish(&mut driver, "t", 1, 1);
    pass(&mut driver, 2 * DAY);
    raise(&mut driver);

    publish(&mut driver, "t", 18, 200_000);
    pass(&mut driver, 60_000);
    assert_eq!(consume(&mut driver, &lapsed).len(), 18);

    // Now that they are handled, they give way.
    pass(&mut driver, 60_000);
    assert!(retained(&driver, "t") < 18);
}

#[test]
fn a_subscription_that_was_active_recently_does_not_lapse() {
    let mut driver = Driver::at(FeatureLevel::MERGED_FORWARDING);
    let away = subscribe(&mut driver, "*", "away");
    configure(&mut driver, "short", Retention { max_messages: Some(1), ..Retention::default() });
    publish(&mut driver, "short", 2, 1);
    raise(&mut driver);

    publish(&mut driver, "plain", 5, 1);
    pass(&mut driver, 2 * DAY);
    assert_eq!(lost(&driver, &away), 1);
    assert_eq!(retained(&driver, "plain"), 5);
}

#[test]
fn a_restore_at_level_13_lets_no_subscription_lapse() {
    let mut driver = Driver::new();
    subscribe(&mut driver, "*", "away");
    configure(&mut driver, "short", Retention { max_messages: Some(1), ..Retention::default() });
    publish(&mut driver, "short", 2, 1);
    publish(&mut driver, "plain", 5, 1);

    driver.restore();
    pass(&mut driver, 2 * DAY);
    assert_eq!(retained(&driver, "plain"), 5);
}

#[test]
fn handled_messages_from_before_the_upgrade_give_way() {
    let mut driver = with_quota(FeatureLevel::MERGED_FORWARDING, 4 * MIB);
    let worker = subscribe(&mut driver, "t", "worker");
    publish(&mut driver, "t", 20, 200_000);
    consume(&mut driver, &worker);

    raise(&mut driver);
    driver.action(crate::driver::put("large", 1_000_000)).unwrap();
}

#[test]
fn each_entry_of_the_upgrade_changes_a_bounded_number_of_subscriptions() {
    let mut driver = Driver::at(FeatureLevel::MERGED_FORWARDING);
    let names: Vec<_> = (0..300).map(|number| subscribe(&mut driver, "t", &format!("s{number}"))).collect();
    publish(&mut driver, "t", 1, 1);
    pass(&mut driver, 2 * DAY);

    let before: Vec<_> = names.iter().map(|name| subscription(&driver, name)).collect();
    let changed = |driver: &Driver| {
        names.iter().zip(&before).filter(|(name, it)| subscription(driver, name) != **it).count()
    };
    raise(&mut driver);
    assert!((1..=64).contains(&changed(&driver)));

    for _ in 0..10 {
        driver.wait(1);
    }
    assert_eq!(changed(&driver), 300);
}
