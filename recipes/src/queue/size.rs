//! Measures what a queue counts against the quota, through the store's [accounts](coracle_store::Program::account_of).
//!
//! A queue's account has its keys and timers. The body of a dead letter counts towards a second account of the queue
//! that it came from, so queues that share a dead-letter queue do not affect each other.

use std::borrow::Cow;

use coracle_store::{Key, Record, View};
use minicbor::Decode;

use super::keys::QueueKeys;
use super::state::QueueHead;
use super::{Config, decoded, read};

/// The fields of a [message body](super::state::MessageBody) that name the origin of a dead letter.
#[derive(Decode)]
struct Body<'b> {
    #[b(6)]
    death: Option<Origin<'b>>,
}

#[derive(Decode)]
struct Origin<'b> {
    #[b(0)]
    queue: &'b str,
}

/// Returns the account of one of a queue's keys.
pub(crate) fn account_of<'k>(key: &'k Key, record: &Record) -> Option<Cow<'k, [u8]>> {
    let (prefix, is_body) = QueueKeys::split_owner(key)?;
    match is_body.then(|| decoded::<Body<'_>>(&record.value).death).flatten() {
        Some(origin) => Some(dead_letter_account(&QueueKeys::new(origin.queue)).into()),
        None => Some(prefix.into()),
    }
}

fn dead_letter_account(keys: &QueueKeys) -> Vec<u8> {
    [keys.prefix().as_bytes(), b"dead"].concat()
}

/// Returns how much of the quota a queue and its dead letters use, in bytes. A dead-letter queue has at least the size of
/// its values, because the queues that they came from may be gone.
#[must_use]
pub fn size_with_dead_letters(view: View<'_>, queue: &str) -> u64 {
    let keys = QueueKeys::new(queue);
    let head = read::head(view, &keys).unwrap_or_default();
    backlog_size(view, &keys, &read::config(view, &keys, queue), &head).max(head.bytes)
}

/// Returns the size by which the allowance judges a queue, whose counts may not be stored yet.
pub(super) fn backlog_size(view: View<'_>, keys: &QueueKeys, config: &Config, head: &QueueHead) -> u64 {
    let own = if view.level().measures_queues() {
        view.account_bytes(keys.prefix().as_bytes())
    } else {
        estimate(head)
    };
    own + dead_letter_bytes(view, keys, config)
}

/// Returns the size of a queue's dead letters. It is 0 only if it has none.
pub(super) fn dead_letter_bytes(view: View<'_>, keys: &QueueKeys, config: &Config) -> u64 {
    if view.level().measures_queues() {
        return view.account_bytes(&dead_letter_account(keys));
    }
    let holder = read::dead_letter(config, &keys.name());
    holder.and_then(|name| read::head(view, &QueueKeys::new(&name))).as_ref().map_or(0, estimate)
}

/// The size of a queue's messages below feature level 13.
fn estimate(head: &QueueHead) -> u64 {
    const MESSAGE_OVERHEAD: u64 = 460;
    head.bytes + head.length() * MESSAGE_OVERHEAD
}
