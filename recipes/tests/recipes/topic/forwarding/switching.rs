//! Tests what happens to failed messages when a subscription starts to forward.

use coracle_store::FeatureLevel;

use super::*;

fn receive_all(driver: &mut Driver, subject: &str) -> Vec<topic::Receipt> {
    let from = name(subject);
    let receive = Receive {
        from,
        attach: Attach::None,
        max: 100,
        visibility: None,
        acks: Vec::new(),
        ack: false,
        owner: None,
    };
    let outcome = driver.run(&Operation::Receive(receive).into()).unwrap();
    let Outcome::Topic(topic::Outcome::Received(received)) = outcome else { panic!("{outcome:?}") };
    received.deliveries.iter().map(|delivery| delivery.receipt).collect()
}

#[test]
fn isolated_messages_reach_the_queue_at_once() {
    for (level, is_in_flight) in
        [(FeatureLevel::NEWEST, false), (FeatureLevel::NEWEST, true), (FeatureLevel::FORWARDING, false)]
    {
        let mut driver = Driver::at(level);
        let visibility = Some(Millis(1_000));
        declare(
            &mut driver,
            "t",
            SettingsChange { visibility, max_deliveries: Some(3), ..SettingsChange::default() },
        );
        publish(&mut driver, "t", 0..10);
        receive_all(&mut driver, "t");
        driver.wait(1_000);
        assert_eq!(receive_all(&mut driver, "t").len(), 10);
        driver.wait(if is_in_flight { 0 } else { 1_000 });

        forward(&mut driver, "t", "q");
        driver.wait(1_000);
        driver.action(Action::RaiseLevel(FeatureLevel::NEWEST)).unwrap();
        assert_eq!(drain(&mut driver, "q"), (0..10).collect::<Vec<_>>(), "{level:?} {is_in_flight}");
    }
}

#[test]
fn a_forwarded_dead_letter_keeps_its_origin_and_is_no_loss() {
    let mut driver = Driver::new();
    retain(&mut driver, "t.dead", Retention { max_age: Some(Millis(1_000)), ..Retention::default() });
    declare(&mut driver, "t", SettingsChange::default());
    forward(&mut driver, "t.dead", "q");
    publish(&mut driver, "t", 0..1);

    let receipts = receive_all(&mut driver, "t");
    let how = Settle::Nack(Nack { fatal: true, reason: "no stock".into(), ..Nack::default() });
    driver.run(&Operation::Settle { name: name("t"), receipts, how }.into()).unwrap();

    let dead = drain_deliveries(&mut driver, "q").remove(0).source.unwrap().dead.unwrap();
    assert_eq!((dead.subscription, &*dead.topic, &*dead.reason), (name("t"), "t", "no stock"));
    driver.wait(2_000);
    assert_eq!(retained(&driver, "t.dead"), 0);
    assert_eq!(lost(&driver, "t"), 0);
}
