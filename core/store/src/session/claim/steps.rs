//! Applies the steps of a claim, and ends claims when their resource no longer exists.

#![allow(clippy::similar_names, reason = "the similar names are distinct glossary terms")]

use std::sync::Arc;

use super::{ClaimCommand, ClaimId, ClaimStep, ClaimedResource, Requester};
use crate::command::reply::{Outcome, Rejection, Reply};
use crate::command::{Action, IdempotencyKey, Operation, Principal};
use crate::idempotency::NewReply;
use crate::ids::{Key, ResourceType, SessionId};
use crate::limits::CLAIMS;
use crate::mvcc::record::Record;
use crate::program::Program;
use crate::store::{State, Store};
use crate::testing::injected_bug::InjectedBug;
use crate::view::View;

/// The number of requests per claim that are tracked individually. Older ones are treated as having had a response.
const MAX_TRACKED_REQUESTS: usize = 32;

type StepResult = Result<Outcome, Rejection>;

/// Applies one step of a claim. `run` must apply an operation atomically.
pub(crate) fn apply_step(
    state: &mut State,
    program: &dyn Program,
    claim_command: ClaimCommand,
    run: impl FnOnce(&mut State, Operation) -> StepResult,
) -> StepResult {
    let ClaimCommand { step, requester, resources, operation } = claim_command;
    resources
        .iter()
        .filter_map(|resource| resource.session)
        .try_for_each(|id| View::of(state).check_epoch(id))?;

    let has_operation = operation.is_some();
    let run = |state: &mut State| operation.map_or(Ok(Outcome::None), |operation| run(state, operation));
    if step == ClaimStep::Request {
        return apply_request(state, program, requester, resources, has_operation, run);
    }

    // Requesters stay as long as the resource does. A withdrawal that arrives after the grant removes neither.
    if ends_resources(state, step, requester, &resources) && has_operation {
        return run(state);
    }

    let is_removed = |other: &Requester| removes(step, requester, *other);
    let was_there = resources.iter().all(|resource| state.claims.requesters(resource).iter().any(is_removed));
    for resource in resources {
        if step == ClaimStep::Release {
            mark_ended(state, &resource, requester.claim);
        }
        state.claims.update(&resource, |requesters| requesters.retain(|other| !is_removed(other)));
    }
    if step == ClaimStep::Release && !was_there { Err(Rejection::ClaimEnded) } else { Ok(Outcome::None) }
}

/// Returns whether a `step` of `requester` removes the recorded requester `other`.
fn removes(step: ClaimStep, requester: Requester, other: Requester) -> bool {
    match step {
        ClaimStep::Release => other.claim == requester.claim,
        ClaimStep::Request | ClaimStep::Withdraw | ClaimStep::Abandon => other == requester,
    }
}

/// Returns whether the resources end with this step.
fn ends_resources(
    state: &State,
    step: ClaimStep,
    requester: Requester,
    resources: &[ClaimedResource],
) -> bool {
    let is_removed = |other: &Requester| removes(step, requester, *other);
    let all = |test: &dyn Fn(&[Requester]) -> bool| {
        resources.iter().all(|resource| test(state.claims.requesters(resource)))
    };
    let is_latest_of_only_claim = |requesters: &[Requester]| {
        requesters.last() == Some(&requester) && requesters.iter().all(|it| it.claim == requester.claim)
    };

    match step {
        ClaimStep::Request => false,
        // Without a session, nothing ends the claim of a crashed process, so the latest requester decides for all.
        ClaimStep::Withdraw | ClaimStep::Release
            if resources.iter().all(|resource| resource.session.is_none()) =>
        {
            all(&|requesters| requesters.last().is_some_and(is_removed))
        }
        // Only a withdrawal has several resources. Removing the last requester of one would leave it to no claim.
        ClaimStep::Withdraw if state.level.withdraws_whole_claims() => {
            resources.iter().any(|resource| is_latest_of_only_claim(state.claims.requesters(resource)))
        }
        ClaimStep::Withdraw => all(&is_latest_of_only_claim),
        _ if InjectedBug::ReleaseForOthers.is_on() => all(&|requesters| requesters.iter().any(is_removed)),
        ClaimStep::Abandon | ClaimStep::Release => {
            all(&|requesters| !requesters.is_empty() && requesters.iter().all(is_removed))
        }
    }
}

fn apply_request(
    state: &mut State,
    program: &dyn Program,
    requester: Requester,
    resources: Vec<ClaimedResource>,
    has_operation: bool,
    run: impl FnOnce(&mut State) -> StepResult,
) -> StepResult {
    let mut were_there = true;
    for resource in &resources {
        if resource.exists(View::of(state), program) {
            check_claim_limit(state.claims.requesters(resource), requester.claim)?;
        } else {
            // The keys of an ended resource can remain until they are cleaned up, and so can its requesters.
            end_resource(state, resource, None);
            were_there = false;
        }
        if has_ended(state, resource, requester.claim) {
            return Err(Rejection::ClaimEnded);
        }
    }
    if !were_there && !has_operation {
        return Err(Rejection::ClaimEnded);
    }

    let outcome = run(state)?;
    for resource in resources {
        if !resource.exists(View::of(state), program) {
            // The resource ended as soon as it was created, for example for the last arrival at a cyclic barrier.
            mark_ended(state, &resource, requester.claim);
            continue;
        }

        let is_older = were_there && has_operation;
        state.claims.update(&resource, |requesters| {
            if is_older && requesters.is_empty() {
                // A transaction or a transfer created the resource, for a requester that was not recorded.
                requesters.push(Requester { claim: ClaimId::UNNAMED, request: None });
            }
            add_requester(requesters, requester);
        });
    }

    Ok(outcome)
}

