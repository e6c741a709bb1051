//! Leader elections, with one leader at a time, a queue of candidates, and a fencing token for each term.
//!
//! The claims are a [`crate::wait_queue`]: the leader holds, and candidates wait by descending priority, then by
//! arrival. A new candidate never preempts the leader. A candidate's claim includes the value it would publish.
//!
//! While there is a leader, the key `l` after the name holds the [`Leader`]. Observers watch only this key, so
//! candidates do not wake them, and they see a vacancy as an ordinary event: the key's deletion.

mod operation;

use std::collections::BTreeMap;
use std::sync::Arc;

use coracle_store::command::Attach;
use coracle_store::limits::{KEY_OVERHEAD, NAME_BYTES};
use coracle_store::{
    Cause, ClaimedResource, ContentType, Event, Key, Principal, Purpose, Record, Rejection as StoreRejection,
    ResourceType, Revision, Selection, SessionId, Txn, Value, View,
};

use crate::shared::names;
use crate::wait_queue::{self, ClaimKeyKind, ClaimTerms, SessionClaim, WaitQueue, WaitingClaim, decoded};
use crate::{EventDescription, check_bounds, encode_value};

pub use crate::wait_queue::MAX_WAITERS;
pub use operation::{
    Campaign, Candidacy, CandidacyState, CandidatePosition, CandidateRef, Leader, Operation, Outcome,
    Rejection,
};

/// The result of reading an election: the leader, and the candidates in order of succession.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ElectionDetails {
    pub leader: Option<Leader>,
    pub candidates: Vec<CandidatePosition>,
    /// The total number of candidates. `candidates` may be truncated at the caller's limit.
    pub waiting: usize,
}

/// The name of the resource type in API paths.
pub const NAME: &str = "elections";
/// The first byte of every election key.
pub const RESOURCE_TYPE: ResourceType = ResourceType(b'e');
/// Maximum size of a leader's value, in bytes. Larger data belongs in a separate key.
pub const MAX_VALUE_BYTES: usize = 64 * 1024;

const LEADER: u8 = b'l';

impl ClaimTerms for Candidacy {
    const RESOURCE_TYPE: ResourceType = RESOURCE_TYPE;
}

type Election = WaitQueue<Candidacy>;
type Hold = wait_queue::Hold<Candidacy>;

/// Returns the state of a session's claim. For a candidate, the cost is the distance to the nearer end of the queue.
#[must_use]
pub fn poll(view: View<'_>, election: &str, session: SessionId) -> CandidacyState {
    let election = Election::new(election);
    match election.claim(view, session) {
        None => CandidacyState::Gone,
        Some(SessionClaim::Hold(hold)) => CandidacyState::Granted(leader_from_hold(hold)),
        Some(SessionClaim::Wait(key, waiter)) => {
            CandidacyState::Waiting(election.position(view, &key, waiter))
        }
    }
}

/// Returns the prefix of all of an election's keys, including the resource type byte.
#[must_use]
pub fn prefix(election: &str) -> Vec<u8> {
    Election::new(election).prefix().to_vec()
}

/// Returns the current leader.
#[must_use]
pub fn leader(view: View<'_>, election: &str) -> Option<Leader> {
    view.get(&leader_key(&Election::new(election))).map(|record| decoded(&record.value))
}

/// Returns the leader's value and the revision at which it was last published.
#[must_use]
pub fn leader_value(view: View<'_>, election: &str) -> Option<(Candidacy, Revision)> {
    let record = view.get(&leader_key(&Election::new(election)))?;
    Some((decoded::<Leader>(&record.value).candidacy, record.mod_revision))
}

/// Reads an election with its first `limit` candidates, without their blockers. An unknown election is vacant.
#[must_use]
pub fn read(view: View<'_>, name: &str, limit: usize) -> ElectionDetails {
    let election = Election::new(name);
    let places = (1..).zip(election.waiters(view).take(limit));
    ElectionDetails {
        leader: leader(view, name),
        candidates: places
            .map(|(position, (_, waiter))| waiter.into_position(position, Vec::new()))
            .collect(),
        waiting: usize::try_from(election.counts(view).waiting).unwrap_or(usize::MAX),
    }
}

/// Lists up to `limit` names of elections that have a leader, start with `prefix` and sort after `after`.
#[must_use]
pub fn names(view: View<'_>, prefix: &str, after: Option<&str>, limit: usize) -> Vec<String> {
    names::list(view, RESOURCE_TYPE, prefix, after, limit)
}

