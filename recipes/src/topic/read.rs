//! Reading messages: what is ahead of a place, where places are, what was lost before them.

use std::sync::Arc;

use coracle_store::{ContentType, Key, Record, Revision, Selection, Timestamp, View};
use minicbor::Decode;

use super::delivery::Dead;
use super::log::{self, Log, MESSAGE, Position, Topic, Turn, decoded};
use super::{FAMILY, Message, Retention, subject, subscription};
use crate::names;

/// A message where it lies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    pub topic: Arc<str>,
    pub place: Position,
    pub content_type: ContentType,
    pub message: Message,
}

/// How much to look for.
#[derive(Debug, Clone, Copy)]
pub struct Reach {
    pub messages: usize,
    /// Of bodies; the first message is always taken.
    pub bytes: usize,
    /// Messages and publishes looked at, taken or not.
    pub looks: usize,
    /// Do not stop within a revision, whatever the other bounds say.
    pub whole: bool,
}

/// What is ahead of a place.
#[derive(Debug)]
pub struct Ahead {
    pub found: Vec<Found>,
    /// All up to here was looked at.
    pub upto: Position,
    /// Messages and publishes looked at.
    pub looked: usize,
    /// Nothing more is there now.
    pub end: bool,
}

/// What a topic looks like from outside.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shown {
    /// `None` for a pattern, and for a name that has only subscriptions.
    pub log: Option<Log>,
    pub retention: Option<Retention>,
    /// The oldest message kept: seq and time.
    pub first: Option<(u64, Timestamp)>,
    pub subscriptions: u64,
}

/// What can be known of a message without copying it.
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

/// Messages that a subject covers, behind a place, in order: in one topic by seq, over several by the one order of
/// all topics. Messages whose ttl is over are not there.
#[must_use]
pub fn ahead(view: View<'_>, subject: &str, after: Position, reach: Reach) -> Ahead {
    gather(view, subject, after, reach, |_| true, Message::bytes)
}

/// The same, of messages that `wanted` takes. Only bodies count as bytes: the state of a subscription depends on that.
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

/// How far a walk came.
pub(super) struct Walked {
    pub upto: Position,
    pub looked: usize,
    pub end: bool,
}

/// Visit the messages ahead of a place. `take` answers how many bytes of a message it takes, `None` if it passes it over.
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
    /// Whether there is reach for what lies at a place.
    fn goes_on(&self, next: Revision) -> bool {
        if self.reach.whole && next == self.walked.upto.revision {
            return true;
        }
        self.walked.looked < self.reach.looks
            && self.taken < self.reach.messages
            && self.bytes < self.reach.bytes
    }

    /// Look at a message; false if it is out of reach.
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

/// One message of a topic, and how it lies.
#[must_use]
pub fn message(view: View<'_>, topic: &str, seq: u64) -> Option<Found> {
    let record = Topic::new(topic).message(view, seq)?;
    let message: Message = decoded(&record.value);
    let place = Position { revision: record.mod_revision, number: message.number, seq };
    Some(Found { topic: topic.into(), place, content_type: record.content_type.clone(), message })
}

/// Behind all that a subject covers now.
#[must_use]
pub fn newest(view: View<'_>, subject: &str) -> Position {
    if subject::is_pattern(subject) {
        return Position::after(view.revision());
    }
    let topic = Topic::new(subject);
    Position::after_seq(topic.log(view).unwrap_or_else(|| topic.born(view)).last_seq)
}

/// If a seq of a topic is one that a restore has lost: the last one before it that it has kept.
#[must_use]
pub fn kept_before(view: View<'_>, topic: &str, seq: u64) -> Option<u64> {
    let topic = Topic::new(topic);
    let log = topic.log(view).unwrap_or_else(|| topic.born(view));
    let mut leaps = log.leaps.into_iter().flatten().chain([(log.last_seq, view.epoch())]);
    leaps.find(|(kept, epoch)| *kept < seq && epoch.follows(Revision(seq))).map(|(kept, _)| kept)
}

/// Before all that a subject covers and is kept.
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

/// Just before the newest message that a subject covers; behind everything if there is none. Over several topics this
/// costs the publishes behind that message: it looks at no more than `looks` of them, before `before`. `Err`: nothing was
/// found, and it goes on before there.
///
/// # Errors
/// See above.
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

/// Just before the first message published at a time or later.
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

/// The first number in `low..=high` whose time, or that of what follows it, is not before `time`. Times never fall.
fn first_at(mut low: u64, mut high: u64, time: Timestamp, of: impl Fn(u64) -> Option<Timestamp>) -> u64 {
    while low < high {
        let middle = low + (high - low) / 2;
        if of(middle).is_none_or(|at| at >= time) { high = middle } else { low = middle + 1 }
    }
    low
}

/// The bounds that were set for a topic.
#[must_use]
pub fn bounds(view: View<'_>, topic: &str) -> Option<Retention> {
    Topic::new(topic).retention(view)
}

/// A topic, or a pattern with subscriptions; `None` if it has neither message, nor settings, nor subscription.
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

/// Topics, and patterns with subscriptions, whose names start with `prefix`, behind `after`, at most `limit`.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    let more = usize::from(prefix.is_empty() && after.is_none());
    let mut found = names::list(view, FAMILY, prefix, after, limit.saturating_add(more));
    // What belongs to no topic lies under the empty name.
    found.retain(|name| !name.is_empty());
    found.truncate(limit);
    found
}

/// What to watch to learn of new messages that a subject covers.
#[must_use]
pub fn messages(subject: &str) -> Selection {
    Selection::Prefix(if subject::is_pattern(subject) {
        Key::new(FAMILY, &names::open(subject::stem(subject))).as_bytes().to_vec()
    } else {
        Topic::new(subject).part(MESSAGE)
    })
}
