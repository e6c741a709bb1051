//! Read-only access to topics: scans the messages after a position, and finds positions to start from.

use std::sync::Arc;

use coracle_store::{ContentType, Key, Record, Revision, Selection, Timestamp, View};
use minicbor::Decode;

use super::delivery::Dead;
use super::log::{self, Log, MESSAGE, Position, Topic, Turn, decoded};
use super::{FAMILY, Message, Retention, subject, subscription};
use crate::names;

/// A message with its topic and position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    pub topic: Arc<str>,
    pub place: Position,
    pub content_type: ContentType,
    pub message: Message,
}

/// The limits of one scan.
#[derive(Debug, Clone, Copy)]
pub struct Reach {
    pub messages: usize,
    /// Maximum total size of the returned messages. The first message is always returned.
    pub bytes: usize,
    /// Maximum number of messages and publishes to examine, whether or not they are returned.
    pub looks: usize,
    /// If true, the scan does not stop within a revision, even if that exceeds the other limits.
    pub whole: bool,
}

/// The result of a scan.
#[derive(Debug)]
pub struct Ahead {
    pub found: Vec<Found>,
    /// Everything up to this position has been scanned.
    pub upto: Position,
    /// The number of messages and publishes that were examined.
    pub looked: usize,
    /// Whether the scan reached the current end.
    pub end: bool,
}

/// The result of reading a topic or pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shown {
    /// `None` for a pattern, and for a name that has only subscriptions.
    pub log: Option<Log>,
    pub retention: Option<Retention>,
    /// The seq and publish time of the oldest retained message.
    pub first: Option<(u64, Timestamp)>,
    pub subscriptions: u64,
}

/// The fields of a message that can be decoded without copying its body.
#[derive(Debug, Decode)]
pub(super) struct Head<'b> {
    #[n(0)]
    pub time: Timestamp,
    #[n(1)]
    pub number: u64,
    #[b(2)]
    pub key: Option<&'b str>,
    #[n(3)]
    pub expires: Option<Timestamp>,
    #[n(6)]
    pub dead: Option<Dead>,
}

/// Returns a subject's messages after a position: by seq for one topic, and in the order over all topics for a pattern.
/// Messages whose TTL has ended are skipped.
#[must_use]
pub fn ahead(view: View<'_>, subject: &str, after: Position, reach: Reach) -> Ahead {
    gather(view, subject, after, reach, |_| true, Message::bytes)
}

/// Like [`read_after`], but only for messages that `wanted` accepts. Only bodies count towards the byte limit. That
/// must not change, because the replicated state of subscriptions depends on it.
pub(super) fn matching(
    view: View<'_>,
    subject: &str,
    after: Position,
    reach: Reach,
    wanted: impl Fn(&Head<'_>) -> bool,
) -> Ahead {
    gather(view, subject, after, reach, wanted, |message| message.body.len())
}

impl Message {
    /// The size of its body and headers, for limiting a read. A header takes memory even if it is empty.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let header = |(name, value): &(Box<str>, Box<str>)| name.len() + value.len() + 16;
        self.body.len() + self.headers.iter().map(header).sum::<usize>()
    }
}

