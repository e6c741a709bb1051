//! Forwards the messages of subscriptions into queues (`docs/internals/design/message-retention.md`). Requires feature
//! level 11.
//!
//! A publish does nothing for it. Instead, the `Advance` entries that fire timers also run a [`round`]: it examines the
//! new publishes, and marks the subscriptions that they match as [`behind`]. Those of one queue are its [`feed`], and
//! take a [`turn`] together, oldest message first. One entry both adds messages to the queue and moves the cursors, so
//! each message arrives exactly once.
//!
//! These keys span all topics, and exist only while a subscription forwards. Level 11 has [other ones](legacy).
//!
//! | Key after the empty name | Value | Notes |
//! |---|---|---|
//! | `x` | [`Progress`] | |
//! | `y` subject, name | empty | Each forwarding subscription |
//! | `b`, `e`, `a`, `A` | | See [`behind`] |
//! | `q`, `p` | | See [`feed`] |
//! | `v`, `V` | | See [`spared`] |
//! | `D` | | See [`denied`] |

mod behind;
mod denied;
mod feed;
mod legacy;
mod round;
mod source;
mod spared;
mod turn;

use coracle_store::{Cause, Key, Principal, Revision, Timestamp, Txn, View};
use minicbor::{Decode, Encode};

use super::log::{self, decoded, global_key, put, put_marker};
use super::position::{MessagePosition, PublishId};
use super::subject_index;
use super::subscription::{self, Subscription, SubscriptionName};
use crate::queue::HeldBack;
use crate::shared::names;
use behind::{Behind, Replay};
pub(crate) use denied::on_roles_changed;
pub(super) use denied::{can_take_over, resume_denied};
use feed::Feed;
pub(super) use feed::on_message_removed;
pub(crate) use feed::{check_invariants, on_queue_changed};
pub(super) use spared::spares;
use spared::{resume_retention, spared_for};

const PROGRESS: u8 = b'x';
const FORWARDING: u8 = b'y';

/// How far all forwarding subscriptions are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
struct Progress {
    /// The subscriptions that the publishes up to this revision match have been marked as behind.
    #[n(0)]
    examined: Revision,
    /// Only for level 11, where retention spares the messages after this revision.
    #[n(1)]
    horizon: Revision,
}

/// Returns when the next round has work to do.
pub(crate) fn due(view: View<'_>) -> Option<Timestamp> {
    if view.level().merges_forwarding() { round::due(view) } else { legacy::due(view) }
}

/// Runs one round.
pub(crate) fn advance(txn: &mut Txn<'_>) {
    if txn.level().merges_forwarding() { round::advance(txn) } else { legacy::advance(txn) }
}

/// Returns why a subscription's next message is not forwarded, if that is so.
#[must_use]
pub fn held_back(view: View<'_>, name: &SubscriptionName) -> Option<HeldBack> {
    if !view.level().merges_forwarding() {
        return legacy::held_back(view, name);
    }
    if denied::is_denied(view, name, &subscription::read(view, name)?) {
        return Some(HeldBack::Denied);
    }
    Feed::read(view, &Behind::read(view, name)?.queue)?.held_back(view)
}

/// Returns whether any subscription forwards the messages of a topic.
#[must_use]
pub fn is_forwarded(view: View<'_>, topic: &str) -> bool {
    !subject_index::covering(view, &global_key(FORWARDING, &[]), topic).is_empty()
}

/// Lists the forwarding subscriptions of all topics and patterns that sort after `after`.
pub fn forwarding_subscriptions<'a>(
    view: View<'a>,
    after: Option<&SubscriptionName>,
) -> impl Iterator<Item = SubscriptionName> + use<'a> {
    subscriptions_in(view, FORWARDING, after)
}

/// Lists the subscriptions after `after` that have a [`key`] with this tag.
fn subscriptions_in<'a>(
    view: View<'a>,
    tag: u8,
    after: Option<&SubscriptionName>,
) -> impl Iterator<Item = SubscriptionName> + use<'a> {
    let all = global_key(tag, &[]);
    let start = after.map_or_else(|| all.clone(), |name| key(tag, name).extended(&[&[0]]));
    let keys = view.seek(&start).take_while(move |(key, _)| key.as_bytes().starts_with(all.as_bytes()));
    keys.filter_map(|(key, _)| name_of(key))
}

