//! The wait queue shared by locks, semaphores and elections: it records who holds an object and who waits, in order.
//!
//! Each claim is one key. It is attached to its session, so it is deleted when the session ends. After the object's
//! name, the keys are:
//!
//! | Key | Value | Notes |
//! |---|---|---|
//! | `h` token, ordinal | [`Hold`] | A granted claim. Sorted in grant order |
//! | `h` | the last broken token | Only while a bulk break is being cleaned up ([`bulk_break`]) |
//! | `w` rank, arrival revision, number in that entry | [`WaitingClaim`] | Sorted in the order of future grants |
//! | `c` | [`ClaimCounts`] | Only while there is more to count than a single grant |
//! | `b` token, ordinal | the reason for a break | Short-lived. Puts the reason into history with the end of the hold |
//!
//! The recipe decides which waiter is granted. A grant touches only the head of the queue.

pub(crate) mod break_reason;
mod bulk_break;
mod claims;

use std::marker::PhantomData;

use coracle_store::command::Attach;
use coracle_store::{
    Cause, ContentType, Key, Record, Rejection as StoreRejection, ResourceType, Revision, SessionId, Txn,
    View,
};
use minicbor::{Decode, Encode};

use crate::encode_value;
use crate::shared::names;

pub use break_reason::break_reason;
pub(crate) use break_reason::delete_break_reason;
pub(crate) use claims::{ClaimCounts, WaitingClaim};
pub use claims::{Hold, WaitQueuePosition};

/// Maximum number of blockers listed in a response.
pub(crate) const MAX_BLOCKERS: usize = 16;
/// Maximum number of waiters in one wait queue.
pub const MAX_WAITERS: u64 = 10_000;
/// Maximum number of holders listed when an object is read.
pub const MAX_LISTED_HOLDERS: usize = 1_000;

/// The tag of hold keys, and of the timer that deletes broken holds.
pub(crate) const HOLD: u8 = b'h';
/// The tag of waiter keys, and of the timer that continues granting.
pub(crate) const WAIT: u8 = b'w';
/// The tag of the key that holds the [`ClaimCounts`].
pub(crate) const COUNT: u8 = b'c';
/// The tag of a break reason's key, and of the timer that deletes it.
pub(crate) const BROKEN: u8 = b'b';

/// The recipe-specific part of a claim, such as a lock mode or a number of permits.
pub trait ClaimTerms: Clone + Encode<()> + for<'b> Decode<'b, ()> {
    const RESOURCE_TYPE: ResourceType;

    /// Returns how many units of the object's capacity the claim uses.
    fn units(&self) -> u64 {
        0
    }

    /// Returns whether both claims may hold at the same time, so that neither blocks the other.
    fn is_compatible_with(&self, _: &Self) -> bool {
        false
    }

    /// Called with the key and record of a waiter that was granted or has left the queue.
    fn on_waiter_deleted(_: &mut Txn<'_>, _: &Key, _: &Record) {}
}

/// Returns the session that makes a claim. A claim must have one.
pub(crate) fn claiming_session(attach: &Attach) -> Result<SessionId, StoreRejection> {
    match attach {
        Attach::Session(id) => Ok(*id),
        Attach::Private(open) => Ok(open.id),
        Attach::None | Attach::Keep => Err(StoreRejection::Malformed),
    }
}

/// Rejects a claim of an existing session that has ended. A private session is opened later, with the claim.
pub(crate) fn check_session_alive(
    view: View<'_>,
    attach: &Attach,
    session: SessionId,
) -> Result<(), StoreRejection> {
    if matches!(attach, Attach::Session(_)) && view.session(session).is_none() {
        return Err(StoreRejection::SessionExpired(session));
    }
    Ok(())
}

/// A session's claim on an object. A waiting claim includes its key.
pub(crate) enum SessionClaim<T> {
    Hold(Hold<T>),
    Wait(Key, WaitingClaim<T>),
}

/// The kind of a wait queue key, decoded from the bytes after the name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClaimKeyKind {
    Hold(Revision),
    Wait,
    /// Any other tag: counts, break reasons and recipe-specific keys.
    Other(u8),
}