fn gather(
    view: View<'_>,
    subject: &str,
    after: Position,
    reach: Reach,
    wanted: impl Fn(&Head<'_>) -> bool,
    size: fn(&Message) -> usize,
) -> Ahead {
    let mut found = Vec::new();
    let Walked { upto, looked, end } = walk(view, subject, after, reach, |topic, place, record, head| {
        if !wanted(head) {
            return None;
        }
        let (message, content_type) = (decoded::<Message>(&record.value), record.content_type.clone());
        let bytes = size(&message);
        found.push(Found { topic: topic.clone(), place, content_type, message });
        Some(bytes)
    });
    Ahead { found, upto, looked, end }
}

/// How far a scan got.
pub(super) struct Walked {
    pub upto: Position,
    pub looked: usize,
    pub end: bool,
}

/// Visits the messages after a position. `take` returns how many bytes a message counts, or `None` to skip it.
pub(super) fn walk(
    view: View<'_>,
    subject: &str,
    after: Position,
    reach: Reach,
    take: impl FnMut(&Arc<str>, Position, &Record, &Head<'_>) -> Option<usize>,
) -> Walked {
    let walked = Walked { upto: after, looked: 0, end: false };
    let mut walking = Walking { now: view.now(), reach, walked, taken: 0, bytes: 0, take };
    if !subject::is_pattern(subject) {
        let name: Arc<str> = subject.into();
        for (seq, record) in Topic::new(subject).from(view, after.seq.saturating_add(1)) {
            if !walking.look(&name, seq, record) {
                return walking.walked;
            }
        }
        walking.walked.end = true;
        return walking.walked;
    }
    for (turn, publication) in log::publications(view, after.turn()) {
        let last = publication.first + publication.count - 1;
        let end = Position { revision: turn.revision, number: turn.number, seq: last };
        if end <= walking.walked.upto {
            continue;
        }
        if !subject::covers(subject, &publication.topic) {
            if !walking.pass(end) {
                return walking.walked;
            }
            continue;
        }
        let first = if turn == after.turn() { after.seq + 1 } else { publication.first };
        let name: Arc<str> = publication.topic.as_ref().into();
        for (seq, record) in Topic::new(&name).from(view, first).take_while(|(seq, _)| *seq <= last) {
            if !walking.look(&name, seq, record) {
                return walking.walked;
            }
        }
    }
    walking.walked.end = true;
    walking.walked
}

struct Walking<F> {
    now: Timestamp,
    reach: Reach,
    walked: Walked,
    taken: usize,
    bytes: usize,
    take: F,
}

impl<F: FnMut(&Arc<str>, Position, &Record, &Head<'_>) -> Option<usize>> Walking<F> {
    /// Returns whether the limits allow the scan to continue with something at the revision `next`.
    fn goes_on(&self, next: Revision) -> bool {
        if self.reach.whole && next == self.walked.upto.revision {
            return true;
        }
        self.walked.looked < self.reach.looks
            && self.taken < self.reach.messages
            && self.bytes < self.reach.bytes
    }

    /// Visits one message. Returns false if a limit has been reached.
    fn look(&mut self, topic: &Arc<str>, seq: u64, record: &Record) -> bool {
        if !self.goes_on(record.mod_revision) {
            return false;
        }
        let head: Head<'_> = decoded(&record.value);
        let place = Position { revision: record.mod_revision, number: head.number, seq };
        (self.walked.looked, self.walked.upto) = (self.walked.looked + 1, place);
        if head.expires.is_none_or(|at| at > self.now)
            && let Some(bytes) = (self.take)(topic, place, record, &head)
        {
            (self.taken, self.bytes) = (self.taken + 1, self.bytes + bytes);
        }
        true
    }

    fn pass(&mut self, end: Position) -> bool {
        if !self.goes_on(end.revision) {
            return false;
        }
        (self.walked.looked, self.walked.upto) = (self.walked.looked + 1, end);
        true
    }
}

/// Returns one message of a topic, with its position.
#[must_use]
pub fn message(view: View<'_>, topic: &str, seq: u64) -> Option<Found> {
    let record = Topic::new(topic).message(view, seq)?;
    let message: Message = decoded(&record.value);
    let place = Position { revision: record.mod_revision, number: message.number, seq };
    Some(Found { topic: topic.into(), place, content_type: record.content_type.clone(), message })
}

/// Returns the position after all current messages of a subject.
#[must_use]
pub fn newest(view: View<'_>, subject: &str) -> Position {
    if subject::is_pattern(subject) {
        return Position::after(view.revision());
    }
    let topic = Topic::new(subject);
    Position::after_seq(topic.log(view).unwrap_or_else(|| topic.born(view)).last_seq)
}

/// If `seq` was lost in a restore, returns the last seq before it that the restore kept.
#[must_use]
pub fn kept_before(view: View<'_>, topic: &str, seq: u64) -> Option<u64> {
    let topic = Topic::new(topic);
    let log = topic.log(view).unwrap_or_else(|| topic.born(view));
    let mut leaps = log.leaps.into_iter().flatten().chain([(log.last_seq, view.epoch())]);
    leaps.find(|(kept, epoch)| *kept < seq && epoch.follows(Revision(seq))).map(|(kept, _)| kept)
}

/// Returns the position before all retained messages of a subject.
#[must_use]
pub fn oldest(view: View<'_>, subject: &str) -> Position {
    if subject::is_pattern(subject) {
        return Position::after(before_first(view));
    }
    let topic = Topic::new(subject);
    Position::after_seq(topic.log(view).unwrap_or_else(|| topic.born(view)).floor)
}

fn before_first(view: View<'_>) -> Revision {
    let first = log::publications(view, Position::default().turn()).next();
    first.map_or(view.revision(), |(turn, _)| Revision(turn.revision.0.saturating_sub(1)))
}

/// Returns the position just before a subject's newest message, or the end if it has none. For a pattern, this scans
/// backwards from `before` through at most `looks` publishes.
///
/// # Errors
/// Returns the position from which to continue if the scanned publishes contain no match.
pub fn before_last(
    view: View<'_>,
    subject: &str,
    before: Option<Position>,
    looks: usize,
) -> Result<Position, Position> {
    if !subject::is_pattern(subject) {
        let newest = Topic::new(subject).newest(view);
        return Ok(
            newest.map_or_else(|| self::newest(view, subject), |(seq, _)| Position::after_seq(seq - 1))
        );
    }
    let mut last = None;
    for (turn, publication) in log::publications_back(view, before.map(Position::turn)).take(looks) {
        if subject::covers(subject, &publication.topic) {
            return Ok(Position::after(Revision(turn.revision.0 - 1)));
        }
        last = Some(Position { revision: turn.revision, number: turn.number, seq: 0 });
    }
    last.map_or_else(|| Ok(newest(view, subject)), Err)
}

/// Returns the position just before the first message that was published at or after `time`.
#[must_use]
pub fn before_time(view: View<'_>, subject: &str, time: Timestamp) -> Position {
    if subject::is_pattern(subject) {
        let published = |revision: u64| {
            let turn = Turn { revision: Revision(revision), number: 0 };
            log::publications(view, turn).next().map(|(_, publication)| publication.time)
        };
        let first = first_at(before_first(view).0 + 1, view.revision().0 + 1, time, published);
        return Position::after(Revision(first - 1));
    }
    let topic = Topic::new(subject);
    let Some(log) = topic.log(view) else { return newest(view, subject) };
    let published =
        |seq: u64| topic.from(view, seq).next().map(|(_, record)| decoded::<Head<'_>>(&record.value).time);
    Position::after_seq(first_at(log.floor + 1, log.last_seq + 1, time, published) - 1)
}

/// Finds by binary search the first number in `low..=high` whose time is not before `time`. `of` returns the time of a
/// number or of the next existing one, and must not decrease.
fn first_at(mut low: u64, mut high: u64, time: Timestamp, of: impl Fn(u64) -> Option<Timestamp>) -> u64 {
    while low < high {
        let middle = low + (high - low) / 2;
        if of(middle).is_none_or(|at| at >= time) { high = middle } else { low = middle + 1 }
    }
    low
}

/// Returns a topic's retention settings, if any were set.
#[must_use]
pub fn bounds(view: View<'_>, topic: &str) -> Option<Retention> {
    Topic::new(topic).retention(view)
}

/// Reads a topic, or a pattern with subscriptions. Returns `None` if it has no messages, settings or subscriptions.
#[must_use]
pub fn read(view: View<'_>, subject: &str) -> Option<Shown> {
    let topic = Topic::new(subject);
    let log = topic.log(view);
    let first = topic.from(view, log.as_ref().map_or(0, |log| log.floor + 1)).next();
    let first = first.map(|(seq, record)| (seq, decoded::<Head<'_>>(&record.value).time));
    let subscriptions = subscription::count(view, subject);
    (log.is_some() || subscriptions > 0).then(|| Shown {
        log,
        retention: topic.retention(view),
        first,
        subscriptions,
    })
}

/// Lists up to `limit` topics, and patterns with subscriptions, that start with `prefix` and sort after `after`.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    let more = usize::from(prefix.is_empty() && after.is_none());
    let mut found = names::list(view, FAMILY, prefix, after, limit.saturating_add(more));
    // The empty name holds the keys that span all topics.
    found.retain(|name| !name.is_empty());
    found.truncate(limit);
    found
}

/// Selects the keys to watch for new messages of a subject.
#[must_use]
pub fn messages(subject: &str) -> Selection {
    Selection::Prefix(if subject::is_pattern(subject) {
        Key::new(FAMILY, &names::open(subject::stem(subject))).as_bytes().to_vec()
    } else {
        Topic::new(subject).part(MESSAGE)
    })
}
