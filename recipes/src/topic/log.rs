//! The storage of one topic's message log: its keys, and how messages are appended and removed.

use coracle_store::{Cause, ContentType, Epoch, Key, Record, Revision, Timestamp, Txn, Value, View};
use minicbor::bytes::ByteSlice;
use minicbor::{Decode, Encode};

use super::lost_keys::UnknownKeyLoss;
use super::position::{MessagePosition, PublishId};
use super::read::MessageMetadata;
use super::retired::Retired;
use super::subscription::SubscriptionName;
use super::superseded::{self, Superseded};
use super::timers::TopicTimer;
use super::{
    DeadLetterInfo, Message, NewTopicMessage, RESOURCE_TYPE, Retention, interests, legacy, losses, lost_keys,
    retention, shortage,
};
use crate::encode_value;
use crate::shared::{names, timer};

pub(super) const MESSAGE: u8 = b'm';
pub(super) const BY_KEY: u8 = b'k';
const STATE: u8 = b's';
pub(super) const CONFIG: u8 = b'c';
/// This and the following tags are for keys that span all topics, under the empty name.
const ORDER: u8 = b'r';
pub(super) const FLOOR: u8 = b'f';
const WATERMARK: u8 = b'h';
pub(super) const LOSSES: u8 = b'l';
pub(super) const TOMBSTONES: u8 = b'g';

/// The number of seq ranges below the floor that are remembered as not lost.
const MAX_SPARED_RANGES: usize = 16;

/// The bytes accounted for each message in addition to its body, key and headers.
pub const MESSAGE_OVERHEAD: usize = 256;

/// A handle to one topic, identified by its key prefix (resource type byte and name).
pub(super) struct TopicHandle<'n> {
    pub name: &'n str,
    prefix: Vec<u8>,
}

/// The counters of a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct TopicState {
    /// The seq of the newest message ever published. The next message gets the following number.
    #[n(0)]
    pub last_seq: u64,
    /// The number of retained messages.
    #[n(1)]
    pub count: u64,
    /// The total size of the retained messages.
    #[n(2)]
    pub bytes: u64,
    /// The newest seq that retention removed, or that belonged to a deleted topic of this name. Earlier messages remain
    /// only if they were [owed](super::owed).
    #[n(3)]
    pub floor: u64,
    /// The revision of the newest message that retention removed.
    #[n(4)]
    pub floor_revision: Revision,
    /// When the timer that enforces `max_age` fires.
    #[n(5)]
    pub(super) age_timer: Option<Timestamp>,
    /// The number of running sweeps for superseded messages. Meanwhile, nothing is dropped for the count or size limit.
    #[n(6)]
    pub(super) sweeps: Option<u64>,
    /// The publish number, within its revision, of the newest message that retention removed.
    #[n(7)]
    pub(super) floor_number: Option<u64>,
    /// The number of the newest loss (see [`super::losses`]). It is 0 until a number is assigned.
    #[n(8)]
    pub(super) lost: Option<u64>,
    /// The value of `last_seq` when this incarnation of the topic was created.
    #[n(9)]
    pub(super) initial_seq: Option<u64>,
    /// The newest lost messages whose keys are unknown. See [`super::lost_keys`].
    #[n(10)]
    pub(super) unknown_key_loss: Option<UnknownKeyLoss>,
    /// The first and last seq of ranges that were already superseded or expired when retention reached them. Only the
    /// latest [`MAX_SPARED_RANGES`] are kept.
    #[n(11)]
    pub(super) spared: Option<Vec<(u64, u64)>>,
    /// For each epoch with a publish, the last seq before it. The seqs that were skipped were never assigned here.
    #[n(12)]
    pub(super) epoch_jumps: Option<Vec<(u64, Epoch)>>,
    /// The retained messages that `max_per_key` has replaced, and that wait to be forwarded.
    #[n(13)]
    pub(super) superseded: Option<Superseded>,
    #[n(14)]
    pub(super) retired: Option<Retired>,
    /// The time under which the topic is listed for a [shortage](super::shortage).
    #[n(15)]
    pub(super) listed: Option<Timestamp>,
}

/// One publish in the order over all topics: the messages `first..first + count` of a topic. The record exists as long
/// as any of these messages does.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Publication {
    #[n(0)]
    pub topic: Box<str>,
    #[n(1)]
    pub first: u64,
    #[n(2)]
    pub count: u64,
    #[n(3)]
    pub time: Timestamp,
}

