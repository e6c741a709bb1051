//! Tracks the messages that retention removed, so that readers are told about gaps, and keeps tombstones of deleted
//! topics.
//!
//! A reader has a gap if retention removed a message of its subject that is after its position, and did so since the
//! reader was last notified. Loss numbers decide the second part. Losses are numbered consecutively across all topics,
//! each topic stores the number of its newest loss, and each reader knows the last number it has seen. A position alone
//! would not be enough: topics have different retention, so the next lost message may be older than the last one.
//!
//! A topic without messages and settings has no keys of its own, but a tombstone keeps its counters. If the topic is
//! used again, it continues with the next seq, and its readers' gaps are still reported. Tombstones are kept for the
//! [`BUCKETS`] × [`TOPICS_PER_BUCKET`] most recently deleted topics. For all others, only the highest seq is known. A
//! topic without a tombstone starts after that seq, and a reader of its earlier incarnation is told of a possible gap.

use coracle_store::{Cause, InjectedBug, Revision, Txn, View};
use minicbor::{Decode, Encode};

use super::log::{
    FLOOR, LOSSES, TOMBSTONES, TopicHandle, TopicState, TopicWatermark, decoded, floor, global_key, put,
    put_watermark, watermark,
};
use super::position::MessagePosition;
use super::{RESOURCE_TYPE, lost_keys, read, subject};

/// Tombstones are bucketed by a hash of the topic's name, so that deleting a topic rewrites only one small key.
const BUCKETS: usize = 256;
const TOPICS_PER_BUCKET: usize = 16;
/// Maximum number of topics scanned for one pattern. If it has more, any loss is reported as a gap.
const MAX_SCANNED_TOPICS: usize = 1_024;

/// The loss number that stands for all losses from before they were numbered.
pub(super) const UNNUMBERED: u64 = 1;

/// The loss counters that span all topics.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct LossCounters {
    /// The number of the newest loss.
    #[n(0)]
    count: u64,
    /// The newest message that retention has ever removed. A reader that is past it has lost nothing.
    #[n(1)]
    newest: MessagePosition,
    /// This and `newest_gone` are the same two values for deleted topics only.
    #[n(2)]
    gone: u64,
    #[n(3)]
    newest_gone: MessagePosition,
}

/// The counters of a deleted topic.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct TopicTombstone {
    #[n(0)]
    name: Box<str>,
    #[n(1)]
    log: TopicState,
}

fn losses(view: View<'_>) -> LossCounters {
    let known = view.get(&global_key(LOSSES, &[])).map(|record| decoded(&record.value));
    known.unwrap_or_else(|| {
        let newest = MessagePosition::after(floor(view));
        let newest_gone = MessagePosition::after(watermark(view).revision);
        LossCounters { count: UNNUMBERED, newest, gone: UNNUMBERED, newest_gone }
    })
}

/// Returns the number of the newest loss. A reader that has seen this number has seen all losses.
#[must_use]
pub fn latest_loss_number(view: View<'_>) -> u64 {
    losses(view).count
}

/// Returns the position of the newest message that retention has removed from any topic.
pub(super) fn newest_lost_position(view: View<'_>) -> MessagePosition {
    losses(view).newest
}

/// Assigns the next loss number to a topic, if retention has just removed some of its messages.
pub(super) fn assign_loss_number(txn: &mut Txn<'_>, log: &mut TopicState) {
    if log.lost != Some(0) {
        return;
    }
    let mut losses = losses(txn.view());
    if !InjectedBug::TrimWithoutGap.is_on() || losses.count == UNNUMBERED {
        losses.count += 1;
    }
    losses.newest = losses.newest.max(log.floor_position());
    log.lost = Some(losses.count);
    put(txn, global_key(LOSSES, &[]), &losses);
    txn.delete(&global_key(FLOOR, &[]), Cause::Command);
}

/// Writes the tombstone of a deleted topic. If its bucket is full, the oldest one is merged into the watermark.
pub(super) fn write_tombstone(txn: &mut Txn<'_>, topic: &TopicHandle<'_>, log: &TopicState) {
    let log = TopicState { initial_seq: None, sweeps: None, ..log.clone() };
    let mut bucket = bucket(txn.view(), topic.name);
    let known = bucket.iter().position(|gone| *gone.name == *topic.name);
    // A topic without publishes needs no tombstone if a topic without one would start at or after its last seq.
    let is_new = log.last_seq > watermark(txn.view()).seq || log.floor_revision > Revision(0);
    if known.map_or(!is_new, |known| bucket[known].log == log) {
        return;
    }

    let mut losses = losses(txn.view());
    let number = log.loss_number();
    let place = log.floor_position();
    if place > MessagePosition::default() && (number > losses.gone || place > losses.newest_gone) {
        losses.gone = losses.gone.max(number);
        losses.newest_gone = losses.newest_gone.max(place);
        put(txn, global_key(LOSSES, &[]), &losses);
    }

    if let Some(known) = known {
        bucket.remove(known);
    } else if bucket.len() == TOPICS_PER_BUCKET {
        let TopicTombstone { name, log } = bucket.remove(0);
        // If the topic exists again, its own counters are newer than this tombstone.
        if TopicHandle::new(&name).log(txn.view()).is_none() {
            let TopicWatermark { seq, revision, lost } = watermark(txn.view());
            let seq = seq.max(log.last_seq);
            let revision = revision.max(log.floor_revision);
            put_watermark(txn, &TopicWatermark { seq, revision, lost: lost.max(Some(log.loss_number())) });
            lost_keys::forget(txn, &name);
        }
    }

    bucket.push(TopicTombstone { name: topic.name.into(), log });
    put(txn, global_key(TOMBSTONES, &[hash_to_byte(topic.name)]), &bucket);
}

