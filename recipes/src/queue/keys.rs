//! The key layout of a queue. Each kind of record has its own subspace, sorted in the order in which it is used.

use std::fmt;
use std::str::FromStr;

use coracle_store::{Key, Revision, View};
use minicbor::{Decode, Encode};

use super::state::QueueHead;
use super::{RESOURCE_TYPE, decoded};
use crate::shared::names;

/// Identifies a message within its queue: the revision of the send, and the message's number in that entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub struct MessageId {
    #[n(0)]
    pub revision: Revision,
    #[n(1)]
    pub number: u32,
}

/// Identifies a waiting receiver: the revision of its arrival, and its number in that entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Ticket {
    #[n(0)]
    pub revision: Revision,
    #[n(1)]
    pub number: u32,
}

/// The sort position of a ready message: by generation slot, then by priority, then by send order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(super) struct ReadyPosition {
    /// The generation in a barrier queue, or the [turn](super::turns) in a fair queue. Otherwise 0.
    #[n(0)]
    pub slot: u64,
    #[n(1)]
    pub order: u8,
    #[n(2)]
    pub id: MessageId,
}

/// Builds the keys of one queue from its prefix (resource type byte and name).
#[derive(Debug, Clone)]
pub(super) struct QueueKeys {
    prefix: Key,
    /// The incarnation of the queue that the message keys belong to. See [`QueueHead::incarnation`].
    pub incarnation: Option<u64>,
}

/// The kind of a queue key, decoded from the bytes after the name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum QueueKeyKind {
    Head,
    Config,
    Body(MessageId),
    Ready(ReadyPosition),
    Blocked(MessageId),
    GroupHead,
    Delayed(MessageId),
    InFlight(MessageId),
    Waiter,
    Assignment(Ticket),
    Active,
    Dedup,
    /// The record of a barrier queue's generation in this slot. See the `barrier` module.
    Generation(u64),
    Barrier,
}

const HEAD: u8 = b'h';
const CONFIG: u8 = b'c';
const BODY: u8 = b'b';
const READY: u8 = b'r';
const BLOCKED: u8 = b'g';
const GROUP_HEAD: u8 = b'o';
const DELAYED: u8 = b'd';
const IN_FLIGHT: u8 = b'f';
const WAITER: u8 = b'w';
const ASSIGNMENT: u8 = b'p';
const ACTIVE: u8 = b'k';
const DEDUP: u8 = b'u';
const WAITING_DEDUP: u8 = b'v';
const GENERATION: u8 = b'n';
const NAMED_ITEM: u8 = b'y';
const DECLARED: u8 = b'e';
const FINALIZER: u8 = b'i';
const RELEASED: u8 = b'm';
const HOLES: u8 = b'x';
/// Precedes the message keys of a later incarnation. It is followed by the incarnation's number and a tag from above.
const INCARNATION: u8 = b'l';
/// The tags of the keys that belong to an incarnation, in cleanup order.
pub(super) const INCARNATION_TAGS: [u8; 11] = [
    IN_FLIGHT,
    DELAYED,
    READY,
    BLOCKED,
    GROUP_HEAD,
    WAITING_DEDUP,
    NAMED_ITEM,
    RELEASED,
    HOLES,
    GENERATION,
    BODY,
];

/// Splits a key into the queue's prefix, the tag, and what follows the tag. Unlike [`QueueKeys::parse`], it copies nothing.
fn split(key: &Key) -> Option<(&[u8], u8, &[u8])> {
    let (queue, rest) = key.as_bytes().split_at(1 + names::encoded_length(key.name())?);
    let (tag, rest) = match rest.split_first()? {
        (&INCARNATION, rest) => rest.get(8..)?.split_first()?,
        base => base,
    };
    Some((queue, *tag, rest))
}

/// Groups the keys that every message of a queue has: its body, its position and its delivery.
pub(crate) fn key_group(key: &Key) -> Option<&[u8]> {
    let (_, tag, rest) = split(key)?;
    // Each priority has its own group, or the span of later messages would cover the positions of earlier ones.
    let varying = match (tag, rest) {
        (BODY | IN_FLIGHT, id) | (READY, [0, 0, 0, 0, 0, 0, 0, 0, _, id @ ..]) => id,
        (READY, [_, turn_and_id @ ..]) => turn_and_id,
        _ => return None,
    };
    Some(&key.as_bytes()[..key.as_bytes().len() - varying.len()])
}

