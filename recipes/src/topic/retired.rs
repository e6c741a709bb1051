//! Applies the default limits of topics, which remove only handled messages. Requires feature level 13.
//!
//! A message is *retired* when a default limit reaches it, or when it has to [give way](super::shortage). A retired
//! message is removed as soon as it is not [owed](super::owed). A topic's messages are retired in order, so one seq
//! separates them from the others.
//!
//! Publishes and acknowledgements only request a *check* of retired messages. The entries that fire timers run the checks.
//!
//! | Key after the empty name | Value | Notes |
//! |---|---|---|
//! | `R` time, topic, block of seqs | [`Check`] | Requested at that time |

use coracle_store::{Cause, Key, Millis, Timestamp, Txn, View};
use minicbor::{Decode, Encode};

use super::limits::Retention;
use super::log::{MessageFootprint, TopicHandle, TopicState, decoded, global_key, put};
use super::owed::{self, Need, Readers};
use super::removal::{self, Removal};
use super::timers::{TopicTimer, next_entry_time, update_topic};
use super::{RESOURCE_TYPE, read, shortage, subject};
use crate::shared::names;
use crate::shared::timer::{self, ENTRY_COST_BUDGET};

const CHECKS: u8 = b'R';
/// Simultaneous checks are merged if they start in the same block of this many seqs.
const BLOCK: u64 = 256;
/// A check waits this long, so that a stream of acknowledgements does not cause one entry each.
const BATCH_DELAY: Millis = Millis(10);
/// Maximum number of topics that one entry reviews for a pattern.
const MAX_REVIEWED: usize = 128;

/// The retired messages of a topic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Retired {
    /// All messages up to this seq are retired.
    #[n(0)]
    pub upto: u64,
    /// The total size of those that remain.
    #[n(1)]
    pub bytes: u64,
}

/// A request to remove the retired messages among `first..=last` that are not owed.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct Check {
    #[n(0)]
    topic: Box<str>,
    #[n(1)]
    first: u64,
    #[n(2)]
    last: u64,
    #[n(3)]
    requested: Timestamp,
}

/// Runs checks within the budget of one entry.
pub(super) struct Checker {
    readers: Readers,
    end: usize,
}

impl TopicState {
    /// Returns the total size of the messages that are not retired.
    #[must_use]
    pub fn unretired_bytes(&self) -> u64 {
        self.bytes - self.retired.map_or(0, |retired| retired.bytes)
    }

    fn retired_upto(&self) -> u64 {
        self.retired.map_or(0, |retired| retired.upto)
    }

    /// Accounts for the removal of a message of this size, which may have been retired.
    pub(super) fn forget_retired(&mut self, seq: u64, bytes: u64) {
        if let Some(retired) = self.retired.as_mut().filter(|retired| seq <= retired.upto) {
            retired.bytes -= bytes;
        }
    }
}

