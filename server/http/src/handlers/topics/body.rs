//! Serializes topics, messages and subscriptions as JSON, and single messages as raw bodies.

use coracle_api::{self as api, Span};
use coracle_app::AppReply;
use coracle_app::calendar::instant;
use coracle_app::resources::topic::{self as app, SubscriptionReceived, TopicMessagePage};
use coracle_recipes::queue::HeldBack;
use coracle_recipes::topic::{
    self, Delivery, LocatedMessage, Mode, Overflow, Retention, Settings, TopicDetails,
};
use coracle_store::{Record, Revision};
use http::HeaderName;

use super::receipts;
use crate::response::reply::{Reply, UntypedReply};
use crate::response::{json, respond, wire};

const RECEIPT: HeaderName = HeaderName::from_static("coracle-receipt");
const TOPIC: HeaderName = HeaderName::from_static("coracle-topic");
const GAP: HeaderName = HeaderName::from_static("coracle-gap");
const SEQ: HeaderName = HeaderName::from_static("coracle-seq");
const TRACEPARENT: HeaderName = HeaderName::from_static("coracle-traceparent");
const DELIVERIES: HeaderName = HeaderName::from_static("coracle-deliveries");
const SESSION: HeaderName = HeaderName::from_static("coracle-session");

pub fn topic(name: &str, topic: TopicDetails) -> api::Topic {
    let TopicDetails { log, retention, first, subscriptions, pattern_subscriptions } = topic;
    let configured = retention.is_some();
    let bounds = log.as_ref().map(|_| config(&retention.unwrap_or_default()));
    let log = log.unwrap_or_default();
    api::Topic {
        name: name.to_owned(),
        messages: log.count,
        bytes: log.bytes,
        last_seq: log.last_seq,
        first_seq: first.map(|(seq, _)| seq),
        first_time: first.map(|(_, time)| instant(time)),
        subscriptions,
        pattern_subscriptions: Some(pattern_subscriptions).filter(|count| *count > 0),
        config: bounds,
        configured,
    }
}

/// Converts retention limits. A default is omitted, because a copy would turn it into a limit that removes owed messages.
pub fn config(retention: &Retention) -> api::TopicConfig {
    let Retention { max_age, max_bytes, max_messages, max_per_key, overflow, removes_handled, .. } =
        retention;
    // A table has no age limit by default.
    let has_default_age = retention.has_default_age() || (max_per_key.is_some() && max_age.is_none());
    api::TopicConfig {
        max_age: (!has_default_age).then(|| max_age.map_or_default(wire::span)),
        max_bytes: (!retention.has_default_size()).then(|| max_bytes.unwrap_or(0)),
        keep_handled: (*overflow == Overflow::Reject && removes_handled.is_none()).then_some(true),
        max_messages: *max_messages,
        max_per_key: *max_per_key,
        overflow: Some(match overflow {
            Overflow::DropOldest => api::Overflow::DropOldest,
            Overflow::Reject => api::Overflow::Reject,
        }),
    }
}

pub fn message(found: &LocatedMessage) -> api::TopicMessage {
    let LocatedMessage { topic, position: place, content_type, message } = found;
    api::TopicMessage {
        topic: topic.to_string(),
        seq: place.seq,
        revision: place.revision.0,
        time: instant(message.time),
        key: message.key.as_deref().map(str::to_owned),
        value: api::Value::new(message.body.to_vec(), json::content_type(content_type)),
        headers: message.headers.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        expires: message.expires.map(instant),
        dead: message.dead.as_ref().map(dead_letter),
    }
}

pub fn dead_letter(dead: &topic::DeadLetterInfo) -> api::DeadLetter {
    api::DeadLetter {
        topic: dead.topic.to_string(),
        seq: dead.seq,
        subject: dead.subscription.subject.to_string(),
        subscription: dead.subscription.name.to_string(),
        deliveries: dead.deliveries,
        reason: dead.reason.to_string(),
    }
}

pub fn page(subject: &str, page: &TopicMessagePage) -> api::TopicMessages {
    api::TopicMessages {
        items: page.found.iter().map(message).collect(),
        after: app::position(subject, page.upto),
        more: page.more,
        gap: gap(page.gap),
        revision: page.revision.0,
    }
}

pub fn gap(gap: Option<(u64, u64)>) -> Option<api::Gap> {
    gap.map(|(from, to)| api::Gap { from, to })
}

/// Returns a message as a raw body with its stored content type.
pub fn raw_message(revision: Revision, found: &LocatedMessage) -> UntypedReply {
    let record = Record {
        value: found.message.body.clone(),
        content_type: found.content_type.clone(),
        create_revision: found.position.revision,
        mod_revision: found.position.revision,
        version: 1,
        lifetime: coracle_store::KeyLifetime::Permanent,
    };
    respond::raw(revision, &record)
}