/// Returns the leader after an event: `Some(None)` for a vacancy, and `None` if the event is not on the leader key.
#[must_use]
pub fn leader_after(event: &Event) -> Option<Option<Leader>> {
    let (_, _, part) = Election::parse_key(&event.key)?;
    (part == ClaimKeyKind::Other(LEADER)).then(|| event.record.as_ref().map(|record| decoded(&record.value)))
}

/// Identifies a session's hold or wait queue position in an election.
#[must_use]
pub fn claimed_resource(name: &str, session: SessionId) -> ClaimedResource {
    ClaimedResource::prefix(session, names::object_prefix(RESOURCE_TYPE, name))
}

pub(crate) fn apply(
    txn: &mut Txn<'_>,
    _: &Principal,
    operation: Operation,
) -> Result<Outcome, StoreRejection> {
    match operation {
        Operation::Campaign(campaign) => run_campaign(txn, campaign),
        Operation::Proclaim { claim, value, content_type } => proclaim(txn, &claim, value, content_type),
        Operation::Resign { candidate: claim, campaigns_again } => resign(txn, &claim, campaigns_again),
        Operation::Withdraw(claim) => Ok(withdraw(txn, &claim)),
        Operation::Transfer(claim, to) => transfer(txn, &claim, to),
    }
}

/// Checks that the fencing token belongs to the current term.
pub(crate) fn check(view: View<'_>, name: &str, token: Revision) -> Result<(), StoreRejection> {
    match leader(view, name).map(|leader| leader.token) {
        Some(current) if current == token => Ok(()),
        current => Err(Rejection::FenceStale(current).into()),
    }
}

pub(crate) fn on_sessions_ended(txn: &mut Txn<'_>, gone: &[&(Key, Arc<Record>)], _: Cause) {
    let mut elections: BTreeMap<String, (Election, u64)> = BTreeMap::new();
    for (election, name, part) in gone.iter().filter_map(|(key, _)| Election::parse_key(key)) {
        let (_, candidates) = elections.entry(name).or_insert((election, 0));
        *candidates += u64::from(part == ClaimKeyKind::Wait);
    }
    for (election, candidates) in elections.into_values() {
        election.subtract_from_counts(txn, candidates, 0);
        elect_next(txn, &election);
    }
}