/// Returns when the oldest message that is not retired was published.
pub(super) fn next_published(view: View<'_>, topic: &TopicHandle<'_>, log: &TopicState) -> Option<Timestamp> {
    let (_, record) = topic.messages_from(view, log.retired_upto() + 1).next()?;
    Some(decoded::<MessageFootprint<'_>>(&record.value).time)
}

/// Retires up to `most` messages that are beyond a default limit. Returns whether there may be more.
pub(super) fn retire_past_defaults(
    txn: &mut Txn<'_>,
    topic: &TopicHandle<'_>,
    log: &mut TopicState,
    retention: &Retention,
    most: usize,
) -> bool {
    let now = txn.now();
    let max_age = retention.default_age(txn.level());
    let max_bytes = retention.default_size(txn.level());
    let is_too_large = |log: &TopicState| {
        let superseded = log.superseded.map_or(0, |superseded| superseded.bytes);
        max_bytes.is_some_and(|most| log.unretired_bytes().saturating_sub(superseded) > most)
    };

    // The age has a timer, so a publish to a topic within its size need not read the oldest message.
    let may_be_too_old = max_age.is_some() && log.age_timer.is_none();
    (may_be_too_old || is_too_large(log))
        && retire(txn, topic, log, most, |log, published| {
            is_too_large(log) || max_age.is_some_and(|age| published.after(age) <= now)
        })
}

/// Retires up to `most` messages, for as long as the next one `is_due` by its time of publication. Returns whether it
/// has retired that many.
pub(super) fn retire(
    txn: &mut Txn<'_>,
    topic: &TopicHandle<'_>,
    log: &mut TopicState,
    most: usize,
    is_due: impl Fn(&TopicState, Timestamp) -> bool,
) -> bool {
    let before = log.retired_upto();
    let mut is_subscribed = None;
    let mut count = 0;

    while count < most {
        let Some((seq, record)) = topic.messages_from(txn.view(), log.retired_upto() + 1).next() else {
            break;
        };
        let message: MessageFootprint<'_> = decoded(&record.value);
        if !is_due(log, message.time) {
            break;
        }

        count += 1;
        if message.dead.is_some()
            || *is_subscribed.get_or_insert_with(|| owed::is_subscribed(txn.view(), topic.name))
        {
            let retired = log.retired.get_or_insert_default();
            retired.upto = seq;
            retired.bytes += message.size();
        } else {
            removal::remove(txn, topic, log, seq, Removal::Handled);
        }
    }

    if log.retired_upto() > before {
        Check::request(txn, topic.name, before + 1, log.retired_upto());
    }
    count == most
}

/// Requests a check of a message that a subscription has just finished with, if it is retired.
pub(super) fn on_finished(txn: &mut Txn<'_>, topic: &str, seq: u64) {
    let is_retired = || TopicHandle::new(topic).log(txn.view()).is_some_and(|log| seq <= log.retired_upto());
    if txn.level().keeps_owed_messages() && is_retired() {
        Check::request(txn, topic, seq, seq);
    }
}

/// Looks again at all topics of a subject, because a subscription has come, or may no longer need its messages.
pub(super) fn review(txn: &mut Txn<'_>, subject: &str) {
    if !txn.level().keeps_owed_messages() {
        return;
    }
    if subject::is_pattern(subject) { review_pattern(txn, subject, "") } else { review_topic(txn, subject) }
}

/// Reviews one batch of a pattern's topics that sort after `after`, and continues with a timer.
pub(super) fn review_pattern(txn: &mut Txn<'_>, pattern: &str, after: &str) {
    let mut topics = read::names(txn.view(), subject::literal_prefix(pattern), Some(after), MAX_REVIEWED);
    for topic in topics.iter().filter(|topic| subject::covers(pattern, topic)) {
        review_topic(txn, topic);
    }

    if topics.len() == MAX_REVIEWED
        && let Some(last) = topics.pop()
    {
        let next = TopicTimer::Review { subject: pattern.into(), after: last.into() };
        timer::set(txn, next_entry_time(txn), RESOURCE_TYPE, &next.encode());
    }
}

fn review_topic(txn: &mut Txn<'_>, name: &str) {
    let topic = TopicHandle::new(name);
    let Some(mut log) = topic.log(txn.view()) else { return };
    if let Some(retired) = log.retired.filter(|retired| retired.bytes > 0) {
        Check::request(txn, name, 0, retired.upto);
    }

    let retention = topic.retention(txn.view()).unwrap_or_default();
    if shortage::enlist(txn, &topic, &mut log, &retention) {
        topic.save(txn, log);
    }
}

/// Returns when the next check is due.
pub(super) fn due(view: View<'_>) -> Option<Timestamp> {
    Some(Check::first(view)?.requested.after(BATCH_DELAY))
}

impl Check {
    fn request(txn: &mut Txn<'_>, topic: &str, first: u64, last: u64) {
        Self { topic: topic.into(), first, last, requested: txn.now() }.write(txn);
    }

    fn first(view: View<'_>) -> Option<Self> {
        let (_, record) = view.forward_from_prefix(global_key(CHECKS, &[])).next()?;
        Some(decoded(&record.value))
    }

    fn write(mut self, txn: &mut Txn<'_>) {
        let key = self.key();
        if let Some(other) = txn.get(&key).map(|record| decoded::<Self>(&record.value)) {
            self.first = self.first.min(other.first);
            self.last = self.last.max(other.last);
        }
        put(txn, key, &self);
    }

    fn key(&self) -> Key {
        let block = (self.first / BLOCK).to_be_bytes();
        global_key(CHECKS, &self.requested.0.to_be_bytes()).extended(&[&names::encode(&self.topic), &block])
    }
}

impl Checker {
    pub fn new(txn: &Txn<'_>) -> Self {
        Self { readers: Readers::default(), end: txn.cost() + ENTRY_COST_BUDGET }
    }

    /// Runs the requested checks, the oldest first. Returns whether the entry has some budget left.
    pub fn run(&mut self, txn: &mut Txn<'_>) -> bool {
        while self.has_budget(txn)
            && let Some(check) = Check::first(txn.view())
        {
            txn.delete(&check.key(), Cause::Command);
            update_topic(txn, &check.topic, |txn, topic, log, _| self.check(txn, topic, log, &check));
        }
        self.has_budget(txn)
    }

    /// Examines at least one message, and leaves those beyond the budget to a later entry.
    fn check(&mut self, txn: &mut Txn<'_>, topic: &TopicHandle<'_>, log: &mut TopicState, check: &Check) {
        let last = check.last.min(log.retired_upto());
        let mut next = check.first;

        while next <= last {
            if next > check.first && !self.has_budget(txn) {
                return Check { first: next, ..check.clone() }.write(txn);
            }
            let found = topic.messages_from(txn.view(), next).next();
            let Some((seq, record)) = found.filter(|(seq, _)| *seq <= last) else { return };
            next = seq + 1;

            let reason = match self.readers.need(txn.view(), topic, seq, record) {
                Need::Subscription(_) | Need::DeadLetter => continue,
                Need::Lapsed => Removal::Retention,
                Need::None => Removal::Handled,
            };
            removal::remove(txn, topic, log, seq, reason);
        }
    }

    fn has_budget(&self, txn: &Txn<'_>) -> bool {
        txn.cost() + self.readers.work < self.end
    }
}