/// Returns whether further rounds may forward messages that were published up to `revision`.
#[must_use]
pub fn is_forwarding_pending(view: View<'_>, revision: Revision) -> bool {
    let Some(progress) = Progress::read(view) else { return false };
    let done = if view.level().merges_forwarding() { progress.examined } else { progress.horizon };
    let next = publishes_after(view, done).next();
    next.is_some_and(|(id, _)| id.revision <= revision) || feed::due(view).is_some_and(|at| at <= view.now())
}

/// Starts to forward a subscription's messages from its cursor. Call it again when its queue or filter has changed, or
/// when `seeker` has moved the cursor.
pub(super) fn start(
    txn: &mut Txn<'_>,
    name: &SubscriptionName,
    subscription: &Subscription,
    seeker: Option<&Principal>,
) {
    let examined = Progress::read(txn.view()).map_or(txn.view().revision(), |progress| progress.examined);
    Progress { examined, horizon: Revision(0) }.write(txn);
    put_marker(txn, key(FORWARDING, name));
    if !txn.level().merges_forwarding() {
        return legacy::start(txn, name);
    }

    let unfinished = withdraw(txn, name).and_then(|behind| behind.replay);
    let replay = seeker.map(|seeker| Replay { roles: txn.view().role_names(seeker), upto: txn.revision() });
    let behind = Behind::new(subscription, MessagePosition::default());
    Behind { replay: replay.or(unfinished), ..behind }.write(txn, name);
    Feed::request_turn(txn, subscription.settings.forward_to.as_deref().unwrap_or_default());
}

/// Stops forwarding a subscription's messages. Does nothing if it does not forward.
pub(super) fn stop(txn: &mut Txn<'_>, name: &SubscriptionName) {
    if !txn.delete(&key(FORWARDING, name), Cause::Command) {
        return;
    }

    let is_last = txn.view().forward_from_prefix(global_key(FORWARDING, &[])).next().is_none();
    if !txn.level().merges_forwarding() {
        return legacy::stop(txn, name, is_last);
    }

    withdraw(txn, name);
    if is_last {
        txn.delete(&global_key(PROGRESS, &[]), Cause::Command);
        resume_retention(txn, &spared_for(""));
    }
}

/// Takes a subscription out of its queue's feed, for which it may have been the obstacle.
fn withdraw(txn: &mut Txn<'_>, name: &SubscriptionName) -> Option<Behind> {
    denied::forget(txn, name);
    let behind = Behind::take(txn, name)?;
    if behind::first(txn.view(), &behind.queue).is_some() {
        Feed::request_turn(txn, &behind.queue);
    } else {
        Feed::set_wait(txn, &behind.queue, None, None);
    }

    spared::resume_all_for_queue(txn, &behind.queue);
    Some(behind)
}

/// Forwards a message that a receiver got before the subscription started to forward, and has not acknowledged.
pub(super) fn on_requeued(txn: &mut Txn<'_>, name: &SubscriptionName, subscription: &Subscription) {
    if txn.level().merges_forwarding() {
        start(txn, name, subscription, None);
    } else {
        legacy::wake(txn, name);
    }
}

/// Converts the state of a forwarding subscription when the feature level rises from 11.
pub(super) fn upgrade(txn: &mut Txn<'_>, name: &SubscriptionName, subscription: &Subscription) {
    if let Some(done) = legacy::take_progress(txn, name) {
        // A requeued message can be older than that.
        let passed = if subscription.returned > 0 { Revision(0) } else { done };
        let behind = Behind::new(subscription, MessagePosition::after(passed));
        behind.write(txn, name);
        Feed::request_turn(txn, &behind.queue);
    }
}

impl Progress {
    fn read(view: View<'_>) -> Option<Self> {
        view.get(&global_key(PROGRESS, &[])).map(|record| decoded(&record.value))
    }

    fn write(self, txn: &mut Txn<'_>) {
        if Self::read(txn.view()) != Some(self) {
            put(txn, global_key(PROGRESS, &[]), &self);
        }
    }
}

fn publishes_after(
    view: View<'_>,
    revision: Revision,
) -> impl Iterator<Item = (PublishId, log::Publication)> {
    log::publications(view, PublishId { revision: revision.next(), number: 0 })
}

fn key(tag: u8, name: &SubscriptionName) -> Key {
    global_key(tag, &[names::encode(&name.subject), names::encode(&name.name)].concat())
}

/// Parses the result of [`key`].
fn name_of(key: &Key) -> Option<SubscriptionName> {
    let (_, tagged) = names::split(key.name())?;
    let (subject, rest) = names::split(tagged.get(1..)?)?;
    let (name, _) = names::split(rest)?;
    Some(SubscriptionName { subject: subject.into(), name: name.into() })
}
