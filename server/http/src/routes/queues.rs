//! The routes for queues.

use coracle_api::CodeV2::{
    CursorExpired, FenceStale, MessageNotFound, NotConsumer, NotImplemented, QueueFull, QueueKindMismatch,
    QueueNotEmpty, QueueNotFound, ReceiptStale, SessionExpired, SessionRequired, TooManyWaiters,
    UnsupportedMediaType,
};
use coracle_api::queue::{
    Consuming, Controlled, CountV2, Message, QueueConfigV2, QueueFlow, QueueV2, ReceivedV2, Sent,
    SentOneOrMany,
};
use coracle_api::{Deleted, HoldFrame, PageV2, Receipts, SettledManyV2, Span};
use coracle_app::auth::audit::Audit;
use coracle_recipes::queue::{MAX_DURATION, MAX_RECEIVE_BATCH, MIN_VISIBILITY};
use coracle_store::limits::VALUE_BYTES;

use crate::handlers::queues;
use crate::routes::endpoint::{Endpoint, ResponseContent, RouteGroup, delete, get, post, put};
use crate::routes::params::{
    CONTAINS, HOLD, ON_DISCONNECT, OWNER, ParamKind, ParamSpec, REASON, RECEIVER, SESSION, TO, WAIT,
};

const LONGEST: Span = Span::from_millis_saturating(MAX_DURATION.0);
const SHORTEST: Span = Span::from_millis_saturating(MIN_VISIBILITY.0);

const SEND: &[ParamSpec] = &[
    ParamSpec::new("priority", ParamKind::Number(0, 9)).description("In a queue of kind `priority`, messages with a higher priority are delivered first."),
    ParamSpec::name("group").description("The message group. By default, one message of a group is in flight at a time."),
    ParamSpec::duration("delay", Span::ZERO, LONGEST).description("Do not deliver the message before this much time has passed."),
    ParamSpec::duration("ttl", Span::ZERO, LONGEST)
        .description("The message expires after this time. In a barrier queue, the item is instead attached to a private session with this TTL.")
        .example("1h"),
    ParamSpec::name("dedup_id").description("A message with the same ID is a duplicate within the queue's `dedup_window` or, with `dedup=while_waiting`, until the first is delivered."),
    ParamSpec::name("id").description("The producer's ID for an item in a barrier queue, which counts once per generation."),
    ParamSpec::session("session").description("In a barrier queue, withdraw the item if this session ends before the release."),
    HOLD,
    ON_DISCONNECT,
    ParamSpec::flag("batch").description("The body is a batch, `{\"items\":[..]}`, which is added atomically and in order."),
    WAIT,
];
const RECEIVING: &[ParamSpec] = &[
    ParamSpec::new("max", ParamKind::Number(1, MAX_RECEIVE_BATCH as u64))
        .description("Maximum number of messages. Defaults to 1."),
    ParamSpec::duration("visibility", SHORTEST, LONGEST).description(
        "The visibility timeout, after which messages that were not settled can be delivered again.",
    ),
    ParamSpec::flag("ack").description("Acknowledge the messages on delivery, for at-most-once processing."),
    ParamSpec::number("after", 0)
        .description("The last generation seen, in a barrier queue with `delivery=broadcast`."),
    ParamSpec::text("acks")
        .description("Receipts to acknowledge in the same log entry.")
        .repeats()
        .example("r1:812-0.830"),
    OWNER.description("Human-readable name of the receiver, shown on its messages while they are in flight."),
    WAIT,
];
const RECEIPT: ParamSpec = ParamSpec::text("receipt")
    .description(
        "The receipt of a delivery. Receipts can also be sent in the body, as `{\"receipts\":[..]}`.",
    )
    .repeats()
    .example("r1:812-0.830");
const WITH_RECEIPT: ParamSpec = ParamSpec::flag("with_receipt")
    .description("Include the receipt of the current delivery, with which an operator can `nack` one that hangs. Not for a watch.");
