//! Applies the steps of a claim, and ends claims when their resource no longer exists.

#![allow(clippy::similar_names, reason = "the similar names are distinct glossary terms")]

use std::sync::Arc;

use super::{Asker, ClaimId, Claiming, Stake, Step};
use crate::command::{Action, Idempotency, Operation, Principal};
use crate::flaw::Flaw;
use crate::ids::{Family, Key, SessionId};
use crate::limits::CLAIMS;
use crate::program::Program;
use crate::record::Record;
use crate::reply::{Outcome, Refusal, Reply};
use crate::store::{State, Store};
use crate::txn::View;

/// The number of requests per claim that are tracked individually. Older ones are treated as having had a response.
const REQUESTS: usize = 32;

type Answer = Result<Outcome, Refusal>;

/// Applies one step of a claim. `run` must apply an operation atomically.
pub(crate) fn take_step(
    state: &mut State,
    program: &dyn Program,
    claiming: Claiming,
    run: impl FnOnce(&mut State, Operation) -> Answer,
) -> Answer {
    let Claiming { step, asker, stakes, operation } = claiming;
    stakes.iter().filter_map(|stake| stake.session).try_for_each(|id| View::of(state).check_epoch(id))?;
    let does_something = operation.is_some();
    let run = |state: &mut State| operation.map_or(Ok(Outcome::None), |operation| run(state, operation));
    let goes = |other: &Asker| match step {
        Step::Release => other.claim == asker.claim,
        Step::Ask | Step::Withdraw | Step::Abandon => *other == asker,
    };
    let all = |test: &dyn Fn(&[Asker]) -> bool| stakes.iter().all(|stake| test(state.claims.askers(stake)));
    let is_last = match step {
        Step::Ask => return ask(state, program, asker, stakes, does_something, run),
        // Without a session, nothing ends the claim of a crashed process, so the latest requester decides for all.
        Step::Withdraw | Step::Release if stakes.iter().all(|stake| stake.session.is_none()) => {
            all(&|askers| askers.last().is_some_and(goes))
        }
        Step::Withdraw => {
            all(&|askers| askers.last() == Some(&asker) && askers.iter().all(|it| it.claim == asker.claim))
        }
        _ if Flaw::ReleaseForOthers.is_on() => all(&|askers| askers.iter().any(goes)),
        Step::Abandon | Step::Release => all(&|askers| !askers.is_empty() && askers.iter().all(goes)),
    };
    // Requesters stay as long as the resource does. A withdrawal that arrives after the grant removes neither.
    if is_last && does_something {
        return run(state);
    }
    let was_there = all(&|askers| askers.iter().any(goes));
    for stake in stakes {
        if step == Step::Release {
            end(state, &stake, asker.claim);
        }
        state.claims.change(&stake, |askers| askers.retain(|other| !goes(other)));
    }
    if step == Step::Release && !was_there { Err(Refusal::ClaimEnded) } else { Ok(Outcome::None) }
}

fn ask(
    state: &mut State,
    program: &dyn Program,
    asker: Asker,
    stakes: Vec<Stake>,
    does_something: bool,
    run: impl FnOnce(&mut State) -> Answer,
) -> Answer {
    let mut were_there = true;
    for stake in &stakes {
        if stake.is_there(View::of(state), program) {
            check_room(state.claims.askers(stake), asker.claim)?;
        } else {
            // The keys of an ended resource can remain until they are cleaned up, and so can its requesters.
            end_stake(state, stake, None);
            were_there = false;
        }
        if has_ended(state, stake, asker.claim) {
            return Err(Refusal::ClaimEnded);
        }
    }
    if !were_there && !does_something {
        return Err(Refusal::ClaimEnded);
    }
    let outcome = run(state)?;
    for stake in stakes {
        if !stake.is_there(View::of(state), program) {
            // The resource ended as soon as it was created, for example for the last arrival at a cyclic barrier.
            end(state, &stake, asker.claim);
            continue;
        }
        let is_older = were_there && does_something;
        state.claims.change(&stake, |askers| {
            if is_older && askers.is_empty() {
                // A transaction or a transfer created the resource, for a requester that was not recorded.
                askers.push(Asker { claim: ClaimId::UNNAMED, request: None });
            }
            join(askers, asker);
        });
    }
    Ok(outcome)
}

fn check_room(askers: &[Asker], claim: ClaimId) -> Result<(), Refusal> {
    if askers.len() < CLAIMS || askers.iter().any(|other| other.claim == claim) {
        return Ok(());
    }
    Err(Refusal::OutOfBounds("claims_per_hold".into(), CLAIMS as u64, askers.len() as u64 + 1))
}

