//! Models a wait queue for a fixed number of units. Only the head is granted, as soon as its request fits.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use coracle_recipes::Operation::{Election, Fence, Lock, Semaphore};
use coracle_recipes::lock::Mode;
use coracle_recipes::{Condition, election, fence, lock, semaphore};
use coracle_store::{FeatureLevel, Rejection, Revision, SessionId};

use super::{PERMITS, Terms};
use crate::ledger::Entry;
use crate::load::claims::{ClaimAttempt, ClaimRules, LoggedClaim};
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, Violation, ensure};

/// The units of each resource. A shared holder takes one, and there are always fewer shared holders than units.
const UNITS: u64 = 1000 * PERMITS;

/// A logged claim and its requested terms.
struct Claim<'a> {
    stay: &'a LoggedClaim<'a>,
    terms: Terms,
}

impl Claim<'_> {
    fn units(&self) -> u64 {
        match self.terms {
            Terms::Lock(Mode::Shared) => 1,
            Terms::Permits(permits) => permits * UNITS / PERMITS,
            Terms::Lock(Mode::Exclusive) | Terms::Priority(_) => UNITS,
        }
    }

    /// The sort key. The lowest is the head of the wait queue.
    fn rank(&self) -> (Reverse<u8>, Revision) {
        (
            Reverse(if let Terms::Priority(priority) = self.terms { priority } else { 0 }),
            self.stay.came.revision,
        )
    }
}

pub fn check(
    load_context: &LoadContext,
    rules: &ClaimRules,
    logged_claims: &[LoggedClaim],
    claim_attempts: &[ClaimAttempt<Terms>],
) -> Verdict {
    let ClaimRules { subject, told, .. } = rules;
    let mut claims: Vec<Claim> = Vec::new();
    for stay in logged_claims {
        let given = |by| claims.iter().rfind(|it| it.stay.session == by && it.stay.name == stay.name);
        let terms = asked(stay.came).or_else(|| Some(given(giver(stay.came)?)?.terms));
        let terms =
            terms.ok_or_else(|| Violation::new(told, subject, format!("no client requested {stay}")))?;
        claims.push(Claim { stay, terms });
        load_context.count(match stay.granted {
            None => "wait queues: left without a grant",
            Some(grant) if giver(grant).is_some() => "wait queues: granted by a transfer",
            Some(grant) if grant.revision == stay.came.revision => "wait queues: granted immediately",
            Some(_) => "wait queues: granted after a wait",
        });
    }

    for at in logged_claims.iter().flat_map(LoggedClaim::turns).collect::<BTreeSet<_>>() {
        is_in_order(rules, &claims.iter().filter(|claim| claim.stay.is_there(at)).collect::<Vec<_>>(), at)?;
    }

    for claim_attempt in claim_attempts.iter().filter(|claim_attempt| claim_attempt.has_requesters) {
        let requested = claim_attempt.wish.terms;
        for Claim { stay, terms } in
            claims.iter().filter(|it| it.terms != requested && claim_attempt.means(it.stay))
        {
            let is_traced = claim_attempt
                .requests
                .iter()
                .flat_map(|it| it.heard())
                .any(|it| it.token == Some(stay.token));
            ensure!(
                !is_traced,
                told,
                subject,
                "a request for {requested:?} was granted {stay}, which is {terms:?}"
            );
        }
    }

    tokens_rise(subject, logged_claims)?;
    tokens_fence(load_context, subject, logged_claims)
}

/// Checks the grant order of the claims that exist at a revision.
fn is_in_order(ClaimRules { subject, prompt, .. }: &ClaimRules, claims: &[&Claim], at: Revision) -> Verdict {
    let used = |name: &str| -> u64 {
        claims.iter().filter(|it| it.stay.name == name && it.stay.holds(at)).map(|it| it.units()).sum()
    };
    let is_first = |claim: &Claim| {
        let mut line = claims.iter().filter(|it| it.stay.name == claim.stay.name && it.stay.waits(at));
        line.all(|other| claim.rank() <= other.rank())
    };

    for claim @ Claim { stay, .. } in claims {
        // The claim is on one lock, or on several that are acquired together.
        let mut parts = claims.iter().filter(|part| part.stay.came.revision == stay.came.revision);
        if stay.waits(at) {
            let is_due = parts.all(|part| is_first(part) && used(&part.stay.name) + part.units() <= UNITS);
            ensure!(!is_due, prompt, subject, "at revision {at} {stay} is waiting, but nothing blocks it");
        } else if stay.is_granted_at(at) {
            ensure!(used(&stay.name) <= UNITS, "L2", subject, "granting {stay} exceeded the capacity");
            ensure!(
                parts.all(|it| it.stay.holds(at)),
                "L2",
                subject,
                "{stay} is granted without its other locks"
            );
            let is_transfer = stay.granted.and_then(giver).is_some();
            ensure!(is_first(claim) || is_transfer, "L7", subject, "{stay} was granted out of order");
        }
    }
    Ok(())
}

