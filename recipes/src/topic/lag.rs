//! Computes the lag of subscriptions. It usually follows from the topic's counters, in a few lookups. Otherwise the
//! messages are counted in batches, for all subscriptions of a subject together.
//!
//! A scan copies the metadata of a few messages, without their bodies, and the counting happens afterwards. The store
//! is therefore never blocked for long, however large the lags are. Call [`LagCounter::scan`] under the state's lock
//! and [`LagCounter::count`] without it, and repeat while `count` returns true.

use coracle_store::{Revision, Timestamp, View};

use super::delivery::DeadLetterInfo;
use super::log::{TopicHandle, decoded};
use super::position::MessagePosition;
use super::read::{self, MessageMetadata, ScanLimits};
use super::subject;
use super::subscription::{self, Subscription, SubscriptionName};

/// Maximum number of messages that are counted for one subscription.
pub const MAX_LAG: usize = 10_000;
/// Maximum number of messages and publishes in one scan.
const SCAN_BATCH: usize = 1_024;
/// The same limit for a scan at a past revision, where each step costs more.
const HISTORICAL_SCAN_BATCH: usize = 64;
/// Maximum number of messages and publishes in all scans together. A topic with default retention holds no more.
const MAX_SCANNED: usize = 262_144;
/// Maximum total number of comparisons between a message and a subscription. One with a filter counts as several.
const MAX_COMPARISONS: usize = 16_000_000;
const FILTER_COST: usize = 8;

/// Counts the lag of the subscriptions of one subject.
pub struct LagCounter {
    subject: Box<str>,
    revision: Revision,
    /// The subscriptions and their lags, in request order.
    of: Vec<(SubscriptionName, Subscription, Lag)>,
    /// Indexes into `of`. `next` has those whose cursor is still ahead of `at`, furthest first, and `counting` those
    /// whose messages are being counted.
    next: Vec<usize>,
    counting: Vec<usize>,
    /// Everything up to this position has been scanned.
    at: MessagePosition,
    scan_budget: usize,
    comparison_budget: usize,
}

/// The lag of one subscription.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lag {
    /// The number of messages that it has yet to deliver. At most [`MAX_LAG`] if they had to be counted.
    pub messages: usize,
    /// Whether counting stopped at a limit, so that there may be more.
    pub more: bool,
    /// When the oldest of these messages was published.
    pub oldest: Option<Timestamp>,
}

/// The message metadata that one scan copied.
pub struct LagBatch {
    heads: Vec<LagEntry>,
    upto: MessagePosition,
    scanned: usize,
    end: bool,
}

struct LagEntry {
    position: MessagePosition,
    time: Timestamp,
    key: Option<Box<str>>,
    dead: Option<DeadLetterInfo>,
}

/// A subscription whose lag a [`LagCounter`] will return.
#[derive(Debug)]
pub struct PendingLag {
    pub name: SubscriptionName,
    pub subscription: Subscription,
    /// `None` if the messages must be counted.
    lag: Option<Lag>,
}

impl PendingLag {
    /// Reads a subscription. Returns `None` if it does not exist.
    #[must_use]
    pub fn read(view: View<'_>, name: SubscriptionName) -> Option<Self> {
        let subscription = subscription::read(view, &name)?;
        Some(Self { lag: lag_from_counters(view, &name, &subscription), name, subscription })
    }
}

/// Returns the lag if the subscription takes every message of one topic, and the topic's counters tell how many follow.
fn lag_from_counters(view: View<'_>, name: &SubscriptionName, it: &Subscription) -> Option<Lag> {
    // Another subscription can pass dead letters back to this topic, where this one skips them.
    let may_get_dead_letters_back = || {
        let to = it.settings.dead_letter.clone().unwrap_or_else(|| subscription::dead_letter(name).into());
        it.dead > 0 && subscription::count(view, &to) > 0
    };
    if subject::is_pattern(&name.subject) || it.settings.filter.is_some() || may_get_dead_letters_back() {
        return None;
    }

    let topic = TopicHandle::new(&name.subject);
    let Some((next, record)) = topic.messages_from(view, it.cursor.seq.saturating_add(1)).next() else {
        return Some(Lag::default());
    };
    let MessageMetadata { time, expires, dead, .. } = decoded(&record.value);
    if expires.is_some_and(|at| at <= view.now()) || !it.accepts(name, None, dead.as_ref()) {
        return None;
    }

    let log = topic.log(view)?;
    let (first, _) = topic.messages_from(view, 0).next()?;
    // Replaced and expired messages leave holes in the seqs, and so does a restore. They may be on either side.
    let has_holes = next != first && log.count != log.last_seq - first + 1;
    let messages = usize::try_from(log.count.saturating_sub(next - first)).ok()?;
    // With holes this is a lower bound, which is used if counting would not get further.
    (!has_holes || messages > MAX_LAG).then_some(Lag { messages, more: has_holes, oldest: Some(time) })
}

