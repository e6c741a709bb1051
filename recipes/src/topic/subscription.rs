//! Durable subscriptions. Each has a cursor into the messages of its subject, and a set of unsettled deliveries.
//!
//! A waiting receiver has no key. It watches the messages and the keys under `w` (see [`super::subscription_keys`]),
//! and then receives again. A publish therefore does no work for subscriptions, and there is no wait queue in which a
//! dead receiver could keep a position. Each receive is one log entry, so two receivers never get the same delivery.

use coracle_store::{Key, Principal, Revision, Selection, Timestamp, View};
use minicbor::{Decode, Encode};

use super::delivery::DeadLetterInfo;
use super::log::{self, TopicHandle, decoded};
use super::position::MessagePosition;
use super::read::{self, ScanLimits, TopicScan};
use super::settings::{Mode, Settings};
use super::subject;
use super::subscription_keys::{InFlight, SUBSCRIPTION, SubscriptionKeys};
use crate::shared::names;

/// The tag of the key that counts the subscriptions of a topic or pattern.
pub(super) const COUNT: u8 = b'n';
/// Maximum number of unsettled deliveries of one subscription.
pub const MAX_IN_FLIGHT: u64 = 10_000;
/// Maximum number of subscriptions of one subject.
pub const MAX_SUBSCRIPTIONS: usize = 1_000;
/// A message that this many earlier subscriptions have dead-lettered in sequence is no longer delivered.
const MAX_DEAD_LETTER_HOPS: usize = 16;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Subscription {
    #[n(0)]
    pub settings: Settings,
    /// Every message up to this position has been delivered once or skipped.
    #[n(1)]
    pub cursor: MessagePosition,
    /// The number of messages that are delivered or delayed, and not yet acknowledged.
    #[n(2)]
    pub in_flight: u64,
    /// The number of messages that wait to be delivered again.
    #[n(3)]
    pub returned: u64,
    /// This, `acked` and `dead` are totals since the subscription was created.
    #[n(4)]
    pub delivered: u64,
    #[n(5)]
    pub acked: u64,
    #[n(6)]
    pub dead: u64,
    /// The number of gaps that have been reported.
    #[n(7)]
    pub gaps: u64,
    /// The end of the last reported gap.
    #[n(8)]
    pub gap_reported_upto: u64,
    #[n(9)]
    pub created: Timestamp,
    /// All losses up to this number have been reported, or did not affect this subscription.
    #[n(10)]
    pub last_loss_seen: Option<u64>,
    /// When a client last received, with a resolution of one minute.
    #[n(11)]
    pub last_read: Option<Timestamp>,
    /// The incarnation under which the deliveries are stored. It separates them from older keys that await cleanup.
    #[n(12)]
    pub(super) incarnation: Option<u64>,
    /// An unreported gap: the range of messages that retention removed after delivery but before they were settled.
    #[n(13)]
    pub(super) missed: Option<(u64, u64)>,
    /// The messages that get their last delivery in turn, the current one first. Never an empty list.
    #[n(14)]
    pub(super) suspects: Option<Vec<MessagePosition>>,
    /// Set if the subscription counts towards its [interest](super::interests).
    #[n(15)]
    pub(super) has_interest: Option<bool>,
    /// At feature level 11, the principal that set `forward_to`.
    #[n(16)]
    pub(super) forwarder: Option<Principal>,
    /// From level 12, the roles of those who set `forward_to` or changed the filter since. Their limits apply to the forwarding.
    #[n(17)]
    pub(super) forwarder_roles: Option<Vec<Box<str>>>,
    /// Set while the subscription forwards, if whoever chose its dead-letter topic may not write that.
    #[n(18)]
    pub(super) is_dead_letter_denied: Option<bool>,
    /// Set while the subscription is [lapsed](super::upgrade), so that it is owed nothing.
    #[n(19)]
    pub(super) is_lapsed: Option<bool>,
    /// Those of `forwarder_roles` that set `forward_to`, once the filter has changed. Only their access counts.
    #[n(20)]
    pub(super) author_roles: Option<Vec<Box<str>>>,
}