/// Adds a requester at the end of the list, or moves it there.
fn join(askers: &mut Vec<Asker>, asker: Asker) {
    askers.retain(|other| *other != asker);
    if askers.iter().filter(|other| other.claim == asker.claim).count() >= REQUESTS {
        askers.retain(|other| other.claim != asker.claim);
        askers.extend(asker.request.map(|_| Asker { request: None, ..asker }));
    }
    askers.push(asker);
}

/// Ends the claims on every resource whose last key the newest revision removed. The claim `spared` may be made again,
/// because the server withdrew it and the client did not.
pub(crate) fn end_stakes(state: &mut State, program: &dyn Program, spared: Option<ClaimId>) {
    if state.claims.is_empty() {
        return;
    }
    let Some(change) = state.history.change(state.revision).cloned() else { return };
    for event in &change.events {
        // A plain key can be a claimed resource only if it has a lease, as a position in an etcd wait queue.
        let may_be_stake =
            |previous: &&Arc<Record>| event.key.family() != Family::KV || previous.session.is_some();
        let Some(previous) = event.previous.as_ref().filter(may_be_stake) else { continue };
        if event.record.as_ref().is_none_or(|record| record.session != previous.session)
            && let Some(stake) = state.claims.stake_of(previous.session, &event.key)
            && !stake.is_there(View::of(state), program)
        {
            end_stake(state, &stake, spared);
        }
    }
}

/// Call after the store has removed `key`. If that was a resource's last key, its claim names may be used again.
pub(crate) fn forget_stake(state: &mut State, program: &dyn Program, session: Option<SessionId>, key: &Key) {
    if let Some(stake) = state.claims.stake_of(session, key)
        && !stake.is_there(View::of(state), program)
    {
        state.claims.remove(&stake);
    }
}

fn end_stake(state: &mut State, stake: &Stake, spared: Option<ClaimId>) {
    for asker in state.claims.remove(stake) {
        if Some(asker.claim) != spared {
            end(state, stake, asker.claim);
        }
    }
}

/// Records that a named claim has ended. This is skipped if its session has ended, since that can claim nothing.
fn end(state: &mut State, stake: &Stake, claim: ClaimId) {
    if let Some((principal, name)) = remembered_as(stake, claim)
        && stake.session.is_none_or(|session| state.sessions.get(session).is_some())
        && state.replies.answer(&principal, &name, &Action::Noop).is_none()
    {
        state.replies.remember(state.level, state.now, &principal, &name, &Reply::default());
    }
}

fn has_ended(state: &State, stake: &Stake, claim: ClaimId) -> bool {
    remembered_as(stake, claim)
        .is_some_and(|(principal, name)| state.replies.answer(&principal, &name, &Action::Noop).is_some())
}

/// Returns the idempotency key that marks a named claim as ended. It uses the empty principal, which no caller has.
fn remembered_as(stake: &Stake, claim: ClaimId) -> Option<(Principal, Idempotency)> {
    (claim != ClaimId::UNNAMED).then(|| {
        let name = xxhash_rust::xxh3::xxh3_128_with_seed(&stake.row_key(), claim.0);
        (Principal("".into()), Idempotency { key: format!("{name:x}").into(), fingerprint: 0 })
    })
}

impl Stake {
    /// Returns the keys that currently make up the resource.
    pub(crate) fn keys<'a>(&'a self, view: View<'a>) -> Vec<&'a Key> {
        match self.session {
            Some(session) if self.is_prefix => view.attached_under(session, self.key.as_bytes()).collect(),
            session => view
                .get(&self.key)
                .filter(|it| it.session == session)
                .map(|_| &self.key)
                .into_iter()
                .collect(),
        }
    }

    fn is_there(&self, view: View<'_>, program: &dyn Program) -> bool {
        let counts = |key| !program.is_over(view, key);
        match self.session {
            Some(session) if self.is_prefix => view.attached_under(session, self.key.as_bytes()).any(counts),
            session => {
                view.get(&self.key).is_some_and(|record| record.session == session) && counts(&self.key)
            }
        }
    }
}

impl Store {
    /// Returns whether the resource currently exists.
    #[must_use]
    pub fn has_stake(&self, stake: &Stake) -> bool {
        stake.is_there(self.view(), &*self.program)
    }

    /// Returns the requesters that still want a resource, oldest first.
    #[must_use]
    pub fn askers(&self, stake: &Stake) -> &[Asker] {
        self.state.claims.askers(stake)
    }
}