impl LagCounter {
    /// Starts to count for subscriptions of one subject, as of `revision`.
    #[must_use]
    pub fn of(subject: &str, revision: Revision, subscriptions: Vec<PendingLag>) -> Self {
        let mut next: Vec<usize> =
            (0..subscriptions.len()).filter(|number| subscriptions[*number].lag.is_none()).collect();
        let of: Vec<_> = subscriptions
            .into_iter()
            .map(|it| (it.name, it.subscription, it.lag.unwrap_or_default()))
            .collect();
        next.sort_by_key(|number| std::cmp::Reverse(position(subject, of[*number].1.cursor)));

        let subject = subject.into();
        let counting = Vec::new();
        let at = MessagePosition::default();
        Self {
            subject,
            revision,
            of,
            next,
            counting,
            at,
            scan_budget: MAX_SCANNED,
            comparison_budget: MAX_COMPARISONS,
        }
    }

    /// Copies the metadata of the next batch of messages. `past` is true if `view` is at a past revision.
    #[must_use]
    pub fn scan(&self, view: View<'_>, past: bool) -> LagBatch {
        if self.next.is_empty() && self.counting.is_empty() {
            return LagBatch { heads: Vec::new(), upto: self.at, scanned: 0, end: true };
        }

        let next = self.next.last().filter(|_| self.counting.is_empty());
        let from = next.map_or(self.at, |next| self.at.max(position(&self.subject, self.of[*next].1.cursor)));
        let scan_limit = if past { HISTORICAL_SCAN_BATCH } else { SCAN_BATCH };
        let limits = ScanLimits {
            messages: usize::MAX,
            bytes: usize::MAX,
            scanned: scan_limit,
            whole_revisions: false,
        };

        let hides_dead_letters = subject::hides_dead_letters(view, &self.subject);
        let mut heads = Vec::new();
        let walked = read::scan(view, &self.subject, from, limits, |_, place, _, head| {
            if head.has_expired(view.now()) {
                return None;
            }
            // Messages published after the starting revision are not counted.
            if place.revision <= self.revision && !(hides_dead_letters && head.dead.is_some()) {
                let key = head.key.map(Into::into);
                let dead = head.dead.clone();
                heads.push(LagEntry { position: position(&self.subject, place), time: head.time, key, dead });
            }
            Some(0)
        });

        let upto = position(&self.subject, walked.upto);
        LagBatch { heads, upto, scanned: walked.scanned, end: walked.end }
    }

    /// Counts one batch. Returns whether another scan is needed.
    pub fn count(&mut self, slice: LagBatch) -> bool {
        let Self { subject, of, next, counting, comparison_budget: effort, .. } = self;
        for LagEntry { position: place, time, key, dead } in slice.heads {
            while let Some(number) = next.pop_if(|next| position(subject, of[*next].1.cursor) < place) {
                counting.push(number);
            }

            counting.retain(|number| {
                let (name, it, lag) = &mut of[*number];
                *effort = effort.saturating_sub(if it.settings.filter.is_some() { FILTER_COST } else { 1 });
                if it.accepts(name, key.as_deref(), dead.as_ref()) {
                    lag.more = lag.messages == MAX_LAG;
                    lag.messages += usize::from(!lag.more);
                    lag.oldest.get_or_insert(time);
                }
                !lag.more
            });
        }

        self.at = slice.upto;
        self.scan_budget = self.scan_budget.saturating_sub(slice.scanned);
        if slice.end || (self.next.is_empty() && self.counting.is_empty()) {
            return false;
        }
        if self.scan_budget > 0 && self.comparison_budget > 0 {
            return true;
        }

        for number in self.counting.drain(..).chain(self.next.drain(..)) {
            self.of[number].2.more = true;
        }
        false
    }

    /// Returns whether further scans can find no older message. They count in order, so the first match is the oldest.
    #[must_use]
    pub fn has_found_oldest(&self) -> bool {
        self.counting.iter().any(|number| self.of[*number].2.messages > 0)
    }

    /// Returns whether any subscription is already known to lag, or could not be counted to the end.
    #[must_use]
    pub fn has_found_lag(&self) -> bool {
        self.of.iter().any(|(.., lag)| lag.messages > 0 || lag.more)
    }

    /// Returns the work so far, in rows. Matching a filter counts as one row.
    #[must_use]
    pub fn work(&self) -> usize {
        MAX_SCANNED - self.scan_budget + (MAX_COMPARISONS - self.comparison_budget) / FILTER_COST
    }

    /// Returns the results in request order.
    pub fn finish(self) -> impl Iterator<Item = (SubscriptionName, Subscription, Lag)> {
        self.of.into_iter()
    }
}

/// Normalizes a position for comparison. Within a single topic, only the seq matters.
fn position(subject: &str, place: MessagePosition) -> MessagePosition {
    if subject::is_pattern(subject) { place } else { MessagePosition::after_seq(place.seq) }
}