/// A handle to one object's wait queue, identified by its key prefix (resource type byte and name).
pub(crate) struct WaitQueue<T> {
    prefix: Key,
    terms: PhantomData<T>,
}

impl<T: ClaimTerms> WaitQueue<T> {
    pub fn new(name: &str) -> Self {
        Self { prefix: names::object_prefix(T::RESOURCE_TYPE, name), terms: PhantomData }
    }

    /// Parses a key into its wait queue, the object's name and the kind of key.
    pub fn parse_key(key: &Key) -> Option<(Self, String, ClaimKeyKind)> {
        let (name, rest) = names::split(key.name())?;
        let part = match rest.split_first()? {
            (&HOLD, numbers) => ClaimKeyKind::Hold(Revision(u64::from_be_bytes(*numbers.first_chunk()?))),
            (&WAIT, _) => ClaimKeyKind::Wait,
            (&other, _) => ClaimKeyKind::Other(other),
        };
        let prefix = Key::from_bytes(&key.as_bytes()[..key.as_bytes().len() - rest.len()])?;
        Some((Self { prefix, terms: PhantomData }, name, part))
    }

    /// If `key` is a position in a wait queue, returns the names of the objects that it waits for.
    pub fn awaited_names(view: View<'_>, key: &Key) -> Option<Vec<Box<str>>> {
        let (_, name, ClaimKeyKind::Wait) = Self::parse_key(key)? else { return None };
        let WaitingClaim::<T> { together, .. } = decoded(&view.get(key)?.value);
        Some(if together.is_empty() { vec![name.into()] } else { together })
    }

    /// Returns the prefix of all of the object's keys, including the resource type byte.
    pub fn prefix(&self) -> &[u8] {
        self.prefix.as_bytes()
    }

    /// Builds a timer payload from the object's name and `what`.
    pub fn timer_payload(&self, what: &[u8]) -> Vec<u8> {
        [self.prefix.name(), what].concat()
    }

