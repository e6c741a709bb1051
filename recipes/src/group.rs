//! Group membership, and the assignment of work slots to members.
//!
//! A member is a key that is attached to its session, so it leaves the group when the session ends. After the group's
//! name, the keys are:
//!
//! | Key | Value | Notes |
//! |---|---|---|
//! | `m` ID | [`Member`] | |
//! | `v` | [`GroupSummary`] | The size and the view revision. Exists only while the group has members |
//!
//! The view revision changes when a member joins, leaves or rejoins with another session, but not when it updates its
//! payload. It is never reused, so it identifies one assignment of slots: work done under an older view may be based on
//! an outdated assignment. See [`assign_slots`].

use std::collections::BTreeMap;
use std::sync::Arc;

use coracle_store::command::Attach;
use coracle_store::limits::{KEY_OVERHEAD, META_BYTES, NAME_BYTES};
use coracle_store::{
    Cause, ClaimedResource, ContentType, Event, Key, Principal, Purpose, Record, Rejection as StoreRejection,
    ResourceType, Revision, Selection, SessionId, Timestamp, Txn, Value, View,
};
use minicbor::{Decode, Encode};

use crate::shared::names;
use crate::{EventDescription, check_bounds};

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Operation {
    #[n(0)]
    Join(#[n(0)] Join),
    /// Removes a member. Succeeds even if the member is not in the group.
    #[n(1)]
    Leave(#[n(0)] Leave),
}

/// Joins a group or updates a member. A member that joins again with another session moves to that session.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Join {
    /// 1..=512 bytes of UTF-8.
    #[n(0)]
    pub group: Box<str>,
    /// The member's ID: 1..=512 bytes, unique within the group.
    #[n(1)]
    pub id: Box<str>,
    /// `Session` or `Private`, or `Keep` for an existing member.
    #[n(2)]
    pub attach: Attach,
    /// At most 4 KiB.
    #[n(3)]
    pub payload: Value,
    #[n(4)]
    pub content_type: ContentType,
    /// 0..=100.
    #[n(5)]
    pub progress: Option<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Leave {
    #[n(0)]
    pub group: Box<str>,
    #[n(1)]
    pub id: Box<str>,
    /// If set, the member must be attached to this session.
    #[n(2)]
    pub session: Option<SessionId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Outcome {
    /// The group's new summary, the member's session, and whether the member is new.
    #[n(0)]
    Joined {
        #[n(0)]
        group: GroupSummary,
        #[n(1)]
        session: SessionId,
        #[n(2)]
        is_new: bool,
    },
    /// The group's new summary, and whether the member existed.
    #[n(1)]
    Left {
        #[n(0)]
        summary: GroupSummary,
        #[n(1)]
        existed: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Rejection {
    /// An update without a session named an unknown member, or a leave named the wrong session.
    #[n(0)]
    NotMember,
    /// The group has the maximum number of members.
    #[n(1)]
    Full(#[n(0)] u64),
}

/// A group's size and view revision, available without reading its members. Both are 0 for an empty group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct GroupSummary {
    #[n(0)]
    pub size: u64,
    /// The revision at which a member last joined or left.
    #[n(1)]
    pub view: Revision,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Member {
    #[n(0)]
    pub payload: Value,
    #[n(1)]
    pub content_type: ContentType,
    #[n(2)]
    pub progress: Option<u8>,
    /// The log time at which the member joined with its current session.
    #[n(3)]
    pub since: Timestamp,
}

/// The name of the resource type in API paths.
pub const NAME: &str = "groups";
/// The first byte of every group key.
pub const RESOURCE_TYPE: ResourceType = ResourceType(b'g');
/// Maximum number of members of one group.
pub const MAX_MEMBERS: u64 = 10_000;
/// Maximum number of slots into which a group's work can be divided.
pub const MAX_SLOTS: u64 = 4_096;

const MEMBER: u8 = b'm';
const VIEW: u8 = b'v';

/// Returns a group's size and view revision.
#[must_use]
pub fn read(view: View<'_>, group: &str) -> GroupSummary {
    view.get(&view_key(group)).map_or_default(|record| decoded(record))
}

/// Returns the members with their sessions, sorted by ID.
pub fn members<'a>(
    view: View<'a>,
    group: &str,
) -> impl Iterator<Item = (String, SessionId, Member)> + use<'a> {
    let prefix = [&names::encode(group)[..], &[MEMBER]].concat();
    let skip = prefix.len();
    view.scan(RESOURCE_TYPE, &prefix).filter_map(move |(key, record)| {
        let id = String::from_utf8_lossy(&key.name()[skip..]).into_owned();
        Some((id, record.session()?, decoded(record)))
    })
}

/// Returns one member and its session.
#[must_use]
pub fn member(view: View<'_>, group: &str, id: &str) -> Option<(SessionId, Member)> {
    let record = view.get(&member_key(group, id))?;
    Some((record.session()?, decoded(record)))
}

/// Lists up to `limit` names of groups that start with `prefix` and sort after `after`, in byte order.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    names::list(view, RESOURCE_TYPE, prefix, after, limit)
}

/// Selects the key that changes when a member joins or leaves, but not when a member is updated.
#[must_use]
pub fn membership_selection(group: &str) -> Selection {
    Selection::Key(view_key(group))
}

/// Selects the key of one member.
#[must_use]
pub fn member_selection(group: &str, id: &str) -> Selection {
    Selection::Key(member_key(group, id))
}

/// Identifies a membership that lasts as long as the member is attached to `session`.
#[must_use]
pub fn claimed_resource(group: &str, id: &str, session: SessionId) -> ClaimedResource {
    ClaimedResource::key(Some(session), member_key(group, id))
}

/// Returns the member after an event, or `None` if it left or the event is not about a member.
#[must_use]
pub fn member_after(event: &Event) -> Option<Member> {
    parse_member_key(&event.key)?;
    event.record.as_deref().map(decoded)
}

/// Assigns each slot in `0..slots` to a member, given as an index into `ids`. Empty if there are no members.
///
/// This is rendezvous hashing: each member's score for a slot depends only on its ID and the slot number, and the
/// highest score wins. Every node and every version therefore computes the same assignment. When a member joins or
/// leaves, only the slots that it gains or owned move.
#[must_use]
pub fn assign_slots<S: AsRef<str>>(ids: &[S], slots: u64) -> Vec<usize> {
    let seeds: Vec<u64> = ids.iter().map(|id| mixed(fnv(id.as_ref().as_bytes()))).collect();
    let owner = |slot: u64| {
        let salt = mixed(slot.wrapping_add(1));
        // On a tie the later ID wins. Any rule would work, as long as it is always the same.
        (0..seeds.len()).max_by_key(|at| (mixed(seeds[*at] ^ salt), *at))
    };
    (0..slots).filter_map(owner).collect()
}

pub(crate) fn apply(
    txn: &mut Txn<'_>,
    _: &Principal,
    operation: Operation,
) -> Result<Outcome, StoreRejection> {
    match operation {
        Operation::Join(join) => join_group(txn, join),
        Operation::Leave(leave) => leave_group(txn, &leave),
    }
}

/// Updates each affected group's size once, after the store has deleted the members of ended sessions.
pub(crate) fn on_sessions_ended(txn: &mut Txn<'_>, gone: &[&(Key, Arc<Record>)], _: Cause) {
    let mut groups: BTreeMap<String, u64> = BTreeMap::new();
    for (group, _) in gone.iter().filter_map(|(key, _)| parse_member_key(key)) {
        *groups.entry(group).or_default() += 1;
    }
    for (group, left) in groups {
        let size = read(txn.view(), &group).size;
        write_summary(txn, &group, size.saturating_sub(left));
    }
}

/// Does nothing, because groups have no timers.
pub(crate) fn on_timer(_: &mut Txn<'_>, _: &[u8]) {}

pub(crate) fn drains(operation: &Operation) -> bool {
    matches!(operation, Operation::Leave(_))
}

/// Describes an event as `joined`, `updated`, `left` or `expired`.
pub(crate) fn describe(event: &Event) -> Option<EventDescription> {
    let (name, id) = parse_member_key(&event.key)?;
    let session = event.record.as_ref().or(event.previous.as_ref())?.session();
    let op = match (&event.record, &event.previous) {
        (Some(record), Some(previous)) if record.session() == previous.session() => "updated",
        (Some(_), _) => "joined",
        (None, _) if event.cause == Cause::SessionExpired => "expired",
        (None, _) => "left",
    };
    Some(EventDescription { family: NAME, op, name, item: Some(id), session, token: None })
}

pub(crate) fn selection(group: &str) -> Selection {
    Selection::Prefix([&[RESOURCE_TYPE.0][..], &names::encode(group)].concat())
}

fn join_group(txn: &mut Txn<'_>, join: Join) -> Result<Outcome, StoreRejection> {
    let Join { group, id, attach, payload, content_type, progress } = join;
    check_bounds("group", group.len(), 1, NAME_BYTES)?;
    check_bounds("id", id.len(), 1, NAME_BYTES)?;
    check_bounds("payload", payload.len(), 0, META_BYTES)?;
    check_bounds("progress", progress.unwrap_or_default().into(), 0, 100)?;

    let before = member(txn.view(), &group, &id);
    let now = read(txn.view(), &group);
    let current = before.as_ref().map(|(session, _)| *session);
    if before.is_none() && now.size >= MAX_MEMBERS {
        return Err(Rejection::Full(MAX_MEMBERS).into());
    }

    let session = txn.attach(&attach, current)?.ok_or(Rejection::NotMember)?;
    let grown = payload.len().saturating_sub(before.as_ref().map_or(0, |(_, member)| member.payload.len()));
    let keys = usize::from(before.is_none()) + usize::from(now.size == 0);
    txn.check_quota(Purpose::Claim, grown + keys * (KEY_OVERHEAD + group.len() + id.len() + 48))?;

    let moved = current != Some(session);
    let since = before.as_ref().filter(|_| !moved).map_or(txn.now(), |(_, member)| member.since);
    let member = crate::encode_value(&Member { payload, content_type, progress, since });
    txn.put(member_key(&group, &id), member, ContentType::Binary, Some(session));
    let seen = if moved { write_summary(txn, &group, now.size + u64::from(before.is_none())) } else { now };

    Ok(Outcome::Joined { group: seen, session, is_new: before.is_none() })
}

fn leave_group(txn: &mut Txn<'_>, leave: &Leave) -> Result<Outcome, StoreRejection> {
    let Leave { group, id, session } = leave;
    let summary = read(txn.view(), group);
    let Some((holder, _)) = member(txn.view(), group, id) else {
        return Ok(Outcome::Left { summary, existed: false });
    };
    if session.is_some_and(|session| session != holder) {
        return Err(Rejection::NotMember.into());
    }
    txn.delete(&member_key(group, id), Cause::Command);
    Ok(Outcome::Left { summary: write_summary(txn, group, summary.size.saturating_sub(1)), existed: true })
}

/// Writes the group's size with a new view revision. An empty group has no key.
fn write_summary(txn: &mut Txn<'_>, group: &str, size: u64) -> GroupSummary {
    let seen = GroupSummary { size, view: txn.revision() };
    if size == 0 {
        txn.delete(&view_key(group), Cause::Command);
    } else {
        txn.put(view_key(group), crate::encode_value(&seen), ContentType::Binary, None);
    }
    seen
}

fn view_key(group: &str) -> Key {
    Key::new(RESOURCE_TYPE, &[&names::encode(group)[..], &[VIEW]].concat())
}

fn member_key(group: &str, id: &str) -> Key {
    Key::new(RESOURCE_TYPE, &[&names::encode(group)[..], &[MEMBER], id.as_bytes()].concat())
}

/// Parses a member's key into the group's name and the member's ID.
fn parse_member_key(key: &Key) -> Option<(String, String)> {
    let (group, rest) = names::split(key.name())?;
    let id = rest.strip_prefix(&[MEMBER])?;
    Some((group, String::from_utf8_lossy(id).into_owned()))
}

fn decoded<'b, T: Decode<'b, ()>>(record: &'b Record) -> T {
    minicbor::decode(&record.value).expect("a stored group value must decode")
}

/// FNV-1a, 64 bit.
fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xCBF2_9CE4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01B3)
    })
}

/// The finalizer of `SplitMix64`: every input bit affects every output bit.
fn mixed(number: u64) -> u64 {
    let mut z = number.wrapping_add(0x9E37_79B9_7F4A_7C15);
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}