impl QueueKeys {
    pub fn new(name: &str) -> Self {
        Self { prefix: names::object_prefix(RESOURCE_TYPE, name), incarnation: None }
    }

    /// Returns the keys of the queue's current incarnation.
    pub fn current(view: View<'_>, name: &str) -> Self {
        let keys = Self::new(name);
        let incarnation =
            view.get(&keys.head()).and_then(|record| decoded::<QueueHead>(&record.value).incarnation);
        Self { incarnation, ..keys }
    }

    /// Returns the keys of another incarnation of the same queue.
    pub fn for_incarnation(&self, incarnation: Option<u64>) -> Self {
        Self { incarnation, ..self.clone() }
    }

    /// Parses a key into the queue's name and the kind of key.
    pub fn parse(key: &Key) -> Option<(String, QueueKeyKind)> {
        let (name, rest) = names::split(key.name())?;
        let (part, rest) = match rest.split_first()? {
            (&INCARNATION, rest) => rest.get(8..)?.split_first()?,
            base => base,
        };

        let part = match *part {
            HEAD => QueueKeyKind::Head,
            CONFIG => QueueKeyKind::Config,
            BODY => QueueKeyKind::Body(MessageId::from_bytes(rest)?),
            READY => QueueKeyKind::Ready(ReadyPosition::from_bytes(rest)?),
            // The ID follows the name of the group.
            BLOCKED => QueueKeyKind::Blocked(MessageId::from_end(rest)?),
            GROUP_HEAD => QueueKeyKind::GroupHead,
            DELAYED => QueueKeyKind::Delayed(MessageId::from_bytes(rest)?),
            IN_FLIGHT => QueueKeyKind::InFlight(MessageId::from_bytes(rest)?),
            WAITER => QueueKeyKind::Waiter,
            ASSIGNMENT => QueueKeyKind::Assignment(Ticket::from_bytes(rest)?),
            ACTIVE => QueueKeyKind::Active,
            DEDUP | WAITING_DEDUP => QueueKeyKind::Dedup,
            GENERATION => QueueKeyKind::Generation(u64::from_be_bytes(*rest.first_chunk()?)),
            NAMED_ITEM | DECLARED | FINALIZER | RELEASED | HOLES => QueueKeyKind::Barrier,
            _ => return None,
        };
        Some((name, part))
    }

    /// If the key is that of a delivery, returns the queue's prefix and the message's ID, both as bytes.
    pub fn split_in_flight(key: &Key) -> Option<(&[u8], &[u8])> {
        let (queue, tag, id) = split(key)?;
        (tag == IN_FLIGHT).then_some((queue, id))
    }

    /// Returns the prefix of the queue that a key belongs to, and whether the key is that of a message's body.
    pub fn split_owner(key: &Key) -> Option<(&[u8], bool)> {
        split(key).map(|(queue, tag, _)| (queue, tag == BODY))
    }

    /// Returns the incarnation that a message key belongs to.
    pub fn incarnation_of(key: &Key) -> Option<u64> {
        let (_, rest) = names::split(key.name())?;
        let incarnation = rest.strip_prefix(&[INCARNATION])?;
        incarnation.first_chunk().map(|incarnation| u64::from_be_bytes(*incarnation))
    }

    /// Returns the prefix of all keys with the tag `part`.
    pub fn part(&self, part: u8) -> Key {
        self.key(part, &[], &[])
    }

    /// Returns the prefix of all of the queue's keys.
    pub fn prefix(&self) -> &Key {
        &self.prefix
    }

    pub fn name(&self) -> String {
        names::split(self.prefix.name()).map_or_default(|(name, _)| name)
    }

