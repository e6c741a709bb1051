//! Extracts claims from the log: when each was requested, granted and ended.

use std::fmt;

use coracle_recipes::{EventDescription, describe};
use coracle_store::{Cause, Revision, SessionId};

use crate::ledger::{Entry, Ledger};
use crate::trace::Time;

/// One session's claim on one resource, from its start to its end.
pub struct LoggedClaim<'a> {
    pub name: String,
    pub id: Option<String>,
    pub session: SessionId,
    pub came: &'a Entry,
    pub granted: Option<&'a Entry>,
    /// The fencing token, or 0 if there is none.
    pub token: Revision,
    pub ended: Option<&'a Entry>,
    /// Whether the claim was broken, or replaced by another session with the same ID.
    pub was_taken: bool,
    /// Whether the claim was received through a transfer instead of being requested.
    pub is_transferred: bool,
}

/// The claims on all resources whose names start with `prefix`, in arrival order.
pub fn logged_claims<'a>(ledger: &'a Ledger, prefix: &str) -> Vec<LoggedClaim<'a>> {
    let mut logged_claims: Vec<LoggedClaim> = Vec::new();
    for (entry, change) in ledger.changes() {
        // Process deletions first: a grant deletes the waiter and writes the holder, and the claim continues.
        let (gone, written): (Vec<_>, Vec<_>) =
            change.events.iter().partition(|event| event.record.is_none());
        for event in gone.into_iter().chain(written) {
            let Some(described) = describe(event).filter(|described| described.name.starts_with(prefix))
            else {
                continue;
            };
            let EventDescription { name, item: id, op, token, .. } = described;

            let find = |logged_claims: &[LoggedClaim], session| {
                let is_open = |logged_claim: &LoggedClaim| {
                    logged_claim.ended.is_none_or(|end| end.revision == entry.revision)
                };
                logged_claims
                    .iter()
                    .rposition(|it| (it.session, &it.name, &it.id) == (session, &name, &id) && is_open(it))
            };

            let [before, after] = [&event.previous, &event.record].map(|record| record.as_ref()?.session());
            if let Some(at) =
                before.filter(|_| before != after).and_then(|session| find(&logged_claims, session))
            {
                logged_claims[at].ended = Some(entry);
                logged_claims[at].was_taken = event.cause == Cause::Broken || after.is_some();
            }

            let Some(session) = after else { continue };
            let at = find(&logged_claims, session).unwrap_or_else(|| {
                logged_claims.push(LoggedClaim::new(name, id, session, entry));
                logged_claims.len() - 1
            });
            logged_claims[at].ended = None;
            if op != "waiting" && logged_claims[at].granted.is_none() {
                logged_claims[at].granted = Some(entry);
                logged_claims[at].token = token.unwrap_or_default();
            }
        }
    }
    logged_claims
}

impl<'a> LoggedClaim<'a> {
    pub fn new(name: String, id: Option<String>, session: SessionId, came: &'a Entry) -> Self {
        let (granted, token, ended, was_taken, is_gift) = Default::default();
        Self { name, id, session, came, granted, token, ended, was_taken, is_transferred: is_gift }
    }

    pub fn end(&self) -> Time {
        self.ended.map_or(Time::MAX, |entry| entry.at)
    }

    /// The revisions at which the claim was requested, granted and ended.
    pub fn turns(&self) -> impl Iterator<Item = Revision> {
        [Some(self.came), self.granted, self.ended].into_iter().flatten().map(|entry| entry.revision)
    }

    pub fn is_there(&self, at: Revision) -> bool {
        self.came.revision <= at && self.ended.is_none_or(|end| at < end.revision)
    }

    pub fn holds(&self, at: Revision) -> bool {
        self.is_there(at) && self.granted.is_some_and(|grant| grant.revision <= at)
    }

    pub fn waits(&self, at: Revision) -> bool {
        self.is_there(at) && !self.holds(at)
    }

    pub fn is_granted_at(&self, at: Revision) -> bool {
        self.granted.is_some_and(|grant| grant.revision == at)
    }
}

impl fmt::Display for LoggedClaim<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the claim of {} on {} (requested {:?}", self.session, self.name, self.came.at)?;
        self.granted
            .map_or(Ok(()), |grant| write!(f, ", granted {:?} with token {}", grant.at, self.token))?;
        self.ended.map_or(Ok(()), |end| write!(f, ", ended {:?}", end.at))?;
        write!(f, ")")
    }
}
