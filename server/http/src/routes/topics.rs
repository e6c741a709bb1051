//! The routes for topics and their subscriptions.

use coracle_api::Code::{
    CursorExpired, MessageNotFound, ReceiptStale, SeqMismatch, SessionExpired, SessionRequired,
    SubscriptionBusy, SubscriptionNotFound, TooLarge, TooManyInFlight, TooManyWaiters, TopicFull,
    TopicNotFound, UnsupportedMediaType,
};
use coracle_api::{
    Deleted, HoldFrame, Page, Published, Receipts, SettledMany, Span, Subscription, SubscriptionConfig,
    Topic, TopicConfig, TopicDeleted, TopicFrame, TopicMessage, TopicMessages, TopicReceived,
};

use crate::routes::endpoint::{Content, Endpoint, Family, delete, get, post, put};
use crate::routes::params::{Kind, LIMIT_OF_BOTH, MERGE, PREFIX, Param, REASON, WAIT, WATCH};
use crate::topics::publish::{TTL_MAX, TTL_MIN, publish};
use crate::topics::subscriptions::{VISIBILITY_MAX, VISIBILITY_MIN};
use crate::topics::{self, messages, receive, subscriptions};

const SECOND: Span = Span::from_millis_saturating(1_000);

const TOPIC: Param = Param::name("topic")
    .says("The topic's name, made of dot-separated parts.")
    .in_path()
    .example("orders.paid");
const SUBJECT: Param = Param::name("topic")
    .says("A topic name, or a pattern in which `*` matches one part and `>` matches the rest.")
    .in_path()
    .example("orders.*");
const SUBSCRIPTION: Param = Param::name("name").says("The subscription's name.").in_path().example("mailer");
const SEQ: Param = Param::number("seq", 1).says("The message's sequence number.").in_path();

const POSITION: &str = "^(new|first|last|[0-9]+|[0-9]{4}-.+)$";
const READ_FROM: &[Param] = &[
    Param::number("after", 0)
        .says("The last position seen: a `seq` for a topic, or a revision for a pattern. Reading continues after it.")
        .twin("Last-Event-ID", "41"),
    Param::new("from", Kind::Pattern(POSITION))
        .says("Where to start: `new`, `first`, `last`, a `seq` or a timestamp. Without `from` and `after`, a page \
            starts at `first`, and a wait or stream at `new`.")
        .example("first"),
    LIMIT_OF_BOTH,
    WATCH,
    Param::duration("heartbeat", SECOND, crate::ask::call::WAIT_MAX).says("The longest silence before the server sends a `progress` frame.").with("watch=true"),
];
const PUBLISH: &[Param] = &[
    Param::name("key").says("The message's key, which `max_per_key` and filters use."),
    Param::duration("ttl", TTL_MIN, TTL_MAX).says("The message expires after this time."),
    Param::number("expect_last_seq", 0)
        .says("Publish only if this is the topic's last `seq`. 0 means that nothing has been published since the topic was created.")
        .example("0"),
];
const BATCH: Param = Param::flag("batch")
    .says("The body is a batch, `{\"items\":[..]}`, which is published atomically and in order.");
const RECEIVE: &[Param] = &[
    Param::new("max", Kind::Number(1, 100)).says("Maximum number of messages. Defaults to 1."),
    WAIT,
    VISIBILITY,
    Param::flag("ack").says("Acknowledge the messages on delivery, for at-most-once processing."),
    Param::text("acks")
        .says("A receipt to acknowledge in the same log entry. Can be repeated.")
        .repeats()
        .example(A_RECEIPT),
];
const VISIBILITY: Param = Param::duration("visibility", VISIBILITY_MIN, VISIBILITY_MAX)
    .says("The visibility timeout, after which a message that was not settled is delivered again.");
const RECEIPT: Param = Param::text("receipt")
    .says("The receipt of a delivery. Can be repeated, and more receipts can be sent in the body.")
    .repeats()
    .example(A_RECEIPT);
const NACK: &[Param] = &[
    Param::duration("delay", Span::ZERO, VISIBILITY_MAX)
        .says("Delay before redelivery. By default, the message is available again immediately."),
    Param::flag("count").says("With `false`, this delivery does not count toward `max_deliveries`."),
    Param::flag("fatal").says("Move the message to the dead-letter topic immediately."),
    REASON,
];
const TO: Param = Param::new("to", Kind::Pattern(POSITION))
    .says("The new position: `new`, `first`, `last`, a `seq` or a timestamp.")
    .required()
    .example("first");
const A_RECEIPT: &str = "r1:goMYKQEBGCo";

pub fn family() -> Family {
    Family {
        name: "Topics",
        says: "Publish and subscribe: message logs with dot-separated names, patterns, retention and durable subscriptions.",
        rows: topic_rows().into_iter().chain(subscription_rows()).collect(),
    }
}