fn check_claim_limit(requesters: &[Requester], claim: ClaimId) -> Result<(), Rejection> {
    if requesters.len() < CLAIMS || requesters.iter().any(|other| other.claim == claim) {
        return Ok(());
    }
    Err(Rejection::OutOfBounds {
        what: "claims_per_hold".into(),
        limit: CLAIMS as u64,
        actual: requesters.len() as u64 + 1,
    })
}

/// Adds a requester at the end of the list, or moves it there.
fn add_requester(requesters: &mut Vec<Requester>, requester: Requester) {
    requesters.retain(|other| *other != requester);
    if requesters.iter().filter(|other| other.claim == requester.claim).count() >= MAX_TRACKED_REQUESTS {
        requesters.retain(|other| other.claim != requester.claim);
        requesters.extend(requester.request.map(|_| Requester { request: None, ..requester }));
    }
    requesters.push(requester);
}

/// Ends the claims on every resource whose last key the newest revision removed. The claim `spared` may be made again,
/// because the server withdrew it and the client did not.
pub(crate) fn end_released_claims(state: &mut State, program: &dyn Program, spared: Option<ClaimId>) {
    if state.claims.is_empty() {
        return;
    }
    let Some(change) = state.history.change(state.revision).cloned() else { return };
    for event in &change.events {
        // A plain key can be a claimed resource only if it has a lease, as a position in an etcd wait queue.
        let may_be_stake = |previous: &&Arc<Record>| {
            event.key.resource_type() != ResourceType::KV || previous.session().is_some()
        };
        let Some(previous) = event.previous.as_ref().filter(may_be_stake) else { continue };
        if event.record.as_ref().is_none_or(|record| record.session() != previous.session())
            && let Some(resource) = state.claims.resource_of(previous.session(), &event.key)
            && !resource.exists(View::of(state), program)
        {
            end_resource(state, &resource, spared);
        }
    }
}

/// Call after the store has removed `key`. If that was a resource's last key, its claim names may be used again.
pub(crate) fn forget_resource(
    state: &mut State,
    program: &dyn Program,
    session: Option<SessionId>,
    key: &Key,
) {
    if let Some(resource) = state.claims.resource_of(session, key)
        && !resource.exists(View::of(state), program)
    {
        state.claims.remove(&resource);
    }
}

fn end_resource(state: &mut State, resource: &ClaimedResource, spared: Option<ClaimId>) {
    for requester in state.claims.remove(resource) {
        if Some(requester.claim) != spared {
            mark_ended(state, resource, requester.claim);
        }
    }
}

/// Records that a named claim has ended. This is skipped if its session has ended, since that can claim nothing.
fn mark_ended(state: &mut State, resource: &ClaimedResource, claim: ClaimId) {
    if let Some((principal, name)) = ended_marker(resource, claim)
        && resource.session.is_none_or(|session| state.sessions.get(session).is_some())
        && state.replies.lookup(&principal, &name, &Action::Noop).is_none()
    {
        state.replies.insert(
            state.level,
            state.now,
            &principal,
            &name,
            NewReply { reply: &Reply::default(), is_batch: false },
            state.settings.quota_bytes,
        );
    }
}

fn has_ended(state: &State, resource: &ClaimedResource, claim: ClaimId) -> bool {
    ended_marker(resource, claim)
        .is_some_and(|(principal, name)| state.replies.lookup(&principal, &name, &Action::Noop).is_some())
}

/// Returns the idempotency key that marks a named claim as ended. It uses the empty principal, which no caller has.
fn ended_marker(resource: &ClaimedResource, claim: ClaimId) -> Option<(Principal, IdempotencyKey)> {
    (claim != ClaimId::UNNAMED).then(|| {
        let name = xxhash_rust::xxh3::xxh3_128_with_seed(&resource.row_key(), claim.0);
        (Principal("".into()), IdempotencyKey { key: format!("{name:x}").into(), fingerprint: 0 })
    })
}

impl ClaimedResource {
    /// Returns the keys that currently make up the resource.
    pub(crate) fn keys<'a>(&'a self, view: View<'a>) -> Vec<&'a Key> {
        match self.session {
            Some(session) if self.is_prefix => view.attached_under(session, self.key.as_bytes()).collect(),
            session => view
                .get(&self.key)
                .filter(|it| it.session() == session)
                .map(|_| &self.key)
                .into_iter()
                .collect(),
        }
    }

    fn exists(&self, view: View<'_>, program: &dyn Program) -> bool {
        let counts = |key| !program.has_ended(view, key);
        match self.session {
            Some(session) if self.is_prefix => view.attached_under(session, self.key.as_bytes()).any(counts),
            session => {
                view.get(&self.key).is_some_and(|record| record.session() == session) && counts(&self.key)
            }
        }
    }
}

impl Store {
    /// Returns whether the resource currently exists.
    #[must_use]
    pub fn has_resource(&self, resource: &ClaimedResource) -> bool {
        resource.exists(self.view(), &*self.program)
    }

    /// Returns the requesters that still want a resource, oldest first.
    #[must_use]
    pub fn requesters(&self, resource: &ClaimedResource) -> &[Requester] {
        self.state.claims.requesters(resource)
    }
}