    /// Returns the holds in grant order.
    pub fn holds<'a>(
        &self,
        view: View<'a>,
    ) -> impl DoubleEndedIterator<Item = (&'a Key, Hold<T>)> + use<'a, T> {
        let first = self
            .break_marker(view)
            .map_or_else(|| self.part(HOLD), |broken| self.key_after_token(broken.upto));
        let end = Key::after_prefix(self.part(HOLD).as_bytes());
        view.span(&first, end.as_ref()).map(|(key, record)| (key, decoded(&record.value)))
    }

    /// Returns up to [`MAX_LISTED_HOLDERS`] holds, and whether there are more.
    pub fn first_holds(&self, view: View<'_>) -> (Vec<Hold<T>>, bool) {
        let mut holds = self.holds(view).map(|(_, hold)| hold);
        (holds.by_ref().take(MAX_LISTED_HOLDERS).collect(), holds.next().is_some())
    }

    /// Returns the oldest hold. This is cheaper than `holds().next()`.
    pub fn first_hold(&self, view: View<'_>) -> Option<Hold<T>> {
        let (key, record) = view.forward_from_prefix(self.part(HOLD)).next()?;
        if key.as_bytes().len() == self.prefix().len() + 1 {
            return self.holds(view).next().map(|(_, hold)| hold);
        }
        Some(decoded(&record.value))
    }

    /// Returns the hold with this fencing token.
    pub fn hold_by_token(&self, view: View<'_>, token: Revision) -> Option<Hold<T>> {
        let own = self.key(HOLD, &token.0.to_be_bytes());
        let (_, record) = view.forward_from_prefix(own).next().filter(|_| self.is_hold_valid(view, token))?;
        Some(decoded(&record.value))
    }

    /// Returns up to [`MAX_BLOCKERS`] claims that block a claim with `terms`. These are the incompatible holders or, if
    /// there are none, the waiters ahead of `key` (all waiters if `key` is `None`).
    pub fn blockers(&self, view: View<'_>, terms: &T, key: Option<&Key>) -> Vec<Hold<T>> {
        let holders = self.holds(view).map(|(_, hold)| hold).take(MAX_BLOCKERS);
        let holders: Vec<_> = holders.filter(|hold| !hold.terms.is_compatible_with(terms)).collect();
        if !holders.is_empty() {
            return holders;
        }
        let ahead = self.waiters(view).take_while(|(other, _)| key.is_none_or(|key| *other < key));
        ahead.take(MAX_BLOCKERS).map(|(_, waiter)| waiter.into_blocker()).collect()
    }

    /// Returns the waiters in the order in which they will be granted.
    pub fn waiters<'a>(
        &self,
        view: View<'a>,
    ) -> impl DoubleEndedIterator<Item = (&'a Key, WaitingClaim<T>)> + use<'a, T> {
        view.with_prefix(self.part(WAIT)).map(|(key, record)| (key, decoded(&record.value)))
    }

    /// Returns the waiter that is granted next. This is cheaper than `waiters().next()`.
    pub fn first_waiter(&self, view: View<'_>) -> Option<(Key, WaitingClaim<T>)> {
        let (key, record) = view.forward_from_prefix(self.part(WAIT)).next()?;
        Some((key.clone(), decoded(&record.value)))
    }

    /// Returns the waiters from `start` up to, but excluding, `end`. Without `end`, continues to the end of the queue.
    pub fn waiters_between<'a>(
        &self,
        view: View<'a>,
        start: &Key,
        end: Option<&Key>,
    ) -> impl DoubleEndedIterator<Item = (&'a Key, WaitingClaim<T>)> + use<'a, T> {
        let end = end.cloned().or_else(|| Key::after_prefix(self.part(WAIT).as_bytes()));
        let span = view.span(start, end.as_ref());
        span.map(|(key, record)| (key, decoded(&record.value)))
    }

    /// Returns a key that sorts before the first waiter.
    pub fn start_key(&self) -> Key {
        self.part(WAIT)
    }

    /// Extracts a waiter's rank from its key.
    pub fn rank(&self, key: &Key) -> u8 {
        key.as_bytes()[self.prefix().len() + 1]
    }

    pub fn counts(&self, view: View<'_>) -> ClaimCounts {
        match view.get(&self.part(COUNT)) {
            Some(record) => decoded(&record.value),
            None => self.implied_counts(view),
        }
    }

    /// Returns the counts that a missing counts key implies: no waiters, and a holder, if any, was the first grant.
    fn implied_counts(&self, view: View<'_>) -> ClaimCounts {
        ClaimCounts { granted: u64::from(self.first_hold(view).is_some()), ..ClaimCounts::default() }
    }

    /// Writes the counts, or deletes their key if they equal the implied counts. Call this after writing the hold.
    pub fn set_counts(&self, txn: &mut Txn<'_>, counts: ClaimCounts) {
        let key = self.part(COUNT);
        if counts == self.implied_counts(txn.view()) {
            txn.delete(&key, Cause::Command);
        } else {
            txn.put(key, encode_value(&counts), ContentType::Binary, None);
        }
    }

    /// Like [`Self::set_counts`], for a release without an immediate successor: an idle object's counts are not
    /// written.
    pub fn set_counts_unless_idle(&self, txn: &mut Txn<'_>, counts: ClaimCounts) {
        if counts.waiting == 0 && self.first_hold(txn.view()).is_none() {
            txn.delete(&self.part(COUNT), Cause::Command);
        } else {
            self.set_counts(txn, counts);
        }
    }

    /// Returns whether the object has at most `keys` keys of any kind. With 0, this tests that nothing at all is
    /// stored.
    pub fn has_at_most_keys(&self, view: View<'_>, keys: usize) -> bool {
        view.forward_from_prefix(self.prefix.clone()).nth(keys).is_none()
    }

    /// Returns whether there are neither holders nor waiters.
    pub fn is_idle(&self, view: View<'_>) -> bool {
        self.first_hold(view).is_none() && self.first_waiter(view).is_none()
    }

    /// Deletes the counts if there are neither holders nor waiters.
    pub fn delete_counts_if_idle(&self, txn: &mut Txn<'_>) {
        if self.is_idle(txn.view()) {
            txn.delete(&self.part(COUNT), Cause::Command);
        }
    }

    /// Returns a session's claim. If the session both holds and waits, returns the hold.
    pub fn claim(&self, view: View<'_>, session: SessionId) -> Option<SessionClaim<T>> {
        let part = self.prefix().len();
        let mut own = view.attached_under(session, self.prefix());
        let key = own.find(|key| match (key.as_bytes()[part], key.as_bytes()[part + 1..].first_chunk()) {
            (HOLD, Some(token)) => self.is_hold_valid(view, Revision(u64::from_be_bytes(*token))),
            (part, _) => part == WAIT,
        })?;
        let value = &view.get(key)?.value;
        Some(match key.as_bytes()[part] {
            HOLD => SessionClaim::Hold(decoded(value)),
            _ => SessionClaim::Wait(key.clone(), decoded(value)),
        })
    }

    /// Returns a session's waiting claim, even if the session also holds.
    pub fn waiter(&self, view: View<'_>, session: SessionId) -> Option<(Key, WaitingClaim<T>)> {
        let key = view.attached_under(session, self.part(WAIT).as_bytes()).next()?;
        Some((key.clone(), decoded(&view.get(key)?.value)))
    }

    /// Returns the number of waiters ahead of `key`. The cost is the distance to the nearer end of the queue.
    pub fn count_ahead(&self, view: View<'_>, key: &Key) -> u64 {
        let line = view.with_prefix(self.part(WAIT));
        count_ahead(line.map(|(key, _)| key), key, || self.counts(view).waiting)
    }

    /// Returns a waiter's position and blockers. The cost is the distance to the nearer end of the queue.
    pub fn position(&self, view: View<'_>, key: &Key, waiter: WaitingClaim<T>) -> WaitQueuePosition<T> {
        let blockers = self.blockers(view, &waiter.terms, Some(key));
        waiter.into_position(self.count_ahead(view, key) + 1, blockers)
    }

    /// Grants a claim with a new fencing token. The caller must write `counts`.
    pub fn grant(&self, txn: &mut Txn<'_>, counts: &mut ClaimCounts, waiter: WaitingClaim<T>) -> Hold<T> {
        let token = txn.next_token();
        self.grant_with_token(txn, counts, waiter, token)
    }

    /// Like [`Self::grant`], with a token that the caller allocated and may use for several objects.
    pub fn grant_with_token(
        &self,
        txn: &mut Txn<'_>,
        counts: &mut ClaimCounts,
        waiter: WaitingClaim<T>,
        token: Revision,
    ) -> Hold<T> {
        let since = txn.now();
        let ordinal = counts.granted;
        let count = 1;
        let lock_delay = txn.view().session(waiter.session).and_then(|session| session.lock_delay);
        let hold = Hold { token, since, ordinal, count, lock_delay, ..waiter.into_blocker() };
        counts.granted += 1;
        counts.used += hold.terms.units();
        self.set_hold(txn, &hold);
        hold
    }

    /// Removes the waiter at `key` from the queue and grants its claim.
    pub fn grant_waiter(
        &self,
        txn: &mut Txn<'_>,
        counts: &mut ClaimCounts,
        key: &Key,
        waiter: WaitingClaim<T>,
    ) -> Hold<T> {
        self.dequeue(txn, counts, key);
        self.grant(txn, counts, waiter)
    }

    /// Writes a new or changed hold.
    pub fn set_hold(&self, txn: &mut Txn<'_>, hold: &Hold<T>) {
        txn.put(self.hold_key(hold), encode_value(hold), ContentType::Binary, Some(hold.session));
    }

    pub fn hold_key(&self, hold: &Hold<T>) -> Key {
        self.key(HOLD, &hold.key_suffix())
    }

    /// Ends a hold. The caller must write `counts`.
    ///
    /// # Errors
    /// Returns [`StoreRejection::DuplicateKey`] if this same entry granted the hold, because no client would ever see it.
    pub fn end_hold(
        &self,
        txn: &mut Txn<'_>,
        counts: &mut ClaimCounts,
        hold: &Hold<T>,
        cause: Cause,
    ) -> Result<(), StoreRejection> {
        let key = self.hold_key(hold);
        if txn.is_new_token(hold.token) {
            return Err(StoreRejection::DuplicateKey(key));
        }
        txn.delete(&key, cause);
        counts.used = counts.used.saturating_sub(hold.terms.units());
        Ok(())
    }

    /// Adds a waiter after all waiters of the same rank, and before those of a greater rank.
    pub fn enqueue(&self, txn: &mut Txn<'_>, counts: &mut ClaimCounts, waiter: &WaitingClaim<T>, rank: u8) {
        counts.waiting += 1;
        // Arrivals in the same entry share a revision, so a number distinguishes them.
        let arrival = txn.revision().0.to_be_bytes();
        let number = u64::from(txn.next_sequence()).to_be_bytes();
        let key = self.part(WAIT).extended(&[&[rank], &arrival, &number]);
        txn.put(key.clone(), encode_value(waiter), ContentType::Binary, Some(waiter.session));
        txn.record_waiter(&key);
    }

    /// Removes a waiter from the queue.
    #[allow(clippy::unused_self, reason = "consistent with the other wait queue methods")]
    pub fn dequeue(&self, txn: &mut Txn<'_>, counts: &mut ClaimCounts, key: &Key) {
        if let Some(record) = txn.take(key, Cause::Command) {
            T::on_waiter_deleted(txn, key, &record);
        }
        counts.waiting = counts.waiting.saturating_sub(1);
    }

    /// Removes a waiter whose claim can never be granted.
    #[allow(clippy::unused_self, reason = "consistent with the other wait queue methods")]
    pub fn evict(&self, txn: &mut Txn<'_>, counts: &mut ClaimCounts, key: &Key) {
        txn.delete(key, Cause::Broken);
        counts.waiting = counts.waiting.saturating_sub(1);
    }

    /// Corrects the counts after the store has deleted the keys of ended sessions.
    pub fn subtract_from_counts(&self, txn: &mut Txn<'_>, waiters: u64, units: u64) {
        if waiters > 0 || units > 0 {
            let mut counts = self.counts(txn.view());
            counts.waiting = counts.waiting.saturating_sub(waiters);
            counts.used = counts.used.saturating_sub(units);
            self.set_counts(txn, counts);
        }
    }

    pub fn key(&self, part: u8, rest: &[u8]) -> Key {
        self.prefix.extended(&[&[part], rest])
    }

    /// Returns the key that consists of only the tag `part`. It is also the prefix of all keys with that tag.
    pub fn part(&self, part: u8) -> Key {
        self.prefix.extended(&[&[part]])
    }
}

impl<T: ClaimTerms> SessionClaim<T> {
    pub fn terms(&self) -> &T {
        match self {
            Self::Hold(hold) => &hold.terms,
            Self::Wait(_, waiter) => &waiter.terms,
        }
    }
}

/// Counts the keys ahead of `one`, scanning from both ends at once. `in_all` returns the length of the queue.
pub(crate) fn count_ahead<'a>(
    mut line: impl DoubleEndedIterator<Item = &'a Key>,
    one: &Key,
    in_all: impl FnOnce() -> u64,
) -> u64 {
    let mut passed = 0;
    loop {
        if line.next().is_none_or(|first| first == one) {
            return passed;
        }
        passed += 1;
        if line.next_back().is_none_or(|last| last == one) {
            return in_all().saturating_sub(passed);
        }
    }
}

pub(crate) fn decoded<'b, T: Decode<'b, ()>>(value: &'b [u8]) -> T {
    minicbor::decode(value).expect("a stored wait queue value must decode")
}