const NACK: &[ParamSpec] = &[
    RECEIPT,
    ParamSpec::duration("delay", Span::ZERO, LONGEST)
        .description("Delay before redelivery, instead of the queue's backoff."),
    ParamSpec::flag("count")
        .description("With `false`, this delivery does not count toward `max_deliveries`."),
    ParamSpec::flag("fatal").description("Move the message to the dead-letter queue immediately."),
    REASON,
];
const MESSAGE_ID: ParamSpec = ParamSpec::new("id", ParamKind::Pattern("^[0-9]+-[0-9]+$")).example("812-0");
const ID: ParamSpec = MESSAGE_ID.description("The message's ID.").in_path();
const SEARCH: &[ParamSpec] = &[
    MESSAGE_ID.description("Include only the message with this ID, or the dead letter that had it in its original queue."),
    ParamSpec::name("group").description("Include only the messages of this group, and the dead letters that belonged to it."),
    CONTAINS.description("Include only messages with this text, ignoring case, in the value, an ID, the group, a header or the failure reason."),
    ParamSpec::new("preview", ParamKind::Number(0, VALUE_BYTES as u64))
        .description("Return at most this many bytes of each value, and its full size as `value_size`."),
];
const STATE: ParamSpec = ParamSpec::word("state", &["ready", "blocked", "delayed", "in_flight", "held", "dead"])
    .description("Include only messages in this state. `ready` lists them in delivery order, and `dead` lists the dead-letter queue.");
const TOKEN: ParamSpec =
    ParamSpec::number("token", 1).description("The fencing token of the claim named in `barrier.guard`.");