/// Identifies a subscription.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SubscriptionName {
    /// A topic, or a pattern over topics.
    #[n(0)]
    pub subject: Box<str>,
    #[n(1)]
    pub name: Box<str>,
}

/// Where a subscription starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Start {
    /// With the messages that are published from now on.
    #[n(0)]
    New,
    /// With the oldest retained message.
    #[n(1)]
    First,
    #[n(2)]
    After(#[n(0)] MessagePosition),
    /// With the newest retained message. It follows this position, unless a recent publish contains a newer one.
    #[n(3)]
    Last(#[n(0)] MessagePosition),
}

/// Reads a subscription. Returns `None` if it does not exist.
#[must_use]
pub fn read(view: View<'_>, name: &SubscriptionName) -> Option<Subscription> {
    name.keys().load(view)
}

/// Returns the consumer of an exclusive subscription, with the revision and log time at which it started.
#[must_use]
pub fn consumer(
    view: View<'_>,
    name: &SubscriptionName,
) -> Option<(coracle_store::SessionId, Revision, Timestamp)> {
    let mut keys = name.keys();
    let record = view.get(&keys.consumer())?;
    // At feature level 1, the key was not deleted when the mode changed.
    keys.load(view).filter(|it| it.settings.mode == Mode::Exclusive)?;
    Some((record.session()?, record.mod_revision, decoded(&record.value)))
}

/// Returns the keys of a session's in-flight messages from a subscription. A key changes when its message is settled.
#[must_use]
pub fn in_flight_keys(
    view: View<'_>,
    name: &SubscriptionName,
    session: coracle_store::SessionId,
) -> Vec<Key> {
    let mut keys = name.keys();
    keys.load(view);
    let prefix = keys.all_in_flight();
    view.attached_under(session, prefix.as_bytes()).cloned().collect()
}

/// Names the consumers of a subscription's oldest messages in flight, in that order.
#[must_use]
pub fn busy_consumers(view: View<'_>, name: &SubscriptionName) -> Vec<String> {
    const MAX_EXAMINED: usize = 50;
    let mut keys = name.keys();
    keys.load(view);

    let mut names = Vec::new();
    for (_, record) in view.forward_from_prefix(keys.all_in_flight()).take(MAX_EXAMINED) {
        let session_name = || Some(view.session(record.session()?)?.name.clone());
        let owner = decoded::<InFlight>(&record.value).owner.or_else(session_name).map(String::from);
        names.extend(owner.filter(|owner| !owner.is_empty() && !names.contains(owner)));
    }
    names
}

/// Returns when the first of a subscription's requeued messages was published, if it is still retained.
#[must_use]
pub fn oldest_requeued(view: View<'_>, name: &SubscriptionName) -> Option<Timestamp> {
    let mut keys = name.keys();
    keys.load(view)?;
    let (position, returned) = keys.first_returned(view)?;
    Some(read::message(view, &returned.topic, position.seq)?.message.time)
}

/// Lists up to `limit` names of a subject's subscriptions that sort after `after`, in byte order.
#[must_use]
pub fn names(view: View<'_>, subject: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    let prefix = TopicHandle::new(subject).part(SUBSCRIPTION);
    let past = |name: &str| Key::after_prefix(&[&prefix[..], &names::encode(name)].concat());
    let mut from = after.and_then(past).or_else(|| Key::from_bytes(&prefix));
    let mut found = Vec::new();
    while found.len() < limit
        && let Some(start) = from.take()
    {
        let next = view.seek(&start).next();
        let Some(rest) = next.and_then(|(key, _)| key.as_bytes().strip_prefix(&prefix[..])) else { break };
        let Some((name, _)) = names::split(rest) else { break };
        from = past(&name);
        // Skip the leftover keys of a deleted subscription.
        if view.get(&SubscriptionKeys::new(subject, &name, None).record()).is_some() {
            found.push(name);
        }
    }
    found
}

/// Returns the number of subscriptions of a subject.
#[must_use]
pub fn count(view: View<'_>, subject: &str) -> u64 {
    let counted = log::number(view, &TopicHandle::new(subject).key(COUNT, &[]));
    // Feature level 1 did not store the count.
    if counted > 0 { counted } else { names(view, subject, None, usize::MAX).len() as u64 }
}

/// Selects the keys that a waiting receiver watches in addition to the messages.
#[must_use]
pub fn wake_selection(name: &SubscriptionName) -> Selection {
    Selection::Prefix(name.keys().wake_prefix().as_bytes().to_vec())
}

/// Returns the default dead-letter topic: the topic's name, or for a pattern the subscription's name, plus `.dead`.
#[must_use]
pub fn dead_letter(name: &SubscriptionName) -> String {
    let SubscriptionName { subject, name } = name;
    format!("{}.dead", if subject::is_pattern(subject) { name } else { subject })
}

/// Checks whether a receive would deliver a message, scanning at most `looks` messages after `after`. Pass the
/// subscription's cursor, or the position that an earlier call reached.
#[must_use]
pub fn pending(
    view: View<'_>,
    name: &SubscriptionName,
    subscription: &Subscription,
    after: MessagePosition,
    scan_limit: usize,
) -> PendingScan {
    if subscription.returned > 0 {
        return PendingScan { ready: true, upto: after, scanned: 0, end: true };
    }
    let limits = ScanLimits { messages: 1, bytes: usize::MAX, scanned: scan_limit, whole_revisions: false };
    let TopicScan { found, upto, scanned, end } =
        super::skip::matching(view, name, subscription, after, limits);
    PendingScan { ready: !found.is_empty(), upto, scanned, end }
}

/// The result of [`pending`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PendingScan {
    pub ready: bool,
    /// The position that the scan reached. No earlier message is for this subscription.
    pub upto: MessagePosition,
    pub scanned: usize,
    /// Whether the scan reached the current end.
    pub end: bool,
}

