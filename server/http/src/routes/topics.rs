//! The routes for topics and their subscriptions.

use coracle_api::CodeV2::{
    CursorExpired, MessageNotFound, ReceiptStale, SeqMismatch, SessionExpired, SessionRequired,
    SubscriptionBusy, SubscriptionNotFound, TooLarge, TooManyInFlight, TooManyWaiters, TopicFull,
    TopicNotFound, UnsupportedMediaType,
};
use coracle_api::{
    Deleted, HoldFrame, Page, PageV2, Published, Receipts, SettledManyV2, Span, Subscription,
    SubscriptionConfig, Topic, TopicConfig, TopicDeleted, TopicFrame, TopicMessage, TopicMessages,
    TopicReceivedV2,
};
use coracle_app::auth::audit::Audit;

use crate::handlers::topics::publish::{TTL_MAX, TTL_MIN, publish};
use crate::handlers::topics::subscriptions::{VISIBILITY_MAX, VISIBILITY_MIN};
use crate::handlers::topics::{self, messages, receive, subscriptions};
use crate::routes::endpoint::{Endpoint, ResponseContent, RouteGroup, delete, get, post, put};
use crate::routes::params::{
    MERGE, PAGE_OR_WATCH_LIMIT, ParamKind, ParamSpec, REASON, RECEIVER, WAIT, WATCH,
};

const SECOND: Span = Span::from_millis_saturating(1_000);

const TOPIC: ParamSpec = ParamSpec::name("topic")
    .description("The topic's name, made of dot-separated parts.")
    .in_path()
    .example("orders.paid");
const SUBJECT: ParamSpec = ParamSpec::name("topic")
    .description("A topic name, or a pattern in which `*` matches one part and `>` matches the rest.")
    .in_path()
    .example("orders.*");
const SUBSCRIPTION: ParamSpec =
    ParamSpec::name("name").description("The subscription's name.").in_path().example("mailer");
const SEQ: ParamSpec = ParamSpec::number("seq", 1).description("The message's sequence number.").in_path();

const POSITION: &str = "^(new|first|last|[0-9]+|[0-9]{4}-.+)$";
const READ_FROM: &[ParamSpec] = &[
    ParamSpec::number("after", 0)
        .description("The last position seen: a `seq` for a topic, or a revision for a pattern. Reading continues after it.")
        .header("Last-Event-ID", "41"),
    ParamSpec::new("from", ParamKind::Pattern(POSITION))
        .description("Where to start: `new`, `first`, `last`, a `seq` or a timestamp. Without `from` and `after`, a page \
            starts at `first`, and a wait or stream at `new`.")
        .example("first"),
    PAGE_OR_WATCH_LIMIT,
    WATCH,
    ParamSpec::duration("heartbeat", SECOND, crate::request::call::WAIT_MAX).description("The longest silence before the server sends a `progress` frame.").requires("watch=true"),
];
const PUBLISH: &[ParamSpec] = &[
    ParamSpec::name("key").description("The message's key, which `max_per_key` and filters use."),
    ParamSpec::duration("ttl", TTL_MIN, TTL_MAX).description("The message expires after this time."),
    ParamSpec::number("expect_last_seq", 0)
        .description("Publish only if this is the topic's last `seq`. 0 means that nothing has been published since the topic was created.")
        .example("0"),
];
const BATCH: ParamSpec = ParamSpec::flag("batch")
    .description("The body is a batch, `{\"items\":[..]}`, which is published atomically and in order.");
const RECEIVE: &[ParamSpec] = &[
    ParamSpec::new("max", ParamKind::Number(1, 100))
        .description("Maximum number of messages. Defaults to 1."),
    WAIT,
    VISIBILITY,
    ParamSpec::flag("ack").description("Acknowledge the messages on delivery, for at-most-once processing."),
    ParamSpec::text("acks")
        .description("A receipt to acknowledge in the same log entry. Can be repeated.")
        .repeats()
        .example(RECEIPT_EXAMPLE),
];
const VISIBILITY: ParamSpec = ParamSpec::duration("visibility", VISIBILITY_MIN, VISIBILITY_MAX)
    .description("The visibility timeout, after which a message that was not settled is delivered again.");
