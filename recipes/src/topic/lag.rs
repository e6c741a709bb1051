//! Computes the lag of all subscriptions of a subject together, in batches.
//!
//! A scan copies the metadata of a few messages, without their bodies, and the counting happens afterwards. The store
//! is therefore never blocked for long, however large the lags are. Call [`LagCounter::scan`] under the state's lock
//! and [`LagCounter::count`] without it, and repeat while `count` returns true.

use coracle_store::{Revision, Timestamp, View};

use super::delivery::Dead;
use super::log::Position;
use super::read::{self, Reach};
use super::subject;
use super::subscription::{Name, Subscription};

/// Maximum number of messages that are counted for one subscription.
pub const LAG: usize = 10_000;
/// Maximum number of messages and publishes in one scan.
const SLICE: usize = 1_024;
/// The same limit for a scan at a past revision, where each step costs more.
const SLICE_OF_PAST: usize = 64;
/// Maximum number of messages and publishes in all scans together. A topic with default retention holds no more.
const LOOKS: usize = 262_144;
/// Maximum total number of comparisons between a message and a subscription. One with a filter counts as several.
const EFFORT: usize = 16_000_000;
const FILTER: usize = 8;

/// Counts the lag of the subscriptions of one subject.
pub struct Lags {
    subject: Box<str>,
    revision: Revision,
    /// The subscriptions and their lags, in request order.
    of: Vec<(Name, Subscription, Lag)>,
    /// Indexes into `of`. `next` has those whose cursor is still ahead of `at`, furthest first, and `counting` those
    /// whose messages are being counted.
    next: Vec<usize>,
    counting: Vec<usize>,
    /// Everything up to this position has been scanned.
    at: Position,
    looks: usize,
    effort: usize,
}

/// The lag of one subscription.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lag {
    /// The number of messages that it has yet to deliver, at most [`MAX_LAG`].
    pub messages: usize,
    /// Whether counting stopped at a limit, so that there may be more.
    pub more: bool,
    /// When the oldest of these messages was published.
    pub oldest: Option<Timestamp>,
}

/// The message metadata that one scan copied.
pub struct Slice {
    heads: Vec<Head>,
    upto: Position,
    looked: usize,
    end: bool,
}

struct Head {
    place: Position,
    time: Timestamp,
    key: Option<Box<str>>,
    dead: Option<Dead>,
}

impl Lags {
    /// Starts to count for subscriptions of one subject, as of `revision`.
    #[must_use]
    pub fn of(subject: &str, revision: Revision, subscriptions: Vec<(Name, Subscription)>) -> Self {
        let of: Vec<_> = subscriptions.into_iter().map(|(name, it)| (name, it, Lag::default())).collect();
        let mut next: Vec<usize> = (0..of.len()).collect();
        next.sort_by_key(|number| std::cmp::Reverse(position(subject, of[*number].1.cursor)));
        let (subject, counting, at) = (subject.into(), Vec::new(), Position::default());
        Self { subject, revision, of, next, counting, at, looks: LOOKS, effort: EFFORT }
    }

    /// Copies the metadata of the next batch of messages. `past` is true if `view` is at a past revision.
    #[must_use]
    pub fn look(&self, view: View<'_>, past: bool) -> Slice {
        let next = self.next.last().filter(|_| self.counting.is_empty());
        let from = next.map_or(self.at, |next| self.at.max(position(&self.subject, self.of[*next].1.cursor)));
        let looks = if past { SLICE_OF_PAST } else { SLICE };
        let reach = Reach { messages: usize::MAX, bytes: usize::MAX, looks, whole: false };
        let mut heads = Vec::new();
        let walked = read::walk(view, &self.subject, from, reach, |_, place, _, head| {
            // Messages published after the starting revision are not counted.
            if place.revision <= self.revision {
                let (key, dead) = (head.key.map(Into::into), head.dead.clone());
                heads.push(Head { place: position(&self.subject, place), time: head.time, key, dead });
            }
            Some(0)
        });
        let upto = position(&self.subject, walked.upto);
        Slice { heads, upto, looked: walked.looked, end: walked.end }
    }

    /// Counts one batch. Returns whether another scan is needed.
    pub fn count(&mut self, slice: Slice) -> bool {
        let Self { subject, of, next, counting, effort, .. } = self;
        for Head { place, time, key, dead } in slice.heads {
            while let Some(number) = next.pop_if(|next| position(subject, of[*next].1.cursor) < place) {
                counting.push(number);
            }
            counting.retain(|number| {
                let (name, it, lag) = &mut of[*number];
                *effort = effort.saturating_sub(if it.settings.filter.is_some() { FILTER } else { 1 });
                if it.takes(name, key.as_deref(), dead.as_ref()) {
                    lag.messages += 1;
                    lag.oldest.get_or_insert(time);
                    lag.more = lag.messages == LAG;
                }
                !lag.more
            });
        }
        self.at = slice.upto;
        self.looks = self.looks.saturating_sub(slice.looked);
        if slice.end || (self.next.is_empty() && self.counting.is_empty()) {
            return false;
        }
        if self.looks > 0 && self.effort > 0 {
            return true;
        }
        for number in self.counting.drain(..).chain(self.next.drain(..)) {
            self.of[number].2.more = true;
        }
        false
    }

    /// Returns the results in request order.
    pub fn done(self) -> impl Iterator<Item = (Name, Subscription, Lag)> {
        self.of.into_iter()
    }
}

/// Normalizes a position for comparison. Within a single topic, only the seq matters.
fn position(subject: &str, place: Position) -> Position {
    if subject::is_pattern(subject) { place } else { Position::after_seq(place.seq) }
}