    pub fn head(&self) -> Key {
        self.key(HEAD, &[], &[])
    }
    pub fn config(&self) -> Key {
        self.key(CONFIG, &[], &[])
    }
    pub fn active(&self) -> Key {
        self.key(ACTIVE, &[], &[])
    }
    pub fn body(&self, id: MessageId) -> Key {
        self.key(BODY, &id.bytes(), &[])
    }
    pub fn bodies(&self) -> Key {
        self.key(BODY, &[], &[])
    }
    pub fn ready(&self, position: ReadyPosition) -> Key {
        self.key(READY, &position.bytes(), &[])
    }
    pub fn all_ready(&self) -> Key {
        self.key(READY, &[], &[])
    }
    /// The prefix of the ready messages of one generation.
    pub fn slot(&self, slot: u64) -> Key {
        self.key(READY, &slot.to_be_bytes(), &[])
    }
    /// The prefix of the ready messages of one priority.
    pub fn order(&self, slot: u64, order: u8) -> Key {
        self.key(READY, &slot.to_be_bytes(), &[order])
    }
    /// The key of a message that is blocked behind another of its group.
    pub fn blocked(&self, group: &str, position: ReadyPosition) -> Key {
        self.key(BLOCKED, &names::encode(group), &position.bytes())
    }
    pub fn all_blocked(&self) -> Key {
        self.key(BLOCKED, &[], &[])
    }
    pub fn blocked_of(&self, group: &str) -> Key {
        self.key(BLOCKED, &names::encode(group), &[])
    }
    /// The key that records the head of a message group.
    pub fn group_head(&self, group: &str) -> Key {
        self.key(GROUP_HEAD, &names::encode(group), &[])
    }
    pub fn all_group_heads(&self) -> Key {
        self.key(GROUP_HEAD, &[], &[])
    }
    pub fn delayed(&self, id: MessageId) -> Key {
        self.key(DELAYED, &id.bytes(), &[])
    }
    pub fn all_delayed(&self) -> Key {
        self.key(DELAYED, &[], &[])
    }
    pub fn in_flight(&self, id: MessageId) -> Key {
        self.key(IN_FLIGHT, &id.bytes(), &[])
    }
    pub fn all_in_flight(&self) -> Key {
        self.key(IN_FLIGHT, &[], &[])
    }
    pub fn waiter(&self, ticket: Ticket) -> Key {
        self.key(WAITER, &ticket.bytes(), &[])
    }
    pub fn waiters(&self) -> Key {
        self.key(WAITER, &[], &[])
    }
    pub fn assignment(&self, ticket: Ticket) -> Key {
        self.key(ASSIGNMENT, &ticket.bytes(), &[])
    }
    pub fn assignments(&self) -> Key {
        self.key(ASSIGNMENT, &[], &[])
    }
    pub fn dedup(&self, id: &str) -> Key {
        self.key(DEDUP, &names::encode(id), &[])
    }
    /// The key of a dedup ID that lasts while its message waits.
    pub fn waiting_dedup(&self, id: &str) -> Key {
        self.key(WAITING_DEDUP, &names::encode(id), &[])
    }
    /// The key by which a message is found from its dedup ID. It starts with [`Self::waiting_dedup`].
    pub fn dedup_index(&self, dedup_id: &str, id: MessageId) -> Key {
        self.key(WAITING_DEDUP, &names::encode(dedup_id), &id.bytes())
    }
    pub fn dedups(&self) -> Key {
        self.key(DEDUP, &[], &[])
    }
    pub fn generation(&self, slot: u64) -> Key {
        self.key(GENERATION, &slot.to_be_bytes(), &[])
    }
    pub fn generations(&self) -> Key {
        self.key(GENERATION, &[], &[])
    }
    /// The key of an item of a generation, by the ID that its producer gave it.
    pub fn named_item(&self, slot: u64, id: &str) -> Key {
        self.key(NAMED_ITEM, &slot.to_be_bytes(), &names::encode(id))
    }
    /// The key of an ID that `contains` waits for.
    pub fn declared(&self, id: &str) -> Key {
        self.key(DECLARED, &names::encode(id), &[])
    }
    pub fn all_declared(&self) -> Key {
        self.key(DECLARED, &[], &[])
    }
    pub fn releases(&self) -> Key {
        self.key(RELEASED, &[], &[])
    }
    /// Extracts the slot from the end of a generation's key.
    pub fn slot_of(key: &Key) -> Option<u64> {
        key.as_bytes().last_chunk().map(|slot| u64::from_be_bytes(*slot))
    }
    /// The key that is first written when a generation is released.
    pub fn released(&self, slot: u64) -> Key {
        self.key(RELEASED, &slot.to_be_bytes(), &[])
    }
    /// The key of the finalizer's content.
    pub fn finalizer(&self) -> Key {
        self.key(FINALIZER, &[], &[])
    }
    /// The key of the holes among 1,024 arrivals of a generation.
    pub fn holes(&self, slot: u64, block: u64) -> Key {
        self.key(HOLES, &slot.to_be_bytes(), &block.to_be_bytes())
    }
    pub fn all_holes(&self, slot: u64) -> Key {
        self.key(HOLES, &slot.to_be_bytes(), &[])
    }

