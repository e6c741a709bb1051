//! Recomputes the counts and timers of a topic and its subscriptions from their messages and deliveries.

use super::log::{TopicHandle, decoded};
use super::position::MessagePosition;
use super::subscription_keys::{InFlight, SubscriptionKeys};
use super::timers::TopicTimer;
use super::{Message, subscription};
use crate::invariants::{Checked, Object};

pub(crate) fn check(topic: &Object<'_>) -> Checked {
    check_log(topic)?;
    let names = subscription::names(topic.view, topic.name, None, usize::MAX);
    topic.check_count("subscriptions", subscription::count(topic.view, topic.name), names.iter())?;
    names.iter().try_for_each(|name| check_subscription(topic, name))
}

fn check_log(topic: &Object<'_>) -> Checked {
    let view = topic.view;
    let handle = TopicHandle::new(topic.name);
    let state = handle.log(view).unwrap_or_default();
    let messages: Vec<(u64, Message)> =
        handle.messages_from(view, 0).map(|(seq, record)| (seq, decoded(&record.value))).collect();
    topic.check_count("count", state.count, messages.iter())?;
    topic.check_equal("bytes", &state.bytes, &messages.iter().map(|(_, message)| message.size()).sum())?;

    let upto = state.retired.map_or(0, |retired| retired.upto);
    let unretired = messages.iter().filter(|(seq, _)| *seq > upto).map(|(_, message)| message.size());
    topic.check_equal("unretired bytes", &state.unretired_bytes(), &unretired.sum())?;

    let mut keyed: Vec<_> =
        messages.iter().filter_map(|(seq, it)| Some((it.key.as_deref()?.to_owned(), *seq))).collect();
    keyed.sort_unstable();
    let index =
        std::iter::successors(handle.keyed_after(view, &[]), |(cursor, ..)| handle.keyed_after(view, cursor));
    topic.check_equal("key index", &index.map(|(_, key, seq)| (key, seq)).collect(), &keyed)?;

    topic.check_timer("max_age", state.age_timer, &TopicTimer::Age(topic.name.into()).encode())?;
    messages.iter().try_for_each(|(seq, message)| {
        topic.check_timer("ttl", message.expires, &TopicTimer::Message(topic.name.into(), *seq).encode())
    })
}

fn check_subscription(topic: &Object<'_>, name: &str) -> Checked {
    let mut keys = SubscriptionKeys::new(topic.name, name, None);
    let Some(subscription) = keys.load(topic.view) else { return Ok(()) };
    topic.check_key_count(&format!("{name}.in_flight"), subscription.in_flight, keys.all_in_flight())?;
    topic.check_key_count(&format!("{name}.returned"), subscription.returned, keys.all_returned())?;
    topic.view.with_prefix(keys.all_in_flight()).try_for_each(|(key, record)| {
        let payload = keys.timer_payload(MessagePosition::from_key(key));
        topic.check_timer(&format!("{name}.visibility"), decoded::<InFlight>(&record.value).until, &payload)
    })
}
