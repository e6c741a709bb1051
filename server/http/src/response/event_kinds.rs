//! Lists the operations of each resource type's events, and what an event's `value` is.
//!
//! The HTTP tests fail on an event whose operation is not listed here.

use std::collections::BTreeSet;

/// Each resource type with its operations, and the meaning of `value` if its events have one.
pub const FAMILIES: &[(&str, &str, &str)] = &[
    ("kv", "put delete", "the key's new value"),
    ("sessions", "opened suspect active stalled resumed updated expired closed", ""),
    (
        "services",
        "registered updated draining ejected restored lost expired deregistered attached detached configured reset",
        "in a watch of a service, the instance's new state as an `Instance`. An instance's event without a value \
         means that it is gone or no longer matches the filter. `configured` has the new `ServiceConfig`, without `strategy`",
    ),
    (
        "locks",
        "waiting left acquired converted counted overdue released expired broken closed open configured",
        "",
    ),
    (
        "queues",
        "sent arrived delayed ready received taken removed entered waiting left consumer consumer_left configured \
         unconfigured filling released broken done",
        "in a watch of messages, the payload of a message that was `sent`",
    ),
    (
        "barriers",
        "created configured deleted waiting entered left expired broken opened closed tripped finished",
        "",
    ),
    ("topics", "published dropped configured reset subscribed unsubscribed delivered returned", ""),
    ("semaphores", "waiting left acquired released expired broken limited", ""),
    ("elections", "waiting left leading resigned expired elected proclaimed vacant", "the leader's value"),
    ("latches", "created counted_down opened deleted", ""),
    ("counters", "set deleted", "the counter's new value, as a number"),
    ("groups", "joined updated left expired", "the member's value"),
    ("fences", "raised deleted", ""),
    ("rates", "taken refilled", ""),
    (
        "schedules",
        "configured deleted paused resumed blocked fired delivered returned succeeded failed cancelled skipped missed",
        "",
    ),
    ("v2", "set create update delete compareAndSwap compareAndDelete expire", ""),
];

/// Returns the operations of all resource types, in alphabetical order.
pub fn operations() -> Vec<&'static str> {
    let all: BTreeSet<_> = FAMILIES.iter().flat_map(|(_, ops, _)| ops.split(' ')).collect();
    all.into_iter().collect()
}
