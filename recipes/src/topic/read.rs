//! Read-only access to topics: scans the messages after a position, and finds positions to start from.

use std::sync::Arc;

use coracle_store::{ContentType, Key, Record, Revision, Selection, Timestamp, View};
use minicbor::Decode;

use super::delivery::DeadLetterInfo;
use super::log::{self, MESSAGE, TopicHandle, TopicState, decoded};
use super::position::{MessagePosition, PublishId};
use super::{Message, RESOURCE_TYPE, Retention, interests, subject, subject_index, subscription};
use crate::shared::names;

/// A message with its topic and position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocatedMessage {
    pub topic: Arc<str>,
    pub position: MessagePosition,
    pub content_type: ContentType,
    pub message: Message,
}

/// The limits of one scan.
#[derive(Debug, Clone, Copy)]
pub struct ScanLimits {
    pub messages: usize,
    /// Maximum total size of the returned messages. The first message is always returned.
    pub bytes: usize,
    /// Maximum number of messages and publishes to examine, whether or not they are returned.
    pub scanned: usize,
    /// If true, the scan does not stop within a revision, even if that exceeds the other limits.
    pub whole_revisions: bool,
}

/// The result of a scan.
#[derive(Debug)]
pub struct TopicScan {
    pub found: Vec<LocatedMessage>,
    /// Everything up to this position has been scanned.
    pub upto: MessagePosition,
    /// The number of messages and publishes that were examined.
    pub scanned: usize,
    /// Whether the scan reached the current end.
    pub end: bool,
}

/// The result of reading a topic or pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicDetails {
    /// `None` for a pattern, and for a name that has only subscriptions.
    pub log: Option<TopicState>,
    pub retention: Option<Retention>,
    /// The seq and publish time of the oldest retained message.
    pub first: Option<(u64, Timestamp)>,
    pub subscriptions: u64,
    /// The number of subscriptions to the patterns that match the topic.
    pub pattern_subscriptions: u64,
}

/// The fields of a message that can be decoded without copying its body.
#[derive(Debug, Decode)]
pub(super) struct MessageMetadata<'b> {
    #[n(0)]
    pub time: Timestamp,
    #[n(1)]
    pub number: u64,
    #[b(2)]
    pub key: Option<&'b str>,
    #[n(3)]
    pub expires: Option<Timestamp>,
    #[n(6)]
    pub dead: Option<DeadLetterInfo>,
}

/// Returns a subject's messages after a position: by seq for one topic, and in the order over all topics for a pattern.
/// Messages whose TTL has ended are skipped.
#[must_use]
pub fn read_after(view: View<'_>, subject: &str, after: MessagePosition, limits: ScanLimits) -> TopicScan {
    gather(view, subject, after, limits, |head| !head.has_expired(view.now()), Message::bytes)
}

/// Like [`read_after`], but for [`super::skip::matching`], and only for messages that `wanted` accepts. Only bodies count
/// towards the byte limit. That must not change, because the replicated state of subscriptions depends on it.
pub(super) fn matching(
    view: View<'_>,
    subject: &str,
    after: MessagePosition,
    limits: ScanLimits,
    wanted: impl Fn(&MessageMetadata<'_>) -> bool,
) -> TopicScan {
    let keeps_expired = view.level().counts_all_losses();
    let wanted =
        |head: &MessageMetadata<'_>| (keeps_expired || !head.has_expired(view.now())) && wanted(head);
    gather(view, subject, after, limits, wanted, |message| message.body.len())
}

impl MessageMetadata<'_> {
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|at| at <= now)
    }
}

impl Message {
    pub(super) fn has_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|at| at <= now)
    }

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
    after: MessagePosition,
    limits: ScanLimits,
    wanted: impl Fn(&MessageMetadata<'_>) -> bool,
    size: fn(&Message) -> usize,
) -> TopicScan {
    let mut found = Vec::new();
    let ScanProgress { upto, scanned, end } =
        scan(view, subject, after, limits, |topic, position, record, head| {
            if !wanted(head) {
                return None;
            }

            let message = decoded::<Message>(&record.value);
            let content_type = record.content_type.clone();
            let bytes = size(&message);
            found.push(LocatedMessage { topic: topic.clone(), position, content_type, message });
            Some(bytes)
        });

    TopicScan { found, upto, scanned, end }
}

/// How far a scan got.
pub(super) struct ScanProgress {
    pub upto: MessagePosition,
    pub scanned: usize,
    pub end: bool,
}

