//! Tests that a dedup ID names its messages for as long as they wait, in any state and beyond the deduplication window.

use coracle_recipes::queue::{
    self, Canceled, Config, FlowChange, Message, Nack, Operation, Outcome, QueueReceiveOptions, Receipt,
    Receipts, Receive, Send,
};
use coracle_store::{Action, Attach, FeatureLevel, Millis, SessionId};

use crate::driver::{Driver, message};

fn run(driver: &mut Driver, operation: Operation) -> Outcome {
    let outcome = driver.run(&coracle_recipes::Operation::Queue(operation)).unwrap();
    let coracle_recipes::Outcome::Queue(outcome) = outcome else { panic!("{outcome:?}") };
    outcome
}

fn send(driver: &mut Driver, message: Message, replaces: bool) -> queue::Sent {
    let messages = vec![message];
    let replaces = replaces.then_some(true);
    let request = Send { queue: "q".into(), messages, attach: Attach::None, generation: None, replaces };
    let Outcome::Sent(sent) = run(driver, Operation::Send(request)) else { panic!("not sent") };
    sent[0]
}

fn named() -> Message {
    Message { dedup_id: Some("u".into()), ..message() }
}

fn cancel(driver: &mut Driver) -> Canceled {
    let outcome = run(driver, Operation::Cancel("q".into(), "u".into()));
    let Outcome::Canceled(canceled) = outcome else { panic!("{outcome:?}") };
    canceled
}

fn receive(driver: &mut Driver) -> Receipts {
    let terms =
        QueueReceiveOptions { max: 1, visibility: None, bound: false, at_most_once: false, node: None };
    let request = Receive {
        queue: "q".into(),
        terms,
        attach: Attach::None,
        wait: false,
        acks: Vec::new(),
        owner: None,
    };
    let Outcome::Delivered(delivered) = run(driver, Operation::Receive(request)) else {
        panic!("not delivered")
    };
    let message = &delivered.messages[0];
    Receipts {
        queue: "q".into(),
        receipts: vec![Receipt { id: message.id, delivery: message.delivery }],
        all: true,
    }
}

#[test]
fn a_ready_delayed_or_blocked_message_is_replaced_and_canceled_after_its_window() {
    let named = named();
    let delayed = Message { delay: Millis(86_400_000), ..named.clone() };
    let blocked = Message { group: Some("g".into()), ..named.clone() };
    for while_waiting in [false, true] {
        for job in [&named, &delayed, &blocked] {
            let mut driver = Driver::new();
            // The queue is full with two messages, so a replacement must not need space of its own.
            let config = Box::new(Config { max_length: Some(2), ..Config::default() });
            let flow = FlowChange { dedup_while_waiting: Some(while_waiting), ..FlowChange::default() };
            run(&mut driver, Operation::Reconfigure("q".into(), config, flow));
            send(&mut driver, Message { group: Some("g".into()), ..message() }, false);
            let first = send(&mut driver, job.clone(), false);
            driver.wait(3_600_000);
            let second = send(&mut driver, job.clone(), true);
            let exists = |driver: &Driver, id| queue::find(driver.store.view(), "q", id).is_some();
            assert!(!second.duplicate);
            assert!(!exists(&driver, first.id));
            assert!(exists(&driver, second.id));
            assert!(send(&mut driver, job.clone(), false).duplicate);

            driver.wait(3_600_000);
            assert_eq!(cancel(&mut driver), Canceled { removed: 1, remaining: 0 });
            assert_eq!(cancel(&mut driver), Canceled::default());
            assert!(!exists(&driver, second.id));
            assert!(!send(&mut driver, job.clone(), false).duplicate);

            run(&mut driver, Operation::Delete("q".into()));
            // The marker that invalidates the old IDs outlasts them by one window.
            driver.wait(86_400_000);
            driver.wait(86_400_000);
            assert_eq!(driver.store.live_bytes(), 0);
        }
    }
}

#[test]
fn a_message_is_canceled_however_its_delivery_has_ended() {
    for (is_only_assigned, has_crashed) in [(true, true), (true, false), (false, false), (false, true)] {
        let mut driver = Driver::new();
        assert!(driver.open(1));
        let terms =
            QueueReceiveOptions { max: 1, visibility: None, bound: true, at_most_once: false, node: None };
        let attach = Attach::Session(SessionId(1));
        let receive = Receive { queue: "q".into(), terms, attach, wait: true, acks: Vec::new(), owner: None };
        if is_only_assigned {
            run(&mut driver, Operation::Receive(receive.clone()));
        }
        send(&mut driver, Message { dedup_id: Some("u".into()), ..message() }, false);
        if !is_only_assigned {
            run(&mut driver, Operation::Receive(receive));
        }
        if has_crashed {
            driver.expire(&[1]);
        } else {
            assert!(driver.close(&[1]));
        }
        assert_eq!(cancel(&mut driver), Canceled { removed: 1, remaining: 0 });
    }
}