/// The fields of a message that are needed to remove it, decoded without copying.
#[derive(Debug, Decode)]
pub(super) struct MessageFootprint<'b> {
    #[n(0)]
    pub time: Timestamp,
    #[n(1)]
    number: u64,
    #[b(2)]
    key: Option<&'b str>,
    #[n(3)]
    expires: Option<Timestamp>,
    #[b(4)]
    headers: Vec<(&'b str, &'b str)>,
    #[b(5)]
    body: &'b ByteSlice,
    #[n(6)]
    pub dead: Option<DeadLetterInfo>,
}

/// What decides which subscriptions a message is for.
pub(super) struct MessageIdentity {
    pub position: MessagePosition,
    pub published: Timestamp,
    pub key: Option<Box<str>>,
    /// If it is a dead letter, the subscription that failed on it.
    pub dead_letter_of: Option<SubscriptionName>,
}

impl MessageIdentity {
    pub fn of(seq: u64, record: &Record) -> Self {
        let message: MessageMetadata<'_> = decoded(&record.value);
        Self {
            position: MessagePosition { revision: record.mod_revision, number: message.number, seq },
            published: message.time,
            key: message.key.map(Into::into),
            dead_letter_of: message.dead.map(|dead| dead.subscription),
        }
    }
}

impl MessageFootprint<'_> {
    pub fn size(&self) -> u64 {
        super::size(self.body, self.key, &self.headers)
    }
}

impl TopicState {
    /// Returns the position of the newest message that retention removed.
    pub(super) fn floor_position(&self) -> MessagePosition {
        // Before losses were numbered, only the revision was stored.
        let unknown = if self.floor_revision > Revision(0) { u64::MAX } else { 0 };
        let revision = self.floor_revision;
        let number = self.floor_number.unwrap_or(unknown);
        if revision > Revision(0) {
            MessagePosition { revision, number, seq: self.floor }
        } else {
            MessagePosition::default()
        }
    }

    /// Returns whether a removed message counts as lost. One that was superseded or reached its own TTL does not.
    pub(super) fn has_lost(&self, seq: u64) -> bool {
        let mut spared = self.spared.iter().flatten();
        seq <= self.floor && !spared.any(|(first, last)| (*first..=*last).contains(&seq))
    }

    /// Records that the messages between the floor and `oldest` were already gone, and are therefore not lost.
    fn spare(&mut self, oldest: u64) {
        if self.floor + 1 == oldest {
            return;
        }
        let spared = self.spared.get_or_insert_default();
        if spared.len() == MAX_SPARED_RANGES {
            spared.remove(0);
        }
        spared.push((self.floor + 1, oldest - 1));
    }

    /// Returns the number of the topic's newest loss.
    pub(super) fn loss_number(&self) -> u64 {
        self.lost.unwrap_or(losses::UNNUMBERED)
    }

    /// Returns whether nothing has been published since the topic was created.
    pub(super) fn is_unpublished(&self) -> bool {
        let unknown = self.floor_revision == Revision(0) && self.floor == self.last_seq;
        self.initial_seq.map_or(unknown, |born| born == self.last_seq)
    }
}

impl<'n> TopicHandle<'n> {
    pub fn new(name: &'n str) -> Self {
        Self { name, prefix: [&[RESOURCE_TYPE.0][..], &names::encode(name)].concat() }
    }

    pub fn prefix(&self) -> &[u8] {
        &self.prefix
    }

    pub fn log(&self, view: View<'_>) -> Option<TopicState> {
        view.get(&self.key(STATE, &[])).map(|record| decoded(&record.value))
    }

    /// Returns the counters of a topic that does not currently exist, from its tombstone or else from the watermark.
    pub fn initial_state(&self, view: View<'_>) -> TopicState {
        losses::read_tombstone(view, self.name).unwrap_or_else(|| {
            let TopicWatermark { seq, .. } = watermark(view);
            TopicState { last_seq: seq, floor: seq, ..TopicState::default() }
        })
    }

    /// Returns whether retention has removed the message `seq`, also if the topic no longer exists.
    pub fn has_lost(&self, view: View<'_>, seq: u64) -> bool {
        self.log(view).unwrap_or_else(|| self.initial_state(view)).has_lost(seq)
    }

