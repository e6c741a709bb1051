//! The routes for queues.

use coracle_api::Code::{
    CursorExpired, FenceStale, MessageNotFound, NotConsumer, QueueFull, QueueKindMismatch, QueueNotEmpty,
    QueueNotFound, ReceiptStale, SessionExpired, SessionRequired, TooManyWaiters, UnsupportedMediaType,
};
use coracle_api::queue::{
    Consuming, Controlled, Count, Message, Queue, QueueConfig, Received, Sent, SentOneOrMany,
};
use coracle_api::{Deleted, HoldFrame, Page, Receipts, SettledMany, Span};
use coracle_recipes::queue::{RECEIVE, SPAN, VISIBILITY};

use crate::queues;
use crate::routes::endpoint::{Content, Endpoint, Family, delete, get, post, put};
use crate::routes::params::{HOLD, Kind, ON_DISCONNECT, PREFIX, Param, REASON, SESSION, TO, WAIT};

const LONGEST: Span = Span::from_millis_saturating(SPAN.0);
const SHORTEST: Span = Span::from_millis_saturating(VISIBILITY.0);

const SEND: &[Param] = &[
    Param::new("priority", Kind::Number(0, 9)).says("In a queue of kind `priority`, messages with a higher priority are delivered first."),
    Param::name("group").says("The message group. At most one message of a group is in flight at a time."),
    Param::duration("delay", Span::ZERO, LONGEST).says("Do not deliver the message before this much time has passed."),
    Param::duration("ttl", Span::ZERO, LONGEST)
        .says("The message expires after this time. In a barrier queue, the item is instead attached to a private session with this TTL.")
        .example("1h"),
    Param::name("dedup_id").says("A message with the same ID within the queue's `dedup_window` is treated as a duplicate."),
    Param::name("id").says("The producer's ID for an item in a barrier queue, which counts once per generation."),
    Param::session("session").says("In a barrier queue, withdraw the item if this session ends before the release."),
    HOLD,
    ON_DISCONNECT,
    Param::flag("batch").says("The body is a batch, `{\"items\":[..]}`, which is added atomically and in order."),
    WAIT,
];
const RECEIVING: &[Param] = &[
    Param::new("max", Kind::Number(1, RECEIVE as u64)).says("Maximum number of messages. Defaults to 1."),
    Param::duration("visibility", SHORTEST, LONGEST)
        .says("The visibility timeout, after which messages that were not settled can be delivered again."),
    Param::flag("ack").says("Acknowledge the messages on delivery, for at-most-once processing."),
    Param::number("after", 0).says("The last generation seen, in a barrier queue with `delivery=broadcast`."),
    Param::text("acks")
        .says("Receipts to acknowledge in the same log entry.")
        .repeats()
        .example("r1:812-0.830"),
    WAIT,
];
const RECEIPT: Param = Param::text("receipt")
    .says("The receipt of a delivery. Receipts can also be sent in the body, as `{\"receipts\":[..]}`.")
    .repeats()
    .example("r1:812-0.830");
const NACK: &[Param] = &[
    RECEIPT,
    Param::duration("delay", Span::ZERO, LONGEST)
        .says("Delay before redelivery, instead of the queue's backoff."),
    Param::flag("count").says("With `false`, this delivery does not count toward `max_deliveries`."),
    Param::flag("fatal").says("Move the message to the dead-letter queue immediately."),
    REASON,
];
const ID: Param =
    Param::new("id", Kind::Pattern("^[0-9]+-[0-9]+$")).says("The message's ID.").in_path().example("812-0");
const STATE: Param = Param::word("state", &["ready", "blocked", "delayed", "in_flight", "held", "dead"])
    .says("Include only messages in this state. `ready` lists them in delivery order, and `dead` lists the dead-letter queue.");
const TOKEN: Param =
    Param::number("token", 1).says("The fencing token of the claim named in `barrier.guard`.");