fn tokens_rise(subject: &str, logged_claims: &[LoggedClaim]) -> Verdict {
    let mut grants: Vec<_> =
        logged_claims.iter().filter_map(|logged_claim| Some((logged_claim.granted?, logged_claim))).collect();
    grants.sort_by_key(|(entry, logged_claim)| (entry.revision, logged_claim.token));
    for ((before, previous_claim), (entry, logged_claim)) in grants.iter().zip(grants.iter().skip(1)) {
        // Locks acquired together share a token. At feature level 1, all grants of an entry do.
        let is_one = previous_claim.came.revision == logged_claim.came.revision
            || (before.revision == entry.revision && entry.level < FeatureLevel::UNIQUE_TOKENS);
        ensure!(
            previous_claim.token < logged_claim.token || is_one,
            "L1",
            subject,
            "{logged_claim} does not have a higher token than {previous_claim}"
        );
    }
    Ok(())
}

/// Checks that an entry with a fencing token succeeds if the token is valid and is rejected otherwise.
fn tokens_fence(load_context: &LoadContext, subject: &str, logged_claims: &[LoggedClaim]) -> Verdict {
    let mut fences = BTreeMap::new();
    for entry in load_context.ledger().entries.iter().filter(|entry| !entry.reply.replayed) {
        let Some((rule, name, session, token)) = shown(entry).filter(|it| it.1.starts_with(subject)) else {
            continue;
        };

        let is_refused = matches!(entry.reply.result, Err(Rejection::Program(_)));
        let (is_good, is_done) = if let Some(Fence(_)) = entry.operation() {
            let greatest: &mut Revision = fences.entry(name.clone()).or_default();
            *greatest = token.max(*greatest);
            (token == *greatest, entry.reply.result.is_ok())
        } else {
            let before = Revision(entry.revision.0 - u64::from(entry.change.is_some()));
            let mut holds =
                logged_claims.iter().filter(|it| it.token == token && *it.name == *name && it.holds(before));
            (holds.any(|hold| session.is_none_or(|session| session == hold.session)), entry.change.is_some())
        };

        let at = entry.at;
        ensure!(
            is_good || !is_done,
            rule,
            subject,
            "at {at:?} the stale token {token} was accepted for {name}"
        );
        ensure!(
            !is_good || !is_refused,
            rule,
            subject,
            "at {at:?} the valid token {token} was rejected for {name}"
        );
        load_context.count(if is_good {
            "wait queues: valid tokens presented"
        } else {
            "wait queues: stale tokens presented"
        });
    }
    Ok(())
}

/// The fencing token in an entry, with the applicable rule, the resource, and the session if one is named.
fn shown(entry: &Entry) -> Option<(&'static str, Box<str>, Option<SessionId>, Revision)> {
    use Condition::{IsLeader, LockHeld, PermitsHeld};
    if let [coracle_store::Condition::Program(guard)] = &entry.command.as_ref()?.guards[..]
        && let Ok(LockHeld(name, token) | PermitsHeld(name, token) | IsLeader(name, token)) =
            Condition::decode(guard)
    {
        return Some(("L5", name, None, token));
    }
    match entry.operation()? {
        Fence(fence::Operation::Check(name, token)) => Some(("L5", name, None, token)),
        Lock(lock::Operation::Release(it)) => Some(("L6", it.lock, Some(it.session), it.token?)),
        Semaphore(semaphore::Operation::Release(it)) => {
            Some(("L6", it.semaphore, Some(it.session), it.token?))
        }
        Election(
            election::Operation::Resign { candidate: it, .. }
            | election::Operation::Proclaim { claim: it, .. },
        ) => Some(("E3", it.election, Some(it.session), it.token?)),
        _ => None,
    }
}

fn asked(entry: &Entry) -> Option<Terms> {
    match entry.operation()? {
        Lock(lock::Operation::Acquire(it)) => Some(Terms::Lock(it.mode)),
        Lock(lock::Operation::AcquireMany(it)) => Some(Terms::Lock(it.locks[0].1)),
        Semaphore(semaphore::Operation::Acquire(it)) => Some(Terms::Permits(it.permits)),
        Election(election::Operation::Campaign(it)) => Some(Terms::Priority(it.candidacy.priority)),
        _ => None,
    }
}

/// The session that gives up its claim, if the entry is a transfer.
pub fn giver(entry: &Entry) -> Option<SessionId> {
    match entry.operation()? {
        Lock(lock::Operation::Transfer(it, _)) => Some(it.session),
        Semaphore(semaphore::Operation::Transfer(it, _)) => Some(it.session),
        Election(election::Operation::Transfer(it, _)) => Some(it.session),
        _ => None,
    }
}