const RECEIPT: ParamSpec = ParamSpec::text("receipt")
    .description("The receipt of a delivery. Can be repeated, and more receipts can be sent in the body.")
    .repeats()
    .example(RECEIPT_EXAMPLE);
const NACK: &[ParamSpec] = &[
    ParamSpec::duration("delay", Span::ZERO, VISIBILITY_MAX)
        .description("Delay before redelivery. By default, the message is available again immediately."),
    ParamSpec::flag("count")
        .description("With `false`, this delivery does not count toward `max_deliveries`."),
    ParamSpec::flag("fatal").description("Move the message to the dead-letter topic immediately."),
    REASON,
];
const TO: ParamSpec = ParamSpec::new("to", ParamKind::Pattern(POSITION))
    .description("The new position: `new`, `first`, `last`, a `seq` or a timestamp.")
    .required()
    .example("first");
const RECEIPT_EXAMPLE: &str = "r1:goMYKQEBGCo";

pub fn group() -> RouteGroup {
    RouteGroup {
        name: "Topics",
        description: "Publish and subscribe: message logs with dot-separated names, patterns, retention and durable subscriptions.",
        rows: topic_rows().into_iter().chain(subscription_rows()).collect(),
    }
}

#[rustfmt::skip]
fn topic_rows() -> Vec<Endpoint> {
    vec![
        get("/v1/topics", topics::list).summary("List topics, and patterns that have subscriptions.")
            .filtered().with_attention("Include only topics that are full, or have a subscription that lags or whose dead letters are still retained.")
            .paginated().with_long_poll().with_watch::<Topic>().responses::<PageV2<Topic>>(200).problems(&[CursorExpired]),
        get("/v1/topics/{topic}", topics::show).summary("Get a topic's message counts and retention limits.")
            .params(&[SUBJECT]).with_long_poll().with_watch::<Topic>().responses::<Topic>(200).problems(&[TopicNotFound]),
        put("/v1/topics/{topic}", topics::configure).audited(Audit::InFile).summary("Set a topic's retention limits.")
            .description("`max_per_key: 1` turns the topic into a table of current values, without an age limit.")
            .params(&[TOPIC, MERGE]).json::<TopicConfig>().example_body(r#"{"max_age":"1h"}"#).mutating().responses::<Topic>(200).responses::<Topic>(201),
        delete("/v1/topics/{topic}", topics::delete).audited(Audit::InFile).summary("Delete a topic with its messages, limits and subscriptions.")
            .params(&[TOPIC]).mutating().responses::<TopicDeleted>(200).problems(&[TopicNotFound]),
        post("/v1/topics/{topic}/messages", publish).summary("Publish a message, or a batch.")
            .description("The body is the message. `Coracle-Meta-*` headers are stored with it.")
            .params(&[TOPIC]).params(PUBLISH).params(&[BATCH]).mutating().message_body::<coracle_api::PublishBatch>().example_body(r#"{"items":[{"value":"first"}]}"#).responses::<Published>(201)
            .problems(&[TopicFull, SeqMismatch, UnsupportedMediaType]),
        get("/v1/topics/{topic}/messages", messages::list).with_values().summary("Read or watch messages.")
            .description("A position is a `seq` for a topic, and a revision for a pattern. Revisions order the messages of all topics.")
            .params(&[SUBJECT]).with_consistency().params(READ_FROM).params(&[WAIT]).formats(&["json"])
            .responses::<TopicMessages>(200).response_with(304, ResponseContent::None).streams::<TopicFrame>("watch=true").problems(&[TooManyWaiters]),
        get("/v1/topics/{topic}/messages/{seq}", messages::show).with_values().summary("Get one message.")
            .params(&[TOPIC, SEQ]).with_consistency().formats(&["json", "raw"])
            .responses::<TopicMessage>(200).response_with(200, ResponseContent::Value).problems(&[MessageNotFound]),
    ]
}

#[rustfmt::skip]
fn subscription_rows() -> Vec<Endpoint> {
    vec![
        get("/v1/topics/{topic}/subscriptions", subscriptions::list).summary("List the subscriptions of a topic or pattern.")
            .params(&[SUBJECT]).paginated().with_long_poll().responses::<Page<Subscription>>(200).problems(&[CursorExpired]),
        get("/v1/topics/{topic}/subscriptions/{name}", subscriptions::show).summary("Get a subscription with its position and lag.")
            .params(&[SUBJECT, SUBSCRIPTION]).with_consistency().responses::<Subscription>(200).problems(&[SubscriptionNotFound]),
        put("/v1/topics/{topic}/subscriptions/{name}", subscriptions::subscribe).audited(Audit::InFile).summary("Create a durable subscription, or change its settings.")
            .description("A new subscription starts at `from`. An existing one keeps its position.")
            .params(&[SUBJECT, SUBSCRIPTION, MERGE]).json::<SubscriptionConfig>().example_body(r#"{"from":"first"}"#).mutating()
            .responses::<Subscription>(200).responses::<Subscription>(201).problems(&[SubscriptionNotFound]),
        delete("/v1/topics/{topic}/subscriptions/{name}", subscriptions::unsubscribe).audited(Audit::InFile).summary("Delete a subscription.")
            .params(&[SUBJECT, SUBSCRIPTION]).mutating().responses::<Deleted>(200).problems(&[SubscriptionNotFound]),
        post("/v1/topics/{topic}/subscriptions/{name}/receive", receive::receive).with_values().acquiring().summary("Receive messages to acknowledge by receipt.")
            .description("With a session, unsettled messages are redelivered as soon as the session ends. `format=raw` returns \
                one raw message with its receipt in `Coracle-Receipt`, or 204 if there is none.")
            .params(&[SUBJECT, SUBSCRIPTION]).params(RECEIVE).with_lifetime().mutating().formats(&["json", "raw"])
            .raw_headers(&["Coracle-Receipt", "Coracle-Topic", "Coracle-Seq", "Coracle-Deliveries", "Coracle-Valid-For", "Coracle-Session"])
            .responses::<TopicReceivedV2>(200).response_with(200, ResponseContent::Value).response_with(204, ResponseContent::None).streams::<HoldFrame>("hold=true")
            .problems(&[SubscriptionNotFound, SubscriptionBusy, SessionRequired, SessionExpired, TooManyInFlight, TooManyWaiters]),
        post("/v1/topics/{topic}/subscriptions/{name}/ack", subscriptions::ack).summary("Acknowledge deliveries.")
            .params(&[SUBJECT, SUBSCRIPTION, RECEIPT]).example_query(RECEIPT_QUERY_EXAMPLE).json::<Receipts>().mutating()
            .responses::<SettledManyV2>(200).problems(&[ReceiptStale, SubscriptionNotFound]),
        post("/v1/topics/{topic}/subscriptions/{name}/nack", subscriptions::nack).summary("Requeue deliveries.")
            .params(&[SUBJECT, SUBSCRIPTION, RECEIPT]).params(NACK).example_query(RECEIPT_QUERY_EXAMPLE).json::<Receipts>().mutating()
            .responses::<SettledManyV2>(200).problems(&[ReceiptStale, SubscriptionNotFound]),
        post("/v1/topics/{topic}/subscriptions/{name}/renew", subscriptions::renew).summary("Extend the visibility timeout of deliveries.")
            .params(&[SUBJECT, SUBSCRIPTION, RECEIPT, VISIBILITY]).example_query(RECEIPT_QUERY_EXAMPLE).json::<Receipts>().mutating()
            .responses::<SettledManyV2>(200).problems(&[ReceiptStale, SubscriptionNotFound]),
        get("/v1/topics/{topic}/subscriptions/{name}/receipts", subscriptions::session_receipts).summary("Get the receipts of the deliveries that are attached to a session.")
            .description("Use this to recover deliveries whose response was lost: `nack` the receipts that the session's owner does not know.")
            .params(&[SUBJECT, SUBSCRIPTION, RECEIVER]).with_consistency().responses::<Receipts>(200).problems(&[SessionExpired, SubscriptionNotFound]),
        post("/v1/topics/{topic}/subscriptions/{name}/seek", subscriptions::seek).audited(Audit::InFile).summary("Move a subscription to another position and discard its outstanding deliveries.")
            .params(&[SUBJECT, SUBSCRIPTION, TO]).mutating().responses::<Subscription>(200).problems(&[SubscriptionNotFound, TooLarge]),
    ]
}

const RECEIPT_QUERY_EXAMPLE: &str = "receipt=r1:goMYKQEBGCo";