pub fn subscription(read: &app::SubscriptionSnapshot) -> api::SubscriptionInfo {
    let app::SubscriptionSnapshot { name, subscription: it, lag, status } = read;
    let Settings { mode, visibility, max_deliveries, filter, forward_to, .. } = &it.settings;

    let mut body = api::SubscriptionInfo::default();
    body.name = name.name.to_string();
    body.topic = name.subject.to_string();
    body.mode = subscription_mode(*mode);
    body.filter = filter.as_deref().map(str::to_owned);
    body.visibility = wire::span(*visibility);
    body.max_deliveries = *max_deliveries;
    body.dead_letter = it.settings.dead_letter_topic(name);
    body.forward_to = forward_to.as_deref().map(str::to_owned);

    body.after = app::position(&name.subject, it.cursor);
    body.lag = lag.messages as u64;
    body.lag_is_more = lag.more;
    body.oldest = lag.oldest.map(instant);
    body.held_back = status.held_back.filter(|_| lag.messages > 0 || it.returned > 0).map(held_back);

    body.in_flight = it.in_flight;
    body.returned = it.returned;
    body.delivered = it.delivered;
    body.acked = it.acked;
    body.dead = it.dead;
    body.gaps = it.gaps + u64::from(status.has_uncounted_gap);
    body.lost = Some(status.lost).filter(|count| *count > 0);
    body.busy_consumers = Some(status.busy_consumers.clone()).filter(|names| !names.is_empty());
    body.consumer = status.consumer.map(wire::session);
    body.created = instant(it.created);
    body.last_read = it.last_read.map(instant);
    body
}

pub fn subscription_mode(mode: Mode) -> api::SubscriptionMode {
    match mode {
        Mode::Shared => api::SubscriptionMode::Shared,
        Mode::Exclusive => api::SubscriptionMode::Exclusive,
    }
}

fn held_back(reason: HeldBack) -> api::HeldBack {
    match reason {
        HeldBack::QueueFull => api::HeldBack::QueueFull,
        HeldBack::WrongKind => api::HeldBack::QueueKindMismatch,
        HeldBack::RoleLimit => api::HeldBack::LimitReached,
        HeldBack::Quota => api::HeldBack::QuotaExceeded,
        HeldBack::Denied => api::HeldBack::PermissionDenied,
    }
}

/// Converts deliveries, each with the time until its visibility timeout ends.
pub fn deliveries(deliveries: &[Delivery], visibility_left: &[Option<Span>]) -> Vec<api::TopicDeliveryInfo> {
    let convert = |(delivery, valid_for): (&Delivery, &Option<Span>)| {
        let mut item = api::TopicDeliveryInfo::from(api::TopicDelivery {
            receipt: receipts::encode(delivery.receipt),
            deliveries: delivery.deliveries,
            until: delivery.until.map(instant),
            message: message(&found(delivery)),
        });
        item.valid_for = *valid_for;
        item.traceparent = delivery.message.trace.map(wire::traceparent);
        item
    };
    deliveries.iter().zip(visibility_left).map(convert).collect()
}

fn found(delivery: &Delivery) -> LocatedMessage {
    LocatedMessage {
        topic: (*delivery.topic).into(),
        position: delivery.receipt.position,
        content_type: delivery.content_type.clone(),
        message: delivery.message.clone(),
    }
}

/// Builds the body of a receive response, including the results for the receipts that the request acknowledged.
pub fn received(done: &AppReply<SubscriptionReceived>, acks: Vec<String>) -> api::TopicBatch {
    let SubscriptionReceived { received, visibility_left, acks: settled, session, .. } = &done.outcome;
    let mut body = api::TopicBatch::default();
    body.items = deliveries(&received.deliveries, visibility_left);
    body.acks = wire::settled(acks, settled, &[]);
    body.gap = gap(received.gap);
    body.session = session.map(|(session, _)| wire::session(session));
    body.valid_for = session.map(|(_, valid_for)| valid_for);
    body.revision = done.revision.0;
    body
}

/// Returns one delivery as a raw body with its metadata in headers, or 204 if there is none.
pub fn raw_delivery(done: &AppReply<SubscriptionReceived>) -> Reply<api::TopicBatch> {
    let SubscriptionReceived { received, visibility_left, session, .. } = &done.outcome;
    let gap = received.gap.map(|(from, to)| format!("{from}-{to}"));
    let Some(got) = received.deliveries.first() else {
        return Reply::from(respond::no_content(done.revision)).header(GAP, gap);
    };

    Reply::from(raw_message(done.revision, &found(got)))
        .header(GAP, gap)
        .header(RECEIPT, Some(receipts::encode(got.receipt)))
        .header(TOPIC, Some(topic_header(&got.topic)))
        .header(SEQ, Some(got.receipt.position.seq))
        .header(TRACEPARENT, got.message.trace.map(wire::traceparent))
        .header(DELIVERIES, Some(got.deliveries))
        .header(respond::VALID_FOR, visibility_left.first().copied().flatten().map(|it| it.to_string()))
        .header(SESSION, session.map(|(session, _)| session.to_string()))
}

/// Encodes a topic's name, which may contain characters that are invalid in a header.
pub fn topic_header(topic: &str) -> String {
    percent_encoding::utf8_percent_encode(topic, NOT_IN_A_HEADER).to_string()
}

const NOT_IN_A_HEADER: &percent_encoding::AsciiSet = &percent_encoding::CONTROLS.add(b'%');
