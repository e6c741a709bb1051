//! Measures topics and their subscriptions.

use coracle_recipes::topic::{
    self, MessagePosition, NewTopicMessage, Operation, Outcome, Publish, Receipt, Receive, Retention,
    ScanLimits, Settings, Settle, Start, SubscriptionName,
};
use coracle_recipes::{Operation as Any, Outcome as Of};
use coracle_store::{Attach, ContentType, Revision, Timestamp};

use crate::fixture::{Fixture, VALUE};
use crate::meter::Meter;
use crate::stored_data::scattered_index;

const FEW: usize = 5_000;
const PAGE: usize = 20;
const REACH: ScanLimits =
    ScanLimits { messages: PAGE, bytes: usize::MAX, scanned: 2_048, whole_revisions: false };

fn run(fixture: &mut Fixture, operation: Operation) -> Outcome {
    match fixture.run(&Any::Topic(operation)) {
        Of::Topic(outcome) => outcome,
        other => panic!("{other:?}"),
    }
}

fn publish(fixture: &mut Fixture, topic: &str, count: usize) {
    let content_type = ContentType::Text;
    let body = VALUE.into();
    let draft = NewTopicMessage {
        key: None,
        ttl: None,
        headers: Vec::new(),
        content_type,
        body,
        dead: None,
        trace: None,
    };
    let messages = vec![draft; count];
    run(fixture, Operation::Publish(Publish { topic: topic.into(), messages, expect_last_seq: None }));
}

fn keep(fixture: &mut Fixture, max_messages: Option<u64>) {
    let retention = Retention { max_bytes: None, max_messages, ..Retention::default() };
    run(fixture, Operation::Configure("orders.paid".into(), Some(retention)));
}

fn subscribe(fixture: &mut Fixture, subject: &str, name: &str) -> SubscriptionName {
    let name = SubscriptionName { subject: subject.into(), name: name.into() };
    run(
        fixture,
        Operation::Subscribe { name: name.clone(), settings: Settings::default(), start: Start::First },
    );
    name
}

fn receive(fixture: &mut Fixture, from: &SubscriptionName) -> Vec<Receipt> {
    let from = from.clone();
    let attach = Attach::None;
    let acks = Vec::new();
    let receive = Receive { from, attach, max: 1, visibility: None, acks, ack: false, owner: None };
    let Outcome::Received(received) = run(fixture, Operation::Receive(receive)) else { panic!("nothing") };
    received.deliveries.iter().map(|delivery| delivery.receipt).collect()
}

pub fn topics(count: usize, meter: &mut Meter) {
    let mut fixture = Fixture::new();
    let half = count / 2;
    let few = meter.times(FEW).min(count / 10);
    keep(&mut fixture, None);
    // In batches of fifty, and so many batches a topic of the others.
    let batch = half.min(50);
    fixture.repeat(half / batch, |fixture, number| {
        publish(fixture, "orders.paid", batch);
        publish(fixture, &format!("other.{}", number / 20), batch);
    });

    meter.measure("publish", few, |_| publish(&mut fixture, "orders.paid", 1));
    fixture.discard_history();

    let kept = topic::newest(fixture.view(), "orders.paid").seq;
    keep(&mut fixture, Some(kept));
    meter.measure("publish, and drop the oldest", few, |_| publish(&mut fixture, "orders.paid", 1));
    fixture.discard_history();

    let view = fixture.view();
    let last = topic::newest(view, "orders.paid").seq;
    let newest = view.revision().0;
    meter.measure("read 20 messages", few / 5, |number| {
        let after =
            MessagePosition::after_seq(last - scattered_index(number, half - PAGE) as u64 - PAGE as u64);
        assert_eq!(topic::read_after(view, "orders.paid", after, REACH).found.len(), PAGE);
    });
    meter
        .measure("find a time", few, |_| {
            assert!(topic::before_time(view, "orders.*", Timestamp(1)).revision < view.revision());
        })
        .grows("halves what is left, step by step");

    let name = subscribe(&mut fixture, "orders.*", "s");
    let start = Start::After(MessagePosition::after(Revision(newest - 2 * few as u64 + 1)));
    run(&mut fixture, Operation::Seek(name.clone(), start));

    let mut receipts = Vec::new();
    meter.measure("receive from a subscription to a pattern", few, |_| {
        receipts.extend(receive(&mut fixture, &name));
    });
    meter.measure("acknowledge", few, |_| {
        let receipts = vec![receipts.pop().expect("received")];
        run(&mut fixture, Operation::Settle { name: name.clone(), receipts, how: Settle::Ack });
    });
}

/// Measures with many subscriptions, one percent of which match the topic.
pub fn subscriptions(count: usize, meter: &mut Meter) {
    let mut fixture = Fixture::new();
    fixture.repeat(count, |fixture, number| {
        let subject = if number % 100 == 0 { "orders.>".into() } else { format!("other.{number}.>") };
        subscribe(fixture, &subject, &format!("s{number}"));
    });
    meter.measure("publish", FEW, |_| publish(&mut fixture, "orders.1.paid", 1));
    let name = SubscriptionName { subject: "orders.>".into(), name: "s0".into() };
    meter.measure("receive", FEW, |_| assert_eq!(receive(&mut fixture, &name).len(), 1));
    meter.measure("subscribe", FEW.min(100), |number| {
        subscribe(&mut fixture, "new.>", &format!("n{number}"));
    });
}