impl Subscription {
    /// Returns whether this subscription should deliver a message. It never gets a message that it dead-lettered
    /// itself, even after others have done so too. A pattern also skips messages that were dead-lettered twice, because
    /// two such subscriptions would otherwise pass them back and forth forever.
    pub(super) fn accepts(
        &self,
        name: &SubscriptionName,
        key: Option<&str>,
        dead: Option<&DeadLetterInfo>,
    ) -> bool {
        let given_up = dead.is_some_and(|dead| {
            let before = dead.earlier_subscriptions.as_deref().unwrap_or_default();
            let own = dead.subscription == *name || before.contains(name);
            own || (!before.is_empty() && subject::is_pattern(&name.subject))
                || before.len() >= MAX_DEAD_LETTER_HOPS
        });
        let filter = self.settings.filter.as_deref();
        !given_up && filter.is_none_or(|filter| key.is_some_and(|key| subject::covers(filter, key)))
    }
}

/// Scans a subscription's backlog after `after` for a message up to the revision `upto` that `filter` does not match.
/// The result is `ready` if there is one.
#[must_use]
pub fn excluded_by(
    view: View<'_>,
    name: &SubscriptionName,
    filter: &str,
    after: MessagePosition,
    upto: Revision,
) -> PendingScan {
    const LIMITS: ScanLimits =
        ScanLimits { messages: 256, bytes: 1024 * 1024, scanned: 1_024, whole_revisions: false };
    let Some(subscription) = read(view, name) else {
        return PendingScan { ready: false, upto: after, scanned: 0, end: true };
    };

    let order = |position: &MessagePosition| super::unconsumed::comparable(&name.subject, *position);
    let from = std::cmp::max_by_key(after, subscription.cursor, order);
    let scan = super::skip::matching(view, name, &subscription, from, LIMITS);

    let (earlier, later): (Vec<_>, Vec<_>) = scan.found.iter().partition(|it| it.position.revision <= upto);
    let is_matched = |key: Option<&str>| key.is_some_and(|key| subject::covers(filter, key));
    let ready = earlier.iter().any(|it| !is_matched(it.message.key.as_deref()));
    PendingScan { ready, upto: scan.upto, scanned: scan.scanned, end: scan.end || !later.is_empty() }
}