/// Returns the counters that a topic had when it was deleted.
pub(super) fn read_tombstone(view: View<'_>, name: &str) -> Option<TopicState> {
    bucket(view, name).into_iter().find(|gone| *gone.name == *name).map(|gone| gone.log)
}

fn bucket(view: View<'_>, name: &str) -> Vec<TopicTombstone> {
    view.get(&global_key(TOMBSTONES, &[hash_to_byte(name)])).map_or_default(|record| decoded(&record.value))
}

/// Hashes a name to one byte by XOR-folding FNV-1a.
pub(super) fn hash_to_byte(name: &str) -> u8 {
    let hash =
        name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    const { assert!(BUCKETS == 1 << u8::BITS) };
    hash.to_be_bytes().into_iter().fold(0, |folded, byte| folded ^ byte)
}

/// Returns the gap of a reader at `after` that has seen the losses up to the number `heard` (0 for none). The gap is a
/// first and a last position: seqs for a topic, and revisions for a pattern. With a filter, only messages whose keys
/// match it count.
#[must_use]
pub fn find_gap(
    view: View<'_>,
    subject: &str,
    filter: Option<&str>,
    after: MessagePosition,
    last_loss_seen: u64,
) -> Option<(u64, u64)> {
    if subject::is_pattern(subject) {
        let newest = newest_loss_of_pattern(view, subject, filter, after, last_loss_seen)?.0;
        // If the reader is in the middle of a revision, the gap covers the rest of that revision.
        return Some((after.revision.0.min(newest - 1), newest));
    }

    let topic = TopicHandle::new(subject);
    let log = topic.log(view).unwrap_or_else(|| topic.initial_state(view));
    if log.floor_revision == Revision(0) {
        // There is no tombstone. A reader of an earlier incarnation may have missed messages, but a new reader has not.
        let known = last_loss_seen == 0 && after.seq > 0 && after.seq < log.floor;
        return known.then_some((after.seq, log.floor));
    }

    let newest =
        newest_loss_of_topic(view, &topic, &log, filter, |place| place.seq > after.seq, last_loss_seen)?;
    Some((after.seq, newest.seq))
}

/// Merges two gaps into one that covers both.
#[must_use]
pub fn merge_gaps(one: Option<(u64, u64)>, other: Option<(u64, u64)>) -> Option<(u64, u64)> {
    let first = one.or(other)?;
    let second = other.or(one)?;
    Some((first.0.min(second.0), first.1.max(second.1)))
}

/// Returns the newest message ahead of a reader that a topic lost after the loss number `heard`.
fn newest_loss_of_topic(
    view: View<'_>,
    topic: &TopicHandle<'_>,
    log: &TopicState,
    filter: Option<&str>,
    is_ahead: impl Fn(MessagePosition) -> bool,
    last_loss_seen: u64,
) -> Option<MessagePosition> {
    let floor = log.floor_position();
    if !is_ahead(floor) || log.loss_number() <= last_loss_seen {
        return None;
    }
    match filter {
        None => Some(floor),
        Some(filter) => lost_keys::newest(view, topic, log, filter, is_ahead, last_loss_seen),
    }
}

/// Returns the revision of the newest message ahead of a reader that a pattern's topics lost after the loss `heard`.
fn newest_loss_of_pattern(
    view: View<'_>,
    pattern: &str,
    filter: Option<&str>,
    after: MessagePosition,
    last_loss_seen: u64,
) -> Option<Revision> {
    let losses = losses(view);
    if last_loss_seen >= losses.count || after >= losses.newest {
        return None;
    }

    let of = |name: &str, log: &TopicState| {
        let covered = subject::covers(pattern, name);
        let lost = || {
            newest_loss_of_topic(
                view,
                &TopicHandle::new(name),
                log,
                filter,
                |place| place > after,
                last_loss_seen,
            )
        };
        covered.then(lost).flatten().map(|place| place.revision)
    };

    let mut newest = None;
    let mut last = None::<String>;
    for scanned in 0.. {
        let Some(name) = read::names(view, subject::literal_prefix(pattern), last.as_deref(), 1).pop() else {
            break;
        };
        if scanned == MAX_SCANNED_TOPICS {
            return Some(losses.newest.revision);
        }
        newest = newest.max(TopicHandle::new(&name).log(view).and_then(|log| of(&name, &log)));
        last = Some(name);
    }

    if losses.gone > last_loss_seen && losses.newest_gone > after {
        for (_, record) in view.scan(RESOURCE_TYPE, global_key(TOMBSTONES, &[]).name()) {
            let bucket: Vec<TopicTombstone> = decoded(&record.value);
            newest = newest.max(bucket.iter().filter_map(|gone| of(&gone.name, &gone.log)).max());
        }
        // The watermark does not record which topics it covers, so any of them may match.
        let TopicWatermark { revision, lost, .. } = watermark(view);
        let is_news = revision > after.revision && lost.unwrap_or(UNNUMBERED) > last_loss_seen;
        newest = newest.max(is_news.then_some(revision));
    }

    newest
}
