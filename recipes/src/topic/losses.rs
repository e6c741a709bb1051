//! What retention took, and what is remembered of the topics that are gone.
//!
//! A reader has lost something if retention took a message of its subject behind its place, and took it since the reader
//! was last told. The second is what the numbers are for: losses are numbered over all topics as they happen, each topic
//! knows the newest of its own, and a reader up to which number it has heard. A place alone would not do: topics keep
//! messages for different times, so what is lost next may be older than what was lost before.
//!
//! A topic without messages and settings leaves no key of its own, but its counters stay here, so that its next life goes
//! on with the next seq, and what its readers lost is told. [`BUCKETS`] × [`OF_BUCKET`] topics are remembered, those that
//! went last. Of the rest it is only known how far their seqs went: a topic that nobody remembers begins behind all of
//! them, and who has read of a former life is told that something may be missing.

use coracle_store::{Cause, Flaw, Revision, Txn, View};
use minicbor::{Decode, Encode};

use super::log::{
    FLOOR, GONE, LOSSES, Log, Mark, Position, Topic, decoded, floor, mark, put, put_mark, whole,
};
use super::{FAMILY, lost_keys, read, subject};

/// By their names, so that one that goes costs one short key.
const BUCKETS: usize = 256;
const OF_BUCKET: usize = 16;
/// Topics that are looked at for one pattern; beyond that, any loss counts.
const TOPICS: usize = 1_024;

/// The number of what was lost before losses had numbers.
pub(super) const UNNUMBERED: u64 = 1;

/// The losses of all topics.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct Losses {
    /// Number of the newest.
    #[n(0)]
    count: u64,
    /// The newest message that was ever taken: who is past it has lost nothing.
    #[n(1)]
    newest: Position,
    /// The same two of topics that are gone.
    #[n(2)]
    gone: u64,
    #[n(3)]
    newest_gone: Position,
}

/// A topic that is gone.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct Gone {
    #[n(0)]
    name: Box<str>,
    #[n(1)]
    log: Log,
}

fn losses(view: View<'_>) -> Losses {
    let known = view.get(&whole(LOSSES, &[])).map(|record| decoded(&record.value));
    known.unwrap_or_else(|| {
        let (newest, newest_gone) = (Position::after(floor(view)), Position::after(mark(view).revision));
        Losses { count: UNNUMBERED, newest, gone: UNNUMBERED, newest_gone }
    })
}

/// The number of the newest loss: who has heard up to there has heard of all.
#[must_use]
pub fn heard(view: View<'_>) -> u64 {
    losses(view).count
}

/// Give the losses of one topic their number, after its oldest messages were taken.
pub(super) fn number(txn: &mut Txn<'_>, log: &mut Log) {
    if log.lost != Some(0) {
        return;
    }
    let mut losses = losses(txn.view());
    if !Flaw::TrimWithoutGap.is_on() || losses.count == UNNUMBERED {
        losses.count += 1;
    }
    losses.newest = losses.newest.max(log.floor_place());
    log.lost = Some(losses.count);
    put(txn, whole(LOSSES, &[]), &losses);
    txn.delete(&whole(FLOOR, &[]), Cause::Command);
}

/// Remember a topic that is gone.
pub(super) fn remember(txn: &mut Txn<'_>, topic: &Topic<'_>, log: &Log) {
    let log = Log { born: None, sweeps: None, ..log.clone() };
    let mut bucket = bucket(txn.view(), topic.name);
    let known = bucket.iter().position(|gone| *gone.name == *topic.name);
    // A topic that nobody has published to is as good as unknown if such a one begins behind it.
    let is_new = log.last_seq > mark(txn.view()).seq || log.floor_revision > Revision(0);
    if known.map_or(!is_new, |known| bucket[known].log == log) {
        return;
    }
    let mut losses = losses(txn.view());
    let (number, place) = (log.number_lost(), log.floor_place());
    if place > Position::default() && (number > losses.gone || place > losses.newest_gone) {
        (losses.gone, losses.newest_gone) = (losses.gone.max(number), losses.newest_gone.max(place));
        put(txn, whole(LOSSES, &[]), &losses);
    }
    if let Some(known) = known {
        bucket.remove(known);
    } else if bucket.len() == OF_BUCKET {
        let Gone { name, log } = bucket.remove(0);
        // One that lives again knows more than this.
        if Topic::new(&name).log(txn.view()).is_none() {
            let Mark { seq, revision, lost } = mark(txn.view());
            let (seq, revision) = (seq.max(log.last_seq), revision.max(log.floor_revision));
            put_mark(txn, &Mark { seq, revision, lost: lost.max(Some(log.number_lost())) });
            lost_keys::forget(txn, &name);
        }
    }
    bucket.push(Gone { name: topic.name.into(), log });
    put(txn, whole(GONE, &[folded(topic.name)]), &bucket);
}