pub(crate) fn on_timer(_: &mut Txn<'_>, _: &[u8]) {}

/// All operations except campaigning and proclaiming only shorten the queue or move the leadership.
pub(crate) fn drains(operation: &Operation) -> bool {
    !matches!(operation, Operation::Campaign(_) | Operation::Proclaim { .. })
}

/// Describes an event as `elected`, `proclaimed` or `vacant` for the election; `leading`, `resigned` or `expired` for a
/// hold; and `waiting`, `left` or `expired` for a candidate.
pub(crate) fn describe(event: &Event) -> Option<EventDescription> {
    let (_, name, part) = Election::parse_key(&event.key)?;
    let claim = |op, token| {
        let session = event.record.as_ref().or(event.previous.as_ref())?.session();
        Some(EventDescription { family: NAME, op, name: name.clone(), item: None, session, token })
    };

    match (part, &event.record, event.cause) {
        (ClaimKeyKind::Hold(_), Some(_), _) if event.previous.is_some() => None,
        (ClaimKeyKind::Hold(token), Some(_), _) => claim("leading", Some(token)),
        (ClaimKeyKind::Hold(token), None, Cause::SessionExpired) => claim("expired", Some(token)),
        (ClaimKeyKind::Hold(token), None, _) => claim("resigned", Some(token)),
        (ClaimKeyKind::Wait, Some(_), _) => claim("waiting", None),
        (ClaimKeyKind::Wait, None, Cause::SessionExpired) => claim("expired", None),
        (ClaimKeyKind::Wait, None, _) => claim("left", None),
        (ClaimKeyKind::Other(LEADER), record, _) => {
            let was = event.previous.as_ref().map(|record| decoded::<Leader>(&record.value));
            let is = record.as_ref().map(|record| decoded::<Leader>(&record.value));
            let op = match (&was, &is) {
                (Some(was), Some(is)) if was.token == is.token => "proclaimed",
                (_, Some(_)) => "elected",
                (_, None) => "vacant",
            };
            let session = is.as_ref().map(|is| is.session);
            let token = is.as_ref().map(|is| is.token);
            Some(EventDescription { family: NAME, op, name: name.clone(), item: None, session, token })
        }
        (ClaimKeyKind::Other(_), ..) => None,
    }
}

pub(crate) fn selection(name: &str) -> Selection {
    Selection::Prefix(prefix(name))
}

fn leader_key(election: &Election) -> Key {
    election.part(LEADER)
}

/// Higher priority sorts first.
fn rank(candidacy: &Candidacy) -> u8 {
    u8::MAX - candidacy.priority
}

fn leader_from_hold(hold: Hold) -> Leader {
    let Hold { session, owner, terms, token, since, ordinal, .. } = hold;
    Leader { session, owner, token, since, candidacy: terms, ordinal }
}

fn run_campaign(txn: &mut Txn<'_>, campaign: Campaign) -> Result<Outcome, StoreRejection> {
    let Campaign { election: name, candidacy, attach, owner, wait } = campaign;
    check_bounds("election", name.len(), 1, NAME_BYTES)?;
    check_bounds("owner", owner.len(), 0, NAME_BYTES)?;
    check_bounds("value", candidacy.value.len(), 0, MAX_VALUE_BYTES)?;
    let session = wait_queue::claiming_session(&attach)?;

    let election = Election::new(&name);
    let view = txn.view();
    if let Some(claimed) = election.claim(view, session) {
        return repeat_campaign(&election, view, claimed, &candidacy);
    }

    wait_queue::check_session_alive(view, &attach, session)?;
    let mut counts = election.counts(view);
    let leader = leader(view, &name);
    if let Some(leader) = leader.as_ref().filter(|_| !wait) {
        return Err(Rejection::NotElected(leader_without_value(leader.clone()), counts.waiting).into());
    }
    if leader.is_some() && counts.waiting >= MAX_WAITERS {
        return Err(Rejection::TooManyWaiters(MAX_WAITERS).into());
    }

    txn.attach(&attach, None)?;
    let size = KEY_OVERHEAD + 64 + name.len() + owner.len() + candidacy.value.len();
    // Reserve space for the claim, and for either the leader key or the counts.
    txn.check_quota(Purpose::Claim, 2 * size)?;

    let rank = rank(&candidacy);
    let since = txn.now();
    let meta = "".into();
    let waiter =
        WaitingClaim { session, owner, terms: candidacy, since, meta, together: Vec::new(), within: None };
    if leader.is_none() {
        return Ok(Outcome::Elected(elect(txn, &election, waiter)));
    }

    election.enqueue(txn, &mut counts, &waiter, rank);
    election.set_counts(txn, counts);

    let view = txn.view();
    let (key, waiter) = election.waiter(view, session).ok_or(StoreRejection::Malformed)?;
    Ok(Outcome::Waiting(position_without_values(election.position(view, &key, waiter))))
}

/// A repeated campaign refers to the same claim. A leader changes its value by proclaiming instead.
fn repeat_campaign(
    election: &Election,
    view: View<'_>,
    claimed: SessionClaim<Candidacy>,
    candidacy: &Candidacy,
) -> Result<Outcome, StoreRejection> {
    match claimed {
        claimed if claimed.terms().priority != candidacy.priority => {
            Err(Rejection::OtherClaim(claimed.terms().priority).into())
        }
        SessionClaim::Hold(hold) => Ok(Outcome::Elected(leader_from_hold(hold))),
        SessionClaim::Wait(key, waiter) => {
            Ok(Outcome::Waiting(position_without_values(election.position(view, &key, waiter))))
        }
    }
}

/// Strips the candidates' values from a position, because replies do not include them.
fn position_without_values(mut position: CandidatePosition) -> CandidatePosition {
    position.terms.value = Value::from(&[][..]);
    position.blockers.iter_mut().for_each(|hold| hold.terms.value = Value::from(&[][..]));
    position
}

fn leader_without_value(mut leader: Leader) -> Leader {
    leader.candidacy.value = Value::from(&[][..]);
    leader
}

/// Makes `waiter` the leader and writes the leader key.
fn elect(txn: &mut Txn<'_>, election: &Election, waiter: WaitingClaim<Candidacy>) -> Leader {
    let mut counts = election.counts(txn.view());
    let leader = leader_from_hold(election.grant(txn, &mut counts, waiter));
    election.set_counts(txn, counts);
    txn.put(leader_key(election), encode_value(&leader), ContentType::Binary, None);
    leader
}

/// If there is no leader, elects the first candidate or records the vacancy. Returns the leader.
fn elect_next(txn: &mut Txn<'_>, election: &Election) -> Option<Leader> {
    if let Some((_, hold)) = election.holds(txn.view()).next() {
        return Some(leader_from_hold(hold));
    }
    let head = election.waiters(txn.view()).next().map(|(key, waiter)| (key.clone(), waiter));
    let Some((key, waiter)) = head else {
        txn.delete(&leader_key(election), Cause::Command);
        election.delete_counts_if_idle(txn);
        return None;
    };
    dequeue(txn, election, &key);
    Some(elect(txn, election, waiter))
}

fn dequeue(txn: &mut Txn<'_>, election: &Election, key: &Key) {
    let mut counts = election.counts(txn.view());
    election.dequeue(txn, &mut counts, key);
    election.set_counts(txn, counts);
}

/// Returns the hold of the claim's session, or rejects the operation if that session does not lead.
fn current_term(view: View<'_>, election: &Election, claim: &CandidateRef) -> Result<Hold, StoreRejection> {
    match election.claim(view, claim.session) {
        Some(SessionClaim::Hold(hold)) if claim.token.is_none_or(|token| token == hold.token) => Ok(hold),
        _ => Err(Rejection::NotLeader.into()),
    }
}

fn end_term(txn: &mut Txn<'_>, election: &Election, hold: &Hold) -> Result<(), StoreRejection> {
    let mut counts = election.counts(txn.view());
    election.end_hold(txn, &mut counts, hold, Cause::Command)?;
    election.set_counts(txn, counts);
    Ok(())
}

fn proclaim(
    txn: &mut Txn<'_>,
    claim: &CandidateRef,
    value: Value,
    content_type: ContentType,
) -> Result<Outcome, StoreRejection> {
    check_bounds("value", value.len(), 0, MAX_VALUE_BYTES)?;
    let election = Election::new(&claim.election);
    let mut hold = current_term(txn.view(), &election, claim)?;
    txn.check_quota(Purpose::Claim, 2 * value.len().saturating_sub(hold.terms.value.len()))?;
    hold.terms.value = value;
    hold.terms.content_type = content_type;
    election.set_hold(txn, &hold);
    let leader = leader_from_hold(hold);
    txn.put(leader_key(&election), encode_value(&leader), ContentType::Binary, None);
    Ok(Outcome::Elected(leader_without_value(leader)))
}

fn resign(txn: &mut Txn<'_>, claim: &CandidateRef, again: bool) -> Result<Outcome, StoreRejection> {
    let election = Election::new(&claim.election);
    if let Some(SessionClaim::Wait(..)) = election.claim(txn.view(), claim.session)
        && claim.token.is_none()
    {
        if again && txn.level().idempotent_resign() {
            // The session has already resigned and is a candidate again.
            return Ok(Outcome::Resigned(leader(txn.view(), &claim.election).map(leader_without_value)));
        }
        return Ok(withdraw(txn, claim));
    }

    let hold = current_term(txn.view(), &election, claim)?;
    end_term(txn, &election, &hold)?;

    let Hold { session, owner, terms, meta, .. } = hold;
    let waiter =
        WaitingClaim { session, owner, terms, since: txn.now(), meta, together: Vec::new(), within: None };
    // Elect a successor first, and only then put this session at the tail of the queue.
    let others = election.waiters(txn.view()).next().is_some();
    let successor = match (others, again) {
        (false, true) => Some(elect(txn, &election, waiter)),
        (_, false) => elect_next(txn, &election),
        (true, true) => {
            let successor = elect_next(txn, &election);
            let mut counts = election.counts(txn.view());
            let rank = rank(&waiter.terms);
            election.enqueue(txn, &mut counts, &waiter, rank);
            election.set_counts(txn, counts);
            successor
        }
    };

    Ok(Outcome::Resigned(successor.map(leader_without_value)))
}

fn withdraw(txn: &mut Txn<'_>, claim: &CandidateRef) -> Outcome {
    let election = Election::new(&claim.election);
    if let Some((key, _)) = election.waiter(txn.view(), claim.session) {
        dequeue(txn, &election, &key);
    }
    Outcome::Resigned(leader(txn.view(), &claim.election).map(leader_without_value))
}

/// A candidate keeps its own value. Any other session inherits the leader's value, with its session name as the owner.
fn transfer(txn: &mut Txn<'_>, claim: &CandidateRef, to: SessionId) -> Result<Outcome, StoreRejection> {
    let election = Election::new(&claim.election);
    let view = txn.view();
    let hold = current_term(view, &election, claim)?;
    let owner = view.session(to).ok_or(StoreRejection::SessionExpired(to))?.name.clone();

    let terms = hold.terms.clone();
    let meta = hold.meta.clone();
    let since = txn.now();
    let waiter = match election.claim(view, to) {
        None => WaitingClaim { session: to, owner, terms, since, meta, together: Vec::new(), within: None },
        Some(SessionClaim::Hold(own)) => {
            return Ok(Outcome::Elected(leader_without_value(leader_from_hold(own))));
        }
        Some(SessionClaim::Wait(key, waiter)) => {
            dequeue(txn, &election, &key);
            waiter
        }
    };

    txn.attach(&Attach::Session(to), None)?;
    end_term(txn, &election, &hold)?;
    Ok(Outcome::Elected(leader_without_value(elect(txn, &election, waiter))))
}
