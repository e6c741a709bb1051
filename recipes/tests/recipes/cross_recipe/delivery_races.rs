//! Tests races on a single receive from a queue or subscription. Every pair and triple of events is applied in every
//! order.
//!
//! At the start, a message has been delivered to a request with an idempotency key. Whatever happens next, the message
//! must be with exactly one receiver or be done.

use coracle_recipes::{Operation, Outcome, queue, topic};
use coracle_store::{Action, Attach, Command, ContentType, IdempotencyKey, Millis, Principal, SessionId};
use coracle_test_support::property;

use crate::driver::{Driver, message};

const VISIBILITY: Option<Millis> = Some(Millis(5_000));

/// The operations on one delivery.
struct Delivery {
    give_back: Operation,
    renew: Operation,
    ack: Operation,
}

/// A function that receives one message.
type Receive = fn(&mut Driver, Attach) -> Option<Delivery>;

fn queues(driver: &mut Driver) -> Receive {
    use coracle_recipes::queue::Operation::{Ack, Nack, Receive, Renew, Send};
    driver
        .run(
            &Send(queue::Send {
                queue: "q".into(),
                messages: vec![message()],
                attach: Attach::None,
                generation: None,
                replaces: None,
            })
            .into(),
        )
        .unwrap();
    |driver, attach| {
        let terms = queue::QueueReceiveOptions {
            max: 1,
            visibility: VISIBILITY,
            bound: true,
            at_most_once: false,
            node: None,
        };
        let receive =
            queue::Receive { queue: "q".into(), terms, attach, wait: false, acks: Vec::new(), owner: None };
        let Ok(Outcome::Queue(queue::Outcome::Delivered(got))) = driver.run(&Receive(receive).into()) else {
            panic!("refused")
        };
        let receipt = got.messages.first().map(|it| queue::Receipt { id: it.id, delivery: it.delivery })?;
        let of = || queue::Receipts { queue: "q".into(), receipts: vec![receipt], all: false };
        let give_back = Nack(of(), queue::Nack { uncounted: true, ..queue::Nack::default() }).into();
        Some(Delivery { give_back, renew: Renew(of(), VISIBILITY).into(), ack: Ack(of()).into() })
    }
}

fn subscriptions(driver: &mut Driver) -> Receive {
    use coracle_recipes::topic::Operation::{Publish, Receive, Settle, Subscribe};
    fn name() -> topic::SubscriptionName {
        topic::SubscriptionName { subject: "t".into(), name: "s".into() }
    }
    driver
        .run(
            &Subscribe { name: name(), settings: topic::Settings::default(), start: topic::Start::First }
                .into(),
        )
        .unwrap();
    let headers = Vec::new();
    let content_type = ContentType::Text;
    let body = Vec::new().into();
    let messages = vec![topic::NewTopicMessage {
        key: None,
        ttl: None,
        headers,
        content_type,
        body,
        dead: None,
        trace: None,
    }];
    driver
        .run(&Publish(topic::Publish { topic: "t".into(), messages, expect_last_seq: None }).into())
        .unwrap();
    |driver, attach| {
        let receive = topic::Receive {
            from: name(),
            attach,
            max: 1,
            visibility: VISIBILITY,
            acks: Vec::new(),
            ack: false,
            owner: None,
        };
        let Ok(Outcome::Topic(topic::Outcome::Received(got))) = driver.run(&Receive(receive).into()) else {
            panic!("refused")
        };
        let receipt = got.deliveries.first()?.receipt;
        let settle = |how| Settle { name: name(), receipts: vec![receipt], how }.into();
        let give_back =
            settle(topic::Settle::Nack(topic::Nack { uncounted: true, ..topic::Nack::default() }));
        Some(Delivery {
            give_back,
            renew: settle(topic::Settle::Renew(VISIBILITY)),
            ack: settle(topic::Settle::Ack),
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Event {
    GivenUp,
    Repeated,
    Renewed,
    TimedOut,
    SessionClosed,
    Acknowledged,
    AskedByAnother,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum With {
    Us,
    Nobody,
    Another,
    Done,
}

/// Applies `action` under the idempotency key that the first request's cleanup and its retry compete for. Returns true
/// for whichever comes first.
fn is_first(driver: &mut Driver, action: Action) -> bool {
    let idempotency = Some(IdempotencyKey { key: "back".into(), fingerprint: 0 });
    !driver
        .command(&Command { principal: Principal("ann".into()), idempotency, guards: Vec::new(), action })
        .replayed
}

#[test]
fn message_has_one_receiver_or_is_settled_in_every_ordering() {
    use Event::{Acknowledged, AskedByAnother, GivenUp, Renewed, Repeated, SessionClosed, TimedOut};
    let events = [GivenUp, Repeated, Renewed, TimedOut, SessionClosed, Acknowledged, AskedByAnother];
    let pairs = events.into_iter().flat_map(|one| events.map(|two| (one, two)));
    let orders = pairs.flat_map(|(one, two)| events.map(|three| [one, two, three, AskedByAnother]));
    for order in orders.step_by(property::stride()) {
        for (name, fill) in [("queue", queues as fn(&mut Driver) -> Receive), ("subscription", subscriptions)]
        {
            let mut driver = Driver::new();
            assert!(driver.open(1));
            assert!(driver.open(2));
            let receive = fill(&mut driver);
            let ours = receive(&mut driver, Attach::Session(SessionId(1))).expect("a message");
            let mut with = With::Us;
            let mut is_decided = false;
            for event in order {
                let story = format!("{name}: {event:?} of {order:?}, with {with:?}");
                match event {
                    GivenUp => {
                        assert_eq!(is_first(&mut driver, Action::One(ours.give_back.encode())), !is_decided);
                    }
                    Repeated => assert_eq!(is_first(&mut driver, Action::Noop), !is_decided),
                    Renewed => assert!(driver.run(&ours.renew).is_ok(), "{story}"),
                    Acknowledged => assert!(driver.run(&ours.ack).is_ok(), "{story}"),
                    // Past any back-off, too.
                    TimedOut => (0..2).for_each(|_| driver.wait(600_000)),
                    SessionClosed => _ = driver.close(&[1]),
                    AskedByAnother => {
                        let got = receive(&mut driver, Attach::Session(SessionId(2)));
                        assert_eq!(got.is_some(), with == With::Nobody, "{story}");
                    }
                }
                with = match (event, with) {
                    (GivenUp, With::Us) if !is_decided => With::Nobody,
                    (TimedOut, With::Us | With::Another) | (SessionClosed, With::Us) => With::Nobody,
                    (Acknowledged, With::Us) => With::Done,
                    (AskedByAnother, With::Nobody) => With::Another,
                    _ => with,
                };
                is_decided |= matches!(event, GivenUp | Repeated);
            }
        }
    }
}
