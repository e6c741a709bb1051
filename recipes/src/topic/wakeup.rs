//! Describes what wakes a waiting reader of topics, so that a publish wakes only the readers that it matches.

use coracle_store::{KeyPattern, Selection, View};

use super::log::{BY_KEY, MESSAGE, TopicHandle};
use super::subscription::{Subscription, SubscriptionName};
use super::{RESOURCE_TYPE, losses, subject};
use crate::shared::names::{self, TERMINATOR};

/// Until retention passes it, a cursor is not stale before it is this many messages behind or, for a pattern, this many revisions.
const MIN_STALE_DISTANCE: u64 = 1_024;

/// Returns the pattern of the keys that a publish writes if it matches a subject and a filter.
#[must_use]
pub fn message_pattern(subject: &str, filter: Option<&str>) -> KeyPattern {
    let mut pattern = KeyPattern::new(RESOURCE_TYPE);
    push_subject(&mut pattern, subject);
    match filter {
        None => pattern.push_literal(&[MESSAGE]),
        Some(filter) => {
            pattern.push_literal(&[BY_KEY]);
            push_subject(&mut pattern, filter);
        }
    }
    pattern
}

/// Appends the encoded names that a subject covers.
fn push_subject(pattern: &mut KeyPattern, subject: &str) {
    for (position, token) in subject.split('.').enumerate() {
        if position > 0 {
            pattern.push_literal(b".");
        }
        match token {
            "*" => pattern.push_wildcard(&[b".", &TERMINATOR]),
            ">" => pattern.push_wildcard(&[&TERMINATOR]),
            _ => pattern.push_literal(&names::encode_prefix(token)),
        }
    }
    pattern.push_literal(&TERMINATOR);
}

/// Selects the key that changes with a subscription's settings and cursor.
#[must_use]
pub fn settings_selection(name: &SubscriptionName) -> Selection {
    Selection::Key(name.keys().record())
}

/// Returns whether a waiting receiver should move the cursor past unrelated messages. Once retention has removed many
/// of them, it is no longer known that they were unrelated, and the subscription would report a gap.
#[must_use]
pub fn is_cursor_stale(view: View<'_>, name: &SubscriptionName, subscription: &Subscription) -> bool {
    let last_loss_seen = subscription.last_loss_seen.unwrap_or_default();
    if losses::find_gap(view, &name.subject, None, subscription.cursor, last_loss_seen).is_some() {
        return true;
    }
    if subject::is_pattern(&name.subject) {
        let newest = super::log::publications_back(view, None).next().map_or(0, |(id, _)| id.revision.0);
        return newest.saturating_sub(subscription.cursor.revision.0) >= MIN_STALE_DISTANCE;
    }
    TopicHandle::new(&name.subject).log(view).is_some_and(|log| {
        log.last_seq.saturating_sub(subscription.cursor.seq) >= MIN_STALE_DISTANCE.max(log.count / 2)
    })
}