pub fn family() -> Family {
    Family {
        name: "Queues",
        says: "Ordered messages, delivered to the receiver that has waited longest and acknowledged by receipt. A \
            barrier queue holds its messages until a condition is met, then releases them together.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/queues", queues::list).says("List queues.")
            .takes(&[PREFIX]).pages().waits().watches::<Queue>().answers::<Page<Queue>>(200).problems(&[CursorExpired]),
        get("/v1/queues/{name}", queues::show).says("Get a queue's configuration, message counts and waiting receivers.")
            .waits().watches::<Queue>().answers::<Queue>(200).problems(&[QueueNotFound]),
        put("/v1/queues/{name}", queues::configure).says("Configure a queue.")
            .json::<QueueConfig>().sample(r#"{"visibility":"1m","max_deliveries":3}"#).changes()
            .answers::<Queue>(200).answers::<Queue>(201).problems(&[QueueNotEmpty, QueueKindMismatch]),
        delete("/v1/queues/{name}", queues::delete).says("Delete a queue with all its messages.")
            .changes().answers::<Deleted>(200).problems(&[QueueNotFound, QueueNotEmpty]),
        get("/v1/queues/{name}/messages", queues::messages).says("List messages without receiving them.")
            .takes(&[STATE, Param::number("generation", 1).says("Include only the items of this generation of a barrier queue, in order.")])
            .more("In a watch with `state`, events report that a message `entered` or `left` that state.")
            .pages().waits().watches::<Message>().answers::<Page<Message>>(200).problems(&[CursorExpired]),
        post("/v1/queues/{name}/messages", queues::send).says("Send the body as a message.")
            .more("With `wait` in a barrier queue with `delivery=self`, 202 means that the item was added but its turn has not come.")
            .takes(SEND).value().sample(r#"{"items":[{"value":"hello"}]}"#).changes().answers::<Sent>(200).answers::<SentOneOrMany>(201).answers::<Sent>(202).streams::<HoldFrame>("hold=true")
            .problems(&[QueueFull, QueueKindMismatch, SessionExpired, MessageNotFound, UnsupportedMediaType]),
        get("/v1/queues/{name}/messages/{id}", queues::message).says("Get one message without receiving it.")
            .takes(&[ID]).waits().watches::<Message>().answers::<Message>(200).problems(&[MessageNotFound]),
        delete("/v1/queues/{name}/messages/{id}", queues::remove).says("Delete one message, in any state.")
            .takes(&[ID]).changes().answers::<Deleted>(200).problems(&[MessageNotFound]),
        post("/v1/queues/{name}/receive", queues::receive).says("Receive messages, or wait for them.")
            .more("With a session, the delivery lasts as long as the session. With `format=raw`, 204 means that there is no message.")
            .takes(RECEIVING).trio().formats(&["json", "raw"]).changes()
            .answers::<Received>(200).answers_with(200, Content::Value).answers_with(204, Content::None).streams::<HoldFrame>("hold=true")
            .problems(&[SessionRequired, SessionExpired, TooManyWaiters, QueueKindMismatch]),
        post("/v1/queues/{name}/ack", queues::ack).says("Acknowledge deliveries, which removes their messages.")
            .takes(&[RECEIPT]).needs("receipt=r1:812-0.830").json::<Receipts>().changes().answers::<SettledMany>(200).problems(&[ReceiptStale]),
        post("/v1/queues/{name}/nack", queues::nack).says("Requeue deliveries now or later, or move them to the dead-letter queue.")
            .takes(NACK).needs("receipt=r1:812-0.830").json::<Receipts>().changes().answers::<SettledMany>(200).problems(&[ReceiptStale]),
        post("/v1/queues/{name}/renew", queues::renew).says("Restart the visibility timeout of deliveries.")
            .takes(&[RECEIPT, Param::duration("visibility", SHORTEST, LONGEST).says("The new visibility timeout, instead of the queue's.")])
            .needs("receipt=r1:812-0.830").json::<Receipts>().changes().answers::<SettledMany>(200).problems(&[ReceiptStale]),
        post("/v1/queues/{name}/purge", queues::purge).says("Delete the waiting messages that were sent before this request.")
            .takes(&[Param::flag("in_flight").says("Also delete messages that are in flight.")]).changes().answers::<Count>(200),
        post("/v1/queues/{name}/redrive", queues::redrive).says("Move dead letters back to their original queues.")
            .takes(&[
                Param::name("to").says("Move them to this queue instead."),
                Param::new("rate", Kind::Number(1, 100_000)).says("Maximum number of messages per second."),
                Param::number("limit", 1).says("Maximum number of messages to move."),
            ]).changes().answers::<Count>(200).problems(&[QueueNotFound]),
        post("/v1/queues/{name}/open", queues::open).says("Resume delivery, or signal or release the filling generation of a barrier queue.")
            .takes(&[Param::name("signal").says("The signal to send to the filling generation.").example("go"), Param::flag("now").says("Release the filling generation now, regardless of its conditions."), TOKEN.with("now=true")])
            .changes().answers::<Controlled>(200).problems(&[QueueKindMismatch, FenceStale]),
        post("/v1/queues/{name}/close", queues::close).says("Pause delivery while still accepting messages.")
            .changes().answers::<Controlled>(200),
        post("/v1/queues/{name}/break", queues::break_generation).says("End the filling generation without releasing it.")
            .takes(&[REASON, TOKEN, Param::word("items", &["carry_over", "dead_letter", "drop"]).says("What to do with the generation's items.")])
            .changes().answers::<Controlled>(200).problems(&[QueueKindMismatch, FenceStale]),
        post("/v1/queues/{name}/transfer", queues::transfer).says("Make another session the single active consumer.")
            .takes(&[SESSION, TO]).changes().answers::<Consuming>(200).problems(&[NotConsumer, SessionExpired]),
    ]
}