#[rustfmt::skip]
fn topic_rows() -> Vec<Endpoint> {
    vec![
        get("/v1/topics", topics::list).says("List topics, and patterns that have subscriptions.")
            .takes(&[PREFIX]).pages().waits().watches::<Topic>().answers::<Page<Topic>>(200).problems(&[CursorExpired]),
        get("/v1/topics/{topic}", topics::show).says("Get a topic's message counts and retention limits.")
            .takes(&[SUBJECT]).waits().watches::<Topic>().answers::<Topic>(200).problems(&[TopicNotFound]),
        put("/v1/topics/{topic}", topics::configure).says("Set a topic's retention limits.")
            .more("`max_per_key: 1` turns the topic into a table of current values, without an age limit.")
            .takes(&[TOPIC, MERGE]).json::<TopicConfig>().sample(r#"{"max_age":"1h"}"#).changes().answers::<Topic>(200).answers::<Topic>(201),
        delete("/v1/topics/{topic}", topics::delete).says("Delete a topic with its messages, limits and subscriptions.")
            .takes(&[TOPIC]).changes().answers::<TopicDeleted>(200).problems(&[TopicNotFound]),
        post("/v1/topics/{topic}/messages", publish).says("Publish a message, or a batch.")
            .more("The body is the message. `Coracle-Meta-*` headers are stored with it.")
            .takes(&[TOPIC]).takes(PUBLISH).takes(&[BATCH]).changes().value().sample(r#"{"items":[{"value":"first"}]}"#).answers::<Published>(201)
            .problems(&[TopicFull, SeqMismatch, UnsupportedMediaType]),
        get("/v1/topics/{topic}/messages", messages::list).says("Read or watch messages.")
            .more("A position is a `seq` for a topic, and a revision for a pattern. Revisions order the messages of all topics.")
            .takes(&[SUBJECT]).reads().takes(READ_FROM).takes(&[WAIT]).formats(&["json"])
            .answers::<TopicMessages>(200).answers_with(304, Content::None).streams::<TopicFrame>("watch=true").problems(&[TooManyWaiters]),
        get("/v1/topics/{topic}/messages/{seq}", messages::show).says("Get one message.")
            .takes(&[TOPIC, SEQ]).reads().formats(&["json", "raw"])
            .answers::<TopicMessage>(200).answers_with(200, Content::Value).problems(&[MessageNotFound]),
    ]
}

#[rustfmt::skip]
fn subscription_rows() -> Vec<Endpoint> {
    vec![
        get("/v1/topics/{topic}/subscriptions", subscriptions::list).says("List the subscriptions of a topic or pattern.")
            .takes(&[SUBJECT]).pages().waits().answers::<Page<Subscription>>(200).problems(&[CursorExpired]),
        get("/v1/topics/{topic}/subscriptions/{name}", subscriptions::show).says("Get a subscription with its position and lag.")
            .takes(&[SUBJECT, SUBSCRIPTION]).reads().answers::<Subscription>(200).problems(&[SubscriptionNotFound]),
        put("/v1/topics/{topic}/subscriptions/{name}", subscriptions::subscribe).says("Create a durable subscription, or change its settings.")
            .more("A new subscription starts at `from`. An existing one keeps its position.")
            .takes(&[SUBJECT, SUBSCRIPTION, MERGE]).json::<SubscriptionConfig>().sample(r#"{"from":"first"}"#).changes()
            .answers::<Subscription>(200).answers::<Subscription>(201).problems(&[SubscriptionNotFound]),
        delete("/v1/topics/{topic}/subscriptions/{name}", subscriptions::unsubscribe).says("Delete a subscription.")
            .takes(&[SUBJECT, SUBSCRIPTION]).changes().answers::<Deleted>(200).problems(&[SubscriptionNotFound]),
        post("/v1/topics/{topic}/subscriptions/{name}/receive", receive::receive).says("Receive messages to acknowledge by receipt.")
            .more("With a session, unsettled messages are redelivered as soon as the session ends. `format=raw` returns \
                one raw message with its receipt in `Coracle-Receipt`, or 204 if there is none.")
            .takes(&[SUBJECT, SUBSCRIPTION]).takes(RECEIVE).trio().changes().formats(&["json", "raw"])
            .answers::<TopicReceived>(200).answers_with(200, Content::Value).answers_with(204, Content::None).streams::<HoldFrame>("hold=true")
            .problems(&[SubscriptionNotFound, SubscriptionBusy, SessionRequired, SessionExpired, TooManyInFlight, TooManyWaiters]),
        post("/v1/topics/{topic}/subscriptions/{name}/ack", subscriptions::ack).says("Acknowledge deliveries.")
            .takes(&[SUBJECT, SUBSCRIPTION, RECEIPT]).needs(NEEDS).json::<Receipts>().changes()
            .answers::<SettledMany>(200).problems(&[ReceiptStale, SubscriptionNotFound]),
        post("/v1/topics/{topic}/subscriptions/{name}/nack", subscriptions::nack).says("Requeue deliveries.")
            .takes(&[SUBJECT, SUBSCRIPTION, RECEIPT]).takes(NACK).needs(NEEDS).json::<Receipts>().changes()
            .answers::<SettledMany>(200).problems(&[ReceiptStale, SubscriptionNotFound]),
        post("/v1/topics/{topic}/subscriptions/{name}/renew", subscriptions::renew).says("Extend the visibility timeout of deliveries.")
            .takes(&[SUBJECT, SUBSCRIPTION, RECEIPT, VISIBILITY]).needs(NEEDS).json::<Receipts>().changes()
            .answers::<SettledMany>(200).problems(&[ReceiptStale, SubscriptionNotFound]),
        post("/v1/topics/{topic}/subscriptions/{name}/seek", subscriptions::seek).says("Move a subscription to another position and discard its outstanding deliveries.")
            .takes(&[SUBJECT, SUBSCRIPTION, TO]).changes().answers::<Subscription>(200).problems(&[SubscriptionNotFound, TooLarge]),
    ]
}

const NEEDS: &str = "receipt=r1:goMYKQEBGCo";