    /// Returns the topic's counters for a write, whether or not the topic exists.
    pub fn open(&self, txn: &Txn<'_>) -> TopicState {
        self.log(txn.view()).unwrap_or_else(|| {
            let log = self.initial_state(txn.view());
            let born = txn.level().records_initial_seq().then_some(log.last_seq);
            TopicState { initial_seq: born, ..log }
        })
    }

    pub fn retention(&self, view: View<'_>) -> Option<Retention> {
        view.get(&self.key(CONFIG, &[])).map(|record| decoded(&record.value))
    }

    pub fn set_retention(&self, txn: &mut Txn<'_>, retention: Option<&Retention>) {
        let key = self.key(CONFIG, &[]);
        match retention {
            Some(retention) => put(txn, key, retention),
            None => drop(txn.delete(&key, Cause::Command)),
        }
    }

    /// Returns the retained messages from `seq` on, in order.
    pub fn messages_from<'a>(
        &self,
        view: View<'a>,
        seq: u64,
    ) -> impl Iterator<Item = (u64, &'a Record)> + use<'a> {
        let prefix = self.part(MESSAGE);
        view.seek(&self.key(MESSAGE, &seq.to_be_bytes()))
            .take_while(move |(key, _)| key.as_bytes().starts_with(&prefix))
            .map(|(key, record)| (last_number(key), &**record))
    }

    pub fn message<'a>(&self, view: View<'a>, seq: u64) -> Option<&'a Record> {
        view.get(&self.key(MESSAGE, &seq.to_be_bytes())).map(|record| &**record)
    }

    pub fn oldest_seq(&self, view: View<'_>) -> Option<u64> {
        self.messages_from(view, 0).next().map(|(seq, _)| seq)
    }

    pub fn newest<'a>(&self, view: View<'a>) -> Option<(u64, &'a Record)> {
        let newest = view.scan(RESOURCE_TYPE, &self.part(MESSAGE)[1..]).next_back();
        newest.map(|(key, record)| (last_number(key), &**record))
    }

    /// Returns the seqs of the messages with this key, oldest first.
    pub fn with_key<'a>(&self, view: View<'a>, key: &str) -> impl DoubleEndedIterator<Item = u64> + use<'a> {
        let prefix = self.key(BY_KEY, &names::encode(key));
        view.scan(RESOURCE_TYPE, prefix.name()).map(|(key, _)| last_number(key))
    }

    /// Returns the entry of the key index that follows the cursor `place`, as its cursor, key and seq. The index is
    /// sorted by key and then by seq.
    pub fn keyed_after(&self, view: View<'_>, place: &[u8]) -> Option<(Vec<u8>, String, u64)> {
        let prefix = self.part(BY_KEY);
        let start = [&prefix[..], place, &[0]].concat();
        let (key, _) = view.seek(&Key::from_bytes(&start)?).next()?;
        let place = key.as_bytes().strip_prefix(&prefix[..])?;
        let (name, _) = names::split(place)?;
        Some((place.to_vec(), name, last_number(key)))
    }

    /// Appends messages as one publish.
    pub fn append(&self, txn: &mut Txn<'_>, log: &mut TopicState, drafts: Vec<NewTopicMessage>) {
        let revision = txn.revision();
        let epoch = txn.view().epoch();
        let epoch_start = txn.view().epoch_start();
        // After a restore, skip ahead: the old cluster may already have assigned the next seqs.
        if log.last_seq < epoch_start.0 {
            log.epoch_jumps.get_or_insert_default().push((log.last_seq, epoch));
            log.last_seq = epoch_start.0;
        }

        let newest =
            txn.view().scan(RESOURCE_TYPE, global_key(ORDER, &revision.0.to_be_bytes()).name()).next_back();
        let number = newest.map_or(0, |(key, _)| last_number(key) + 1);
        let publish_id = PublishId { revision, number };
        let topic = self.name.into();
        let first = log.last_seq + 1;
        let count = drafts.len() as u64;
        put(txn, publish_id.key(), &Publication { topic, first, count, time: txn.now() });

        for draft in drafts {
            log.last_seq += 1;
            let NewTopicMessage { key, ttl, headers, content_type, body, dead, trace } = draft;
            let expires = ttl.map(|ttl| txn.now().after(ttl));
            let message = Message { time: txn.now(), number, key, expires, headers, body, dead, trace };
            log.count += 1;
            log.bytes += message.size();

            if let Some(at) = expires {
                timer::set(
                    txn,
                    at,
                    RESOURCE_TYPE,
                    &TopicTimer::Message(self.name.into(), log.last_seq).encode(),
                );
            }
            if let Some(key) = &message.key {
                let place = self.by_key(key, log.last_seq);
                txn.put(place, Value::from(&[][..]), ContentType::Binary, None);
            }

            let key = self.key(MESSAGE, &log.last_seq.to_be_bytes());
            txn.put(key, encode_value(&message), content_type, None);
        }
    }

    /// Deletes a message's keys, for [`super::removal`]. Returns `None` if it does not exist.
    pub fn take(&self, txn: &mut Txn<'_>, log: &mut TopicState, seq: u64) -> Option<MessageIdentity> {
        let key = self.key(MESSAGE, &seq.to_be_bytes());
        let record = txn.get(&key)?.clone();
        let message: MessageFootprint<'_> = decoded(&record.value);

        txn.delete(&key, Cause::Command);
        if let Some(key) = message.key {
            txn.delete(&self.by_key(key, seq), Cause::Command);
        }
        if let Some(at) = message.expires {
            timer::clear(txn, at, RESOURCE_TYPE, &TopicTimer::Message(self.name.into(), seq).encode());
        }
        log.count -= 1;
        log.bytes -= message.size();
        log.forget_retired(seq, message.size());
        superseded::forget(txn, self, log, seq, message.size());

        let publish_id = PublishId { revision: record.mod_revision, number: message.number };
        let publication: Publication =
            decoded(&txn.get(&publish_id.key()).expect("a message has a publication").value);
        let left = self.messages_from(txn.view(), publication.first).next();
        if left.is_none_or(|(seq, _)| seq >= publication.first + publication.count) {
            txn.delete(&publish_id.key(), Cause::Command);
        }

        Some(MessageIdentity {
            position: MessagePosition { revision: publish_id.revision, number: publish_id.number, seq },
            published: message.time,
            key: message.key.map(Into::into),
            dead_letter_of: message.dead.map(|dead| dead.subscription),
        })
    }

    /// Records that retention has removed a message, so that readers are told of a gap.
    pub fn raise_floor(&self, txn: &mut Txn<'_>, log: &mut TopicState, lost: &MessageIdentity) {
        let place = lost.position;
        interests::record_loss(txn, self.name, lost);
        if place.seq < log.floor {
            log.lost = Some(0);
            return;
        }

        if txn.level().numbers_losses() {
            lost_keys::record_loss(txn, self, log, lost.key.as_deref(), place);
            if log.retired.is_none() || self.oldest_seq(txn.view()).is_none_or(|oldest| oldest > place.seq) {
                log.spare(place.seq);
            }
            log.floor_number = Some(place.number);
            log.lost = Some(0);
        }
        log.floor = place.seq;
        log.floor_revision = place.revision;
    }

    /// Writes the counters. A topic without messages and settings is deleted instead. Its tombstone ensures that no seq
    /// is reused and no loss goes unreported.
    pub fn save(&self, txn: &mut Txn<'_>, mut log: TopicState) {
        let key = self.key(STATE, &[]);
        let is_legacy = !txn.level().numbers_losses();
        if is_legacy {
            legacy::record_loss(txn, &log);
        } else {
            losses::assign_loss_number(txn, &mut log);
        }

        let retention = self.retention(txn.view());
        let bounds = retention.clone().unwrap_or_default();
        retention::rearm(txn, self, &mut log, &bounds);
        shortage::enlist(txn, self, &mut log, &bounds);
        if log.count == 0 {
            shortage::delist(txn, self, &mut log);
            log.retired = None;
        }

        if log.count > 0 || retention.is_some() {
            return put(txn, key, &log);
        }

        txn.delete(&key, Cause::Command);
        if is_legacy {
            return legacy::record_deleted_topic(txn, &log);
        }
        lost_keys::compact_for_tombstone(txn, self, &mut log);
        losses::write_tombstone(txn, self, &log);
    }

    pub fn key(&self, part: u8, rest: &[u8]) -> Key {
        Key::new(RESOURCE_TYPE, &[&self.prefix[1..], &[part], rest].concat())
    }

    pub fn part(&self, part: u8) -> Vec<u8> {
        [&self.prefix[..], &[part]].concat()
    }

    pub fn by_key(&self, key: &str, seq: u64) -> Key {
        self.key(BY_KEY, &[&names::encode(key)[..], &seq.to_be_bytes()].concat())
    }
}