pub fn group() -> RouteGroup {
    RouteGroup {
        name: "Queues",
        description: "Ordered messages, delivered to the receiver that has waited longest and acknowledged by receipt. A \
            barrier queue holds its messages until a condition is met, then releases them together.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/queues", queues::list).with_values().summary("List queues.")
            .filtered().with_attention("Include only queues that are paused, or have a problem such as dead letters, a hung delivery or no consumer.")
            .paginated().with_long_poll().with_watch::<QueueV2>().responses::<PageV2<QueueV2>>(200).problems(&[CursorExpired]),
        get("/v1/queues/{name}", queues::show).with_values().summary("Get a queue's configuration, message counts and waiting receivers.")
            .with_long_poll().with_watch::<QueueV2>().responses::<QueueV2>(200).problems(&[QueueNotFound]),
        put("/v1/queues/{name}", queues::configure).audited(Audit::InFile).with_values().summary("Configure a queue.")
            .json::<QueueConfigV2>().example_body(r#"{"visibility":"1m","max_deliveries":3}"#).mutating()
            .responses::<QueueV2>(200).responses::<QueueV2>(201).problems(&[QueueNotEmpty, QueueKindMismatch, NotImplemented]),
        post("/v1/queues/{name}/flow", queues::change_flow).audited(Audit::InFile).with_values().summary("Change a queue's flow control, and keep its other settings.")
            .json::<QueueFlow>().example_body(r#"{"max_in_flight":20}"#).mutating().responses::<QueueV2>(200).problems(&[QueueKindMismatch, NotImplemented]),
        delete("/v1/queues/{name}", queues::delete).audited(Audit::InFile).summary("Delete a queue with all its messages.")
            .mutating().responses::<Deleted>(200).problems(&[QueueNotFound, QueueNotEmpty]),
        get("/v1/queues/{name}/messages", queues::messages).with_values().summary("List messages without receiving them.")
            .params(&[STATE, ParamSpec::number("generation", 1).description("Include only the items of this generation of a barrier queue, in order.")])
            .params(SEARCH)
            .description("A page with `id`, `group` or `contains` examines at most 10,000 messages or 8 MiB, so it can be empty and still have `next_cursor`. \
                These filters and `preview` cannot be combined with `watch`. In a watch with `state`, events report that a message `entered` or `left` that state.")
            .paginated().with_long_poll().with_watch::<Message>().responses::<PageV2<Message>>(200).problems(&[CursorExpired]),
        post("/v1/queues/{name}/messages", queues::send).summary("Send the body as a message.")
            .description("With `wait` in a barrier queue with `delivery=self`, 202 means that the item was added but its turn has not come.")
            .params(SEND).message_body::<coracle_api::queue::SendMany>().example_body(r#"{"items":[{"value":"hello"}]}"#).mutating().responses::<Sent>(200).responses::<SentOneOrMany>(201).responses::<Sent>(202).streams::<HoldFrame>("hold=true")
            .problems(&[QueueFull, QueueKindMismatch, SessionExpired, MessageNotFound, UnsupportedMediaType]),
        get("/v1/queues/{name}/messages/{id}", queues::message).with_values().summary("Get one message without receiving it.")
            .params(&[ID, WITH_RECEIPT]).with_long_poll().with_watch::<Message>().responses::<Message>(200).problems(&[MessageNotFound]),
        delete("/v1/queues/{name}/messages/{id}", queues::remove).audited(Audit::InFile).summary("Delete one message, in any state.")
            .params(&[ID]).mutating().responses::<Deleted>(200).problems(&[MessageNotFound]),
        post("/v1/queues/{name}/receive", queues::receive).with_values().acquiring().summary("Receive messages, or wait for them.")
            .description("With a session, the delivery lasts as long as the session. With `format=raw`, 204 means that there is no message.")
            .params(RECEIVING).with_lifetime().formats(&["json", "raw"]).mutating()
            .raw_headers(&["Coracle-Receipt", "Coracle-Message-Id", "Coracle-Deliveries", "Coracle-Valid-For", "Coracle-Meta-Name"])
            .responses::<ReceivedV2>(200).response_with(200, ResponseContent::Value).response_with(204, ResponseContent::None).streams::<HoldFrame>("hold=true")
            .problems(&[SessionRequired, SessionExpired, TooManyWaiters, QueueKindMismatch]),
        post("/v1/queues/{name}/ack", queues::ack).summary("Acknowledge deliveries, which removes their messages.")
            .params(&[RECEIPT]).example_query("receipt=r1:812-0.830").json::<Receipts>().mutating().responses::<SettledManyV2>(200).problems(&[ReceiptStale]),
        post("/v1/queues/{name}/nack", queues::nack).summary("Requeue deliveries now or later, or move them to the dead-letter queue.")
            .params(NACK).example_query("receipt=r1:812-0.830").json::<Receipts>().mutating().responses::<SettledManyV2>(200).problems(&[ReceiptStale]),
        post("/v1/queues/{name}/renew", queues::renew).summary("Restart the visibility timeout of deliveries.")
            .params(&[RECEIPT, ParamSpec::duration("visibility", SHORTEST, LONGEST).description("The new visibility timeout, instead of the queue's.")])
            .example_query("receipt=r1:812-0.830").json::<Receipts>().mutating().responses::<SettledManyV2>(200).problems(&[ReceiptStale]),
        get("/v1/queues/{name}/receipts", queues::receipts).summary("Get the receipts of the deliveries that are attached to a session.")
            .description("Use this to recover deliveries whose response was lost: `nack` the receipts that the session's owner does not know.")
            .params(&[RECEIVER]).with_consistency().responses::<Receipts>(200).problems(&[SessionExpired]),
        post("/v1/queues/{name}/purge", queues::purge).audited(Audit::InFile).summary("Delete the waiting messages that were sent before this request.")
            .params(&[ParamSpec::flag("in_flight").description("Also delete messages that are in flight.")]).mutating().responses::<CountV2>(200),
        post("/v1/queues/{name}/redrive", queues::redrive).audited(Audit::InFile).summary("Move dead letters back to their original queues.")
            .description("The path names the original queue, or a dead-letter queue whose name ends in `.dead`.")
            .params(&[
                MESSAGE_ID.description("Move only these dead letters, at most 50. The response lists those that were not moved in `skipped`. Cannot be combined with `rate` or `limit`.").repeats(),
                ParamSpec::name("to").description("Move them to this queue instead."),
                ParamSpec::new("rate", ParamKind::Number(1, 100_000)).description("Maximum number of messages per second."),
                ParamSpec::number("limit", 1).description("Maximum number of messages to move."),
            ]).mutating().responses::<CountV2>(200).problems(&[QueueNotFound]),
        post("/v1/queues/{name}/open", queues::open).audited(Audit::InFile).summary("Resume delivery, or signal or release the filling generation of a barrier queue.")
            .params(&[ParamSpec::name("signal").description("The signal to send to the filling generation.").example("go"), ParamSpec::flag("now").description("Release the filling generation now, regardless of its conditions."), TOKEN.requires("now=true")])
            .mutating().responses::<Controlled>(200).problems(&[QueueKindMismatch, FenceStale]),
        post("/v1/queues/{name}/close", queues::close).audited(Audit::InFile).summary("Pause delivery while still accepting messages.")
            .mutating().responses::<Controlled>(200),
        post("/v1/queues/{name}/break", queues::break_generation).audited(Audit::InFile).summary("End the filling generation without releasing it.")
            .params(&[REASON, TOKEN, ParamSpec::word("items", &["carry_over", "dead_letter", "drop"]).description("What to do with the generation's items.")])
            .mutating().responses::<Controlled>(200).problems(&[QueueKindMismatch, FenceStale]),
        post("/v1/queues/{name}/transfer", queues::transfer).summary("Make another session the single active consumer.")
            .params(&[SESSION, TO]).mutating().responses::<Consuming>(200).problems(&[NotConsumer, SessionExpired]),
    ]
}