#[test]
fn a_cancellation_removes_all_waiting_messages_and_counts_those_in_flight() {
    let mut driver = Driver::new();
    for _ in 0..4 {
        assert!(!send(&mut driver, named(), false).duplicate);
        driver.wait(301_000);
    }
    let failed = receive(&mut driver);
    let running = receive(&mut driver);
    run(&mut driver, Operation::Nack(failed, Nack { delay: Some(Millis(60_000)), ..Nack::default() }));

    assert_eq!(cancel(&mut driver), Canceled { removed: 3, remaining: 1 });
    assert_eq!(cancel(&mut driver), Canceled { removed: 0, remaining: 1 });
    run(&mut driver, Operation::Ack(running));
    assert_eq!(cancel(&mut driver), Canceled::default());
}

#[test]
fn a_redriven_message_is_canceled_by_its_original_id() {
    let mut driver = Driver::new();
    send(&mut driver, named(), false);
    let delivery = receive(&mut driver);
    run(&mut driver, Operation::Nack(delivery, Nack { fatal: true, ..Nack::default() }));
    assert_eq!(cancel(&mut driver), Canceled::default());

    run(&mut driver, Operation::Redrive { queue: "q".into(), to: None, limit: 1, after: None });
    assert_eq!(cancel(&mut driver), Canceled { removed: 1, remaining: 0 });
}

#[test]
fn a_postponed_message_absorbs_no_new_work() {
    let mut driver = Driver::new();
    let flow = FlowChange { dedup_while_waiting: Some(true), ..FlowChange::default() };
    run(&mut driver, Operation::ChangeFlow("q".into(), flow));
    send(&mut driver, named(), false);
    let delivery = receive(&mut driver);
    let postpone = Nack { uncounted: true, delay: Some(Millis(3_600_000)), ..Nack::default() };
    run(&mut driver, Operation::Nack(delivery, postpone));

    let new = send(&mut driver, named(), false);
    assert!(!new.duplicate);
    assert_eq!(send(&mut driver, named(), false).id, new.id);
    assert_eq!(cancel(&mut driver), Canceled { removed: 2, remaining: 0 });
}

#[test]
fn messages_from_before_level_11_are_canceled_while_they_wait_or_after_a_failure() {
    let mut driver = Driver::at(FeatureLevel::SESSION_COUNTDOWN);
    send(&mut driver, named(), false);
    driver.wait(301_000);
    send(&mut driver, named(), false);
    let delivery = receive(&mut driver);

    driver.action(Action::RaiseLevel(FeatureLevel::FORWARDING)).unwrap();
    run(&mut driver, Operation::Nack(delivery, Nack::default()));
    assert_eq!(cancel(&mut driver), Canceled { removed: 2, remaining: 0 });
    assert_eq!(queue::read(driver.store.view(), "q"), None);
}

#[test]
fn delayed_in_flight_and_older_messages_from_before_level_11_are_found() {
    let mut driver = Driver::at(FeatureLevel::SESSION_COUNTDOWN);
    for _ in 0..4 {
        send(&mut driver, named(), false);
        driver.wait(3_600_000);
    }
    let failed = receive(&mut driver);
    run(&mut driver, Operation::Nack(failed, Nack { delay: Some(Millis(60_000)), ..Nack::default() }));
    receive(&mut driver);

    driver.action(Action::RaiseLevel(FeatureLevel::FORWARDING)).unwrap();
    assert_eq!(cancel(&mut driver), Canceled { removed: 3, remaining: 1 });
}

#[test]
fn many_messages_from_before_level_11_are_indexed_in_batches_and_each_is_found_at_once() {
    let mut driver = Driver::at(FeatureLevel::SESSION_COUNTDOWN);
    for batch in 0..3 {
        let other = |number| Message { dedup_id: Some(format!("{batch}/{number}").into()), ..message() };
        let messages = (0..900).map(other).chain([named()]).collect();
        let request =
            Send { queue: "q".into(), messages, attach: Attach::None, generation: None, replaces: None };
        run(&mut driver, Operation::Send(request));
        driver.wait(3_600_000);
    }

    driver.action(Action::RaiseLevel(FeatureLevel::FORWARDING)).unwrap();
    assert_eq!(cancel(&mut driver), Canceled { removed: 3, remaining: 0 });
    for dedup_id in ["2/899", "0/0", "1/500", "2/0"] {
        let canceled = run(&mut driver, Operation::Cancel("q".into(), dedup_id.into()));
        assert_eq!(canceled, Outcome::Canceled(Canceled { removed: 1, remaining: 0 }));
    }
}