impl PublishId {
    fn key(self) -> Key {
        global_key(ORDER, &[self.revision.0.to_be_bytes(), self.number.to_be_bytes()].concat())
    }
}

/// Returns the publishes starting at `from`, in the order over all topics.
pub(super) fn publications(
    view: View<'_>,
    from: PublishId,
) -> impl Iterator<Item = (PublishId, Publication)> {
    let prefix = global_key(ORDER, &[]);
    view.seek(&from.key())
        .take_while(move |(key, _)| key.as_bytes().starts_with(prefix.as_bytes()))
        .map(|(key, record)| (publish_id_of(key), decoded(&record.value)))
}

/// Returns the publishes before `before` (all, if `None`), newest first.
pub(super) fn publications_back(
    view: View<'_>,
    before: Option<PublishId>,
) -> impl Iterator<Item = (PublishId, Publication)> {
    let end = before.map_or_else(|| global_key(ORDER + 1, &[]), PublishId::key);
    let all = view.span(&global_key(ORDER, &[]), Some(&end)).rev();
    all.map(|(key, record)| (publish_id_of(key), decoded(&record.value)))
}

/// A summary of all deleted topics that have no tombstone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct TopicWatermark {
    /// The highest of their last seqs. A new topic without a tombstone starts after it.
    #[n(0)]
    pub seq: u64,
    /// The revision of the newest of their messages that retention removed.
    #[n(1)]
    pub revision: Revision,
    /// The number of their newest loss. `None` in records from before losses were numbered.
    #[n(2)]
    pub lost: Option<u64>,
}

