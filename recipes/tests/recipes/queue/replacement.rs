//! Tests that a dedup ID names its message for as long as it waits, in any state and beyond the deduplication window.

use coracle_recipes::queue::{
    self, Config, FlowChange, Message, Operation, Outcome, QueueReceiveOptions, Receive, Send,
};
use coracle_store::{Attach, Millis, SessionId};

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

#[test]
fn a_ready_delayed_or_blocked_message_is_replaced_and_canceled_after_its_window() {
    let named = Message { dedup_id: Some("u".into()), ..message() };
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
            let cancel = Operation::Cancel("q".into(), "u".into());
            assert_eq!(run(&mut driver, cancel.clone()), Outcome::Moved { count: 1, has_more: false });
            assert_eq!(run(&mut driver, cancel), Outcome::Moved { count: 0, has_more: false });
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
fn a_message_is_canceled_after_a_delivery_only_if_that_did_not_count() {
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
        let expected = Outcome::Moved { count: u64::from(is_only_assigned || !has_crashed), has_more: false };
        assert_eq!(run(&mut driver, Operation::Cancel("q".into(), "u".into())), expected);
    }
}

#[test]
fn a_dedup_id_names_the_newer_of_two_requeued_messages() {
    for order in [[1, 2], [2, 1]] {
        let mut driver = Driver::new();
        let [old, new] = [1, 2].map(|session| {
            assert!(driver.open(session));
            let sent = send(&mut driver, Message { dedup_id: Some("u".into()), ..message() }, true);
            let terms = QueueReceiveOptions {
                max: 1,
                visibility: None,
                bound: true,
                at_most_once: false,
                node: None,
            };
            let attach = Attach::Session(SessionId(session));
            let receive =
                Receive { queue: "q".into(), terms, attach, wait: false, acks: Vec::new(), owner: None };
            run(&mut driver, Operation::Receive(receive));
            sent.id
        });
        for session in order {
            assert!(driver.close(&[session]));
        }
        run(&mut driver, Operation::Cancel("q".into(), "u".into()));
        assert_eq!([old, new].map(|id| queue::find(driver.store.view(), "q", id).is_some()), [true, false]);
    }
}