/// Visits the messages after a position. `take` returns how many bytes a message counts, or `None` to skip it.
pub(super) fn scan(
    view: View<'_>,
    subject: &str,
    after: MessagePosition,
    limits: ScanLimits,
    take: impl FnMut(&Arc<str>, MessagePosition, &Record, &MessageMetadata<'_>) -> Option<usize>,
) -> ScanProgress {
    let walked = ScanProgress { upto: after, scanned: 0, end: false };
    let mut scanner = TopicScanner { limits, progress: walked, taken: 0, bytes: 0, take };

    if !subject::is_pattern(subject) {
        let name: Arc<str> = subject.into();
        for (seq, record) in TopicHandle::new(subject).messages_from(view, after.seq.saturating_add(1)) {
            if !scanner.visit(&name, seq, record) {
                return scanner.progress;
            }
        }
        scanner.progress.end = true;
        return scanner.progress;
    }

    for (publish_id, publication) in log::publications(view, after.publish_id()) {
        let last = publication.first + publication.count - 1;
        let end = MessagePosition { revision: publish_id.revision, number: publish_id.number, seq: last };
        if end <= scanner.progress.upto {
            continue;
        }
        if !subject::covers(subject, &publication.topic) {
            if !scanner.skip_to(end) {
                return scanner.progress;
            }
            continue;
        }

        let first = if publish_id == after.publish_id() { after.seq + 1 } else { publication.first };
        let name: Arc<str> = publication.topic.as_ref().into();
        for (seq, record) in
            TopicHandle::new(&name).messages_from(view, first).take_while(|(seq, _)| *seq <= last)
        {
            if !scanner.visit(&name, seq, record) {
                return scanner.progress;
            }
        }
    }

    scanner.progress.end = true;
    scanner.progress
}

struct TopicScanner<F> {
    limits: ScanLimits,
    progress: ScanProgress,
    taken: usize,
    bytes: usize,
    take: F,
}

impl<F: FnMut(&Arc<str>, MessagePosition, &Record, &MessageMetadata<'_>) -> Option<usize>> TopicScanner<F> {
    /// Returns whether the limits allow the scan to continue with something at the revision `next`.
    fn is_within_limits(&self, next: Revision) -> bool {
        if self.limits.whole_revisions && next == self.progress.upto.revision {
            return true;
        }
        self.progress.scanned < self.limits.scanned
            && self.taken < self.limits.messages
            && self.bytes < self.limits.bytes
    }

    /// Visits one message. Returns false if a limit has been reached.
    fn visit(&mut self, topic: &Arc<str>, seq: u64, record: &Record) -> bool {
        if !self.is_within_limits(record.mod_revision) {
            return false;
        }
        let head: MessageMetadata<'_> = decoded(&record.value);
        let position = MessagePosition { revision: record.mod_revision, number: head.number, seq };
        self.progress.scanned += 1;
        self.progress.upto = position;
        if let Some(bytes) = (self.take)(topic, position, record, &head) {
            self.taken += 1;
            self.bytes += bytes;
        }
        true
    }

    fn skip_to(&mut self, end: MessagePosition) -> bool {
        if !self.is_within_limits(end.revision) {
            return false;
        }
        self.progress.scanned += 1;
        self.progress.upto = end;
        true
    }
}

/// Returns one message of a topic, with its position.
#[must_use]
pub fn message(view: View<'_>, topic: &str, seq: u64) -> Option<LocatedMessage> {
    let record = TopicHandle::new(topic).message(view, seq)?;
    let message: Message = decoded(&record.value);
    let position = MessagePosition { revision: record.mod_revision, number: message.number, seq };
    Some(LocatedMessage { topic: topic.into(), position, content_type: record.content_type.clone(), message })
}

/// Returns the position after all current messages of a subject.
#[must_use]
pub fn newest(view: View<'_>, subject: &str) -> MessagePosition {
    if subject::is_pattern(subject) {
        return MessagePosition::after(view.revision());
    }
    let topic = TopicHandle::new(subject);
    MessagePosition::after_seq(topic.log(view).unwrap_or_else(|| topic.initial_state(view)).last_seq)
}

/// If `seq` was lost in a restore, returns the last seq before it that the restore kept.
#[must_use]
pub fn kept_before(view: View<'_>, topic: &str, seq: u64) -> Option<u64> {
    let topic = TopicHandle::new(topic);
    let log = topic.log(view).unwrap_or_else(|| topic.initial_state(view));
    let mut leaps = log.epoch_jumps.into_iter().flatten().chain([(log.last_seq, view.epoch())]);
    leaps.find(|(kept, epoch)| *kept < seq && view.predates(Revision(seq), *epoch)).map(|(kept, _)| kept)
}

/// Returns the position before all retained messages of a subject.
#[must_use]
pub fn oldest(view: View<'_>, subject: &str) -> MessagePosition {
    if subject::is_pattern(subject) {
        return MessagePosition::after(before_first(view));
    }
    let topic = TopicHandle::new(subject);
    let floor = topic.log(view).unwrap_or_else(|| topic.initial_state(view)).floor;
    MessagePosition::after_seq(topic.oldest_seq(view).map_or(floor, |oldest| floor.min(oldest - 1)))
}

fn before_first(view: View<'_>) -> Revision {
    let first = log::publications(view, MessagePosition::default().publish_id()).next();
    first.map_or(view.revision(), |(publish_id, _)| Revision(publish_id.revision.0.saturating_sub(1)))
}

/// Returns the position just before a subject's newest message, or the end if it has none. For a pattern, this scans
/// backwards from `before` through at most `looks` publishes.
///
/// # Errors
/// Returns the position from which to continue if the scanned publishes contain no match.
pub fn before_last(
    view: View<'_>,
    subject: &str,
    before: Option<MessagePosition>,
    scan_limit: usize,
) -> Result<MessagePosition, MessagePosition> {
    if !subject::is_pattern(subject) {
        let newest = TopicHandle::new(subject).newest(view);
        return Ok(newest
            .map_or_else(|| self::newest(view, subject), |(seq, _)| MessagePosition::after_seq(seq - 1)));
    }

    let mut last = None;
    for (publish_id, publication) in
        log::publications_back(view, before.map(MessagePosition::publish_id)).take(scan_limit)
    {
        if subject::covers(subject, &publication.topic) {
            return Ok(MessagePosition::after(Revision(publish_id.revision.0 - 1)));
        }
        last = Some(MessagePosition { revision: publish_id.revision, number: publish_id.number, seq: 0 });
    }
    last.map_or_else(|| Ok(newest(view, subject)), Err)
}

/// Returns the position just before the first message that was published at or after `time`.
#[must_use]
pub fn before_time(view: View<'_>, subject: &str, time: Timestamp) -> MessagePosition {
    if subject::is_pattern(subject) {
        let published = |revision: u64| {
            let publish_id = PublishId { revision: Revision(revision), number: 0 };
            log::publications(view, publish_id).next().map(|(_, publication)| publication.time)
        };
        let first = first_at(before_first(view).0 + 1, view.revision().0 + 1, time, published);
        return MessagePosition::after(Revision(first - 1));
    }
    let topic = TopicHandle::new(subject);
    let Some(log) = topic.log(view) else { return newest(view, subject) };
    let published = |seq: u64| {
        topic
            .messages_from(view, seq)
            .next()
            .map(|(_, record)| decoded::<MessageMetadata<'_>>(&record.value).time)
    };
    MessagePosition::after_seq(first_at(oldest(view, subject).seq + 1, log.last_seq + 1, time, published) - 1)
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
    TopicHandle::new(topic).retention(view)
}

/// Reads a topic, or a pattern with subscriptions. Returns `None` if it has no messages, settings or subscriptions.
#[must_use]
pub fn read(view: View<'_>, subject: &str) -> Option<TopicDetails> {
    let topic = TopicHandle::new(subject);
    let log = topic.log(view);
    let first = topic.messages_from(view, 0).next();
    let first = first.map(|(seq, record)| (seq, decoded::<MessageMetadata<'_>>(&record.value).time));
    let subscriptions = subscription::count(view, subject);
    (log.is_some() || subscriptions > 0).then(|| TopicDetails {
        log,
        retention: topic.retention(view),
        first,
        subscriptions,
        pattern_subscriptions: if subject::is_pattern(subject) {
            0
        } else {
            pattern_subscriptions(view, subject)
        },
    })
}

fn pattern_subscriptions(view: View<'_>, topic: &str) -> u64 {
    let all = Key::new(RESOURCE_TYPE, &[]);
    let subjects = subject_index::covering(view, &all, topic).into_iter();
    let subjects = subjects.map(|key| interests::subject_of(&all, &key));
    subjects.filter(|subject| subject != topic).map(|pattern| subscription::count(view, &pattern)).sum()
}

/// Lists up to `limit` topics, and patterns with subscriptions, that start with `prefix` and sort after `after`.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    let more = usize::from(prefix.is_empty() && after.is_none());
    let mut found = names::list(view, RESOURCE_TYPE, prefix, after, limit.saturating_add(more));
    // The empty name holds the keys that span all topics.
    found.retain(|name| !name.is_empty());
    found.truncate(limit);
    found
}

/// Selects the keys to watch for new messages of a subject.
#[must_use]
pub fn message_selection(subject: &str) -> Selection {
    Selection::Prefix(if subject::is_pattern(subject) {
        Key::new(RESOURCE_TYPE, &names::encode_prefix(subject::literal_prefix(subject))).as_bytes().to_vec()
    } else {
        TopicHandle::new(subject).part(MESSAGE)
    })
}