pub(super) fn put_watermark(txn: &mut Txn<'_>, mark: &TopicWatermark) {
    put(txn, global_key(WATERMARK, &[]), mark);
}

pub(super) fn watermark(view: View<'_>) -> TopicWatermark {
    view.get(&global_key(WATERMARK, &[])).map_or_default(|record| decoded(&record.value))
}

/// Returns the revision of the newest message of any topic that retention removed before losses were numbered.
pub(super) fn floor(view: View<'_>) -> Revision {
    Revision(number(view, &global_key(FLOOR, &[])))
}

/// Groups the keys that every message has: its own, that of its publish, and those of its deliveries.
pub(crate) fn key_group(key: &Key) -> Option<&[u8]> {
    let tag = 1 + names::encoded_length(key.name())?;
    let is_global = key.name().starts_with(&names::TERMINATOR);
    match *key.as_bytes().get(tag)? {
        MESSAGE => Some(&key.as_bytes()[..=tag]),
        ORDER if is_global => Some(&key.as_bytes()[..=tag]),
        _ => super::subscription_keys::delivery_group(key),
    }
}

fn publish_id_of(key: &Key) -> PublishId {
    let revision = key.as_bytes()[key.as_bytes().len() - 16..].first_chunk().expect("16 bytes remain");
    PublishId { revision: Revision(u64::from_be_bytes(*revision)), number: last_number(key) }
}

/// Builds a key that spans all topics. It uses the empty name, which no topic can have.
pub(super) fn global_key(part: u8, rest: &[u8]) -> Key {
    TopicHandle::new("").key(part, rest)
}

pub(super) fn number(view: View<'_>, key: &Key) -> u64 {
    view.get(key).map_or(0, |record| {
        u64::from_be_bytes(record.value.first_chunk().copied().expect("a stored number has 8 bytes"))
    })
}

pub(super) fn put_number(txn: &mut Txn<'_>, key: Key, number: u64) {
    txn.put(key, Value::from(&number.to_be_bytes()[..]), ContentType::Binary, None);
}

pub(super) fn put(txn: &mut Txn<'_>, key: Key, value: &impl Encode<()>) {
    txn.put(key, encode_value(&value), ContentType::Binary, None);
}

/// Writes a key without a value, unless it exists.
pub(super) fn put_marker(txn: &mut Txn<'_>, key: Key) {
    if txn.get(&key).is_none() {
        txn.put(key, Value::from(&[][..]), ContentType::Binary, None);
    }
}

pub(super) fn last_number(key: &Key) -> u64 {
    u64::from_be_bytes(*key.as_bytes().last_chunk().expect("the key must end with a number"))
}

pub(super) fn decoded<'b, T: Decode<'b, ()>>(value: &'b [u8]) -> T {
    minicbor::decode(value).expect("a stored topic value must decode")
}