/// The counters of a topic when it was last there.
pub(super) fn remembered(view: View<'_>, name: &str) -> Option<Log> {
    bucket(view, name).into_iter().find(|gone| *gone.name == *name).map(|gone| gone.log)
}

fn bucket(view: View<'_>, name: &str) -> Vec<Gone> {
    view.get(&whole(GONE, &[folded(name)])).map(|record| decoded(&record.value)).unwrap_or_default()
}

/// A name as one byte: FNV-1a, folded.
pub(super) fn folded(name: &str) -> u8 {
    let hash =
        name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    const { assert!(BUCKETS == 1 << u8::BITS) };
    hash.to_be_bytes().into_iter().fold(0, |folded, byte| folded ^ byte)
}

/// What was lost behind a place since somebody heard of losses up to `heard` (0: of none), as first and last position:
/// seqs of a topic, revisions of a pattern. With a filter, only messages whose key it covers are missed.
#[must_use]
pub fn lost(
    view: View<'_>,
    subject: &str,
    filter: Option<&str>,
    after: Position,
    heard: u64,
) -> Option<(u64, u64)> {
    if subject::is_pattern(subject) {
        let newest = of_pattern(view, subject, filter, after, heard)?.0;
        // If a part of a revision was read, it is the rest of it.
        return Some((after.revision.0.min(newest - 1), newest));
    }
    let topic = Topic::new(subject);
    let log = topic.log(view).unwrap_or_else(|| topic.born(view));
    if log.floor_revision == Revision(0) {
        // Nobody remembers its former life. Who has read of that may miss something; who has read nothing does not.
        let known = heard == 0 && after.seq > 0 && after.seq < log.floor;
        return known.then_some((after.seq, log.floor));
    }
    let newest = of_topic(view, &topic, &log, filter, |place| place.seq > after.seq, heard)?;
    Some((after.seq, newest.seq))
}

/// Two losses told as one.
pub(super) fn together(one: Option<(u64, u64)>, other: Option<(u64, u64)>) -> Option<(u64, u64)> {
    let (one, other) = (one.or(other)?, other.or(one)?);
    Some((one.0.min(other.0), one.1.max(other.1)))
}

/// The newest message that a topic lost ahead of a reader, since he heard.
fn of_topic(
    view: View<'_>,
    topic: &Topic<'_>,
    log: &Log,
    filter: Option<&str>,
    is_ahead: impl Fn(Position) -> bool,
    heard: u64,
) -> Option<Position> {
    let floor = log.floor_place();
    if !is_ahead(floor) || log.number_lost() <= heard {
        return None;
    }
    match filter {
        None => Some(floor),
        Some(filter) => lost_keys::newest(view, topic, log, filter, is_ahead, heard),
    }
}

/// The revision of the newest message that the topics of a pattern lost ahead of a reader, since he heard.
fn of_pattern(
    view: View<'_>,
    pattern: &str,
    filter: Option<&str>,
    after: Position,
    heard: u64,
) -> Option<Revision> {
    let losses = losses(view);
    if heard >= losses.count || after >= losses.newest {
        return None;
    }
    let of = |name: &str, log: &Log| {
        let covered = subject::covers(pattern, name);
        let lost = || of_topic(view, &Topic::new(name), log, filter, |place| place > after, heard);
        covered.then(lost).flatten().map(|place| place.revision)
    };
    let (mut newest, mut last) = (None, None::<String>);
    for looked in 0.. {
        let Some(name) = read::names(view, subject::stem(pattern), last.as_deref(), 1).pop() else { break };
        if looked == TOPICS {
            return Some(losses.newest.revision);
        }
        newest = newest.max(Topic::new(&name).log(view).and_then(|log| of(&name, &log)));
        last = Some(name);
    }
    if losses.gone > heard && losses.newest_gone > after {
        for (_, record) in view.scan(FAMILY, whole(GONE, &[]).name()) {
            let bucket: Vec<Gone> = decoded(&record.value);
            newest = newest.max(bucket.iter().filter_map(|gone| of(&gone.name, &gone.log)).max());
        }
        // Which topics these were is not known any more.
        let Mark { revision, lost, .. } = mark(view);
        let is_news = revision > after.revision && lost.unwrap_or(UNNUMBERED) > heard;
        newest = newest.max(is_news.then_some(revision));
    }
    newest
}
