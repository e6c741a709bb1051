//! Tests forwarding into a queue with a `max_bytes`, and what a turn costs while the quota is full.

use super::*;

fn sized(number: u32, bytes: usize) -> NewTopicMessage {
    NewTopicMessage { body: format!("{number:bytes$}").into_bytes().into(), ..draft(0) }
}

#[test]
fn max_bytes_holds_messages_back_and_an_empty_queue_takes_any() {
    let mut driver = Driver::new();
    configure_queue(&mut driver, Config { max_bytes: Some(1_000), ..Config::default() });
    forward(&mut driver, "t", "q");
    let sizes = [400, 400, 400, 5_000, 400];
    try_publish(&mut driver, "t", (0..).zip(sizes).map(|(number, bytes)| sized(number, bytes)).collect())
        .unwrap();

    driver.wait(20);
    assert_eq!(queue::read(driver.store.view(), "q").unwrap().bytes, 800);
    assert_eq!(topic::held_back(driver.store.view(), &name("t")), Some(HeldBack::QueueFull));
    assert_eq!(drain(&mut driver, "q"), [0, 1, 2, 3, 4]);
}

#[test]
fn a_turn_wakes_only_the_topics_whose_messages_it_has_passed() {
    let mut driver = Driver::new();
    forward(&mut driver, "t.*", "q");
    for number in 0..200 {
        let topic = format!("t.{number}");
        retain(&mut driver, &topic, Retention { max_age: Some(Millis(1_000)), ..Retention::default() });
        try_publish(&mut driver, &topic, vec![sized(number, 20_000)]).unwrap();
    }
    let quota = driver.store.live_bytes() + 200_000;
    set_quota(&mut driver, quota);
    for _ in 0..5 {
        driver.wait(1_000);
    }

    let forwarded = subscription(&driver, "t.*").acked;
    assert!(forwarded < 150, "{forwarded}");
    let timers = |driver: &Driver| driver.store.view().scan(coracle_store::ResourceType(b't'), &[]).count();
    let before = timers(&driver) as u64;
    while subscription(&driver, "t.*").acked == forwarded {
        receive(&mut driver, "q", 1);
        driver.action(Action::Advance).unwrap();
    }
    let passed = subscription(&driver, "t.*").acked - forwarded;
    assert!(timers(&driver) as u64 <= before + passed, "{before} then {}", timers(&driver));

    let rest = drain(&mut driver, "q");
    assert_eq!(rest.last(), Some(&199));
    assert_eq!(lost(&driver, "t.*"), 0);
    driver.wait(20);
    assert_eq!(retained(&driver, "t.199"), 0);
}