    /// Builds a key from a tag and a suffix. With an empty suffix, this is the prefix of all keys with that tag.
    fn key(&self, part: u8, of: &[u8], rest: &[u8]) -> Key {
        match self.incarnation {
            Some(incarnation) if INCARNATION_TAGS.contains(&part) => {
                self.prefix.extended(&[&[INCARNATION], &incarnation.to_be_bytes(), &[part], of, rest])
            }
            _ => self.prefix.extended(&[&[part], of, rest]),
        }
    }
}

impl MessageId {
    /// Decodes the ID at the end of a key or pagination cursor.
    #[must_use]
    pub fn from_end(bytes: &[u8]) -> Option<Self> {
        Self::from_bytes(&bytes[bytes.len().checked_sub(12)?..])
    }

    pub(super) fn bytes(self) -> [u8; 12] {
        encode_id(self.revision, self.number)
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (revision, number) = decode_id(bytes)?;
        Some(Self { revision, number })
    }
}

impl fmt::Display for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.revision, self.number)
    }
}

impl FromStr for MessageId {
    type Err = ();

    /// Parses two plain decimal numbers, such as `812-0`.
    fn from_str(text: &str) -> Result<Self, ()> {
        let (revision, number) = text.split_once('-').ok_or(())?;
        let id = Self {
            revision: Revision(revision.parse().map_err(|_| ())?),
            number: number.parse().map_err(|_| ())?,
        };
        // Accept only the canonical spelling, without signs or leading zeros.
        if id.to_string() == text { Ok(id) } else { Err(()) }
    }
}

impl Ticket {
    pub(super) fn bytes(self) -> [u8; 12] {
        encode_id(self.revision, self.number)
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (revision, number) = decode_id(bytes)?;
        Some(Self { revision, number })
    }
}

impl ReadyPosition {
    fn bytes(self) -> [u8; 21] {
        let mut bytes = [0; 21];
        bytes[..8].copy_from_slice(&self.slot.to_be_bytes());
        bytes[8] = self.order;
        bytes[9..].copy_from_slice(&self.id.bytes());
        bytes
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (slot, rest) = bytes.split_first_chunk()?;
        let (order, rest) = rest.split_first()?;
        Some(Self { slot: u64::from_be_bytes(*slot), order: *order, id: MessageId::from_bytes(rest)? })
    }

    /// Decodes the position at the end of a key.
    pub(super) fn from_key(key: &Key) -> Option<Self> {
        let bytes = key.as_bytes();
        Self::from_bytes(&bytes[bytes.len().checked_sub(21)?..])
    }
}

fn encode_id(revision: Revision, number: u32) -> [u8; 12] {
    let mut bytes = [0; 12];
    bytes[..8].copy_from_slice(&revision.0.to_be_bytes());
    bytes[8..].copy_from_slice(&number.to_be_bytes());
    bytes
}

fn decode_id(bytes: &[u8]) -> Option<(Revision, u32)> {
    let (revision, rest) = bytes.split_first_chunk()?;
    let number: [u8; 4] = rest.try_into().ok()?;
    Some((Revision(u64::from_be_bytes(*revision)), u32::from_be_bytes(number)))
}
