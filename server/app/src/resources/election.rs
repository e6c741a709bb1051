//! Elections: one leader, the value that it proclaims, and a wait queue of candidates.

use coracle_api::ErrorCode;
use coracle_recipes::election::{
    self, Candidacy, CandidateRef as Held, ElectionDetails, Leader, NAME, Operation, Outcome, Rejection,
};
use coracle_recipes::{self as recipes, ClaimState};
use coracle_store::{ContentType, Event, Revision, Selection, SessionId, Store, Value};

use super::holder::RenewedHold;
use crate::claim::{Claim, ClaimedResources, WaitPosition, wait_queue_selection};
use crate::error::claim::{Blocker, ClaimConflict};
use crate::error::election::blocker;
use crate::request::objects::ObjectReader;
use crate::request::write::AppReply;
use crate::{ApiError, App, Caller};

/// Reads and lists elections. An election without candidates reads as vacant.
pub static ELECTIONS: ObjectReader<ElectionDetails> = ObjectReader {
    recipe: NAME,
    names: election::names,
    read: |view, name, limit| Some(election::read(view, name, limit)),
    scans_all_keys: true,
};

/// A candidate's claim to the leadership.
pub struct ElectionClaim(pub election::Campaign);

/// The leader's proclaimed value, and the revision at which it was set.
///
/// # Errors
/// The election has no leader.
pub fn proclaimed_value(app: &App, name: &str) -> Result<AppReply<(Candidacy, Revision)>, ApiError> {
    let (value, revision) =
        app.node.read(|store| (election::leader_value(store.view(), name), store.revision()));
    let vacant = || not_found(name).at_revision(revision);
    Ok(AppReply { revision, replayed: false, outcome: value.ok_or_else(vacant)? })
}

/// Changes the leader's proclaimed value.
///
/// # Errors
/// The session is not the leader, or the fencing token does not match.
pub async fn proclaim(
    app: &App,
    caller: Caller,
    held: Held,
    value: Value,
    content_type: ContentType,
) -> Result<AppReply<RenewedHold>, ApiError> {
    let done = app.run_recipe(caller, Operation::Proclaim { claim: held, value, content_type }).await?;
    let Outcome::Elected(leader) = &done.outcome else {
        return Err(ApiError::unexpected_outcome(&done.outcome));
    };
    let valid_for = app.validity_without_renewal(leader.session).await;
    let renewed = RenewedHold { token: leader.token, valid_for };
    Ok(done.map(|_| renewed))
}

/// Resigns the leadership or leaves the wait queue. With `again`, the session rejoins at the end of the queue. Returns
/// the resulting leader.
///
/// # Errors
/// The session is neither the leader nor a candidate, or the fencing token does not match.
pub async fn resign(
    app: &App,
    caller: Caller,
    held: Held,
    campaigns_again: bool,
) -> Result<AppReply<Option<Leader>>, ApiError> {
    let resource = election::claimed_resource(&held.election, held.session);
    let name = held.election.clone();
    app.release_claim(caller, resource, Operation::Resign { candidate: held, campaigns_again })
        .await?
        .and_then(|outcome| match outcome {
            None => Ok(app.node.read(|store| election::leader(store.view(), &name))),
            Some(Outcome::Resigned(leader)) => Ok(leader),
            other => Err(ApiError::unexpected_outcome(&other)),
        })
}

impl Claim for ElectionClaim {
    type Grant = Leader;
    type Position = election::CandidatePosition;

    fn operation(&self) -> recipes::Operation {
        Operation::Campaign(self.0.clone()).into()
    }

    fn withdraw_operation(&self, session: SessionId) -> recipes::Operation {
        Operation::Withdraw(Held { election: self.0.election.clone(), session, token: None }).into()
    }

    fn claimed_resources(&self, session: SessionId) -> ClaimedResources {
        let held = Held { election: self.0.election.clone(), session, token: None };
        vec![(
            election::claimed_resource(&held.election, session),
            Operation::Resign { candidate: held, campaigns_again: false }.into(),
        )]
    }

    fn is_still_held(&mut self, store: &Store, grant: &Self::Grant) -> bool {
        matches!(self.current_status(store, grant.session, None), ClaimState::Granted(now) if now.token == grant.token)
    }

    fn status_from_outcome(&mut self, outcome: recipes::Outcome) -> Option<election::CandidacyState> {
        match outcome {
            recipes::Outcome::Election(Outcome::Elected(leader)) => Some(ClaimState::Granted(leader)),
            recipes::Outcome::Election(Outcome::Waiting(place)) => Some(ClaimState::Waiting(place)),
            _ => None,
        }
    }

    fn conflict_from_rejection(&self, rejection: recipes::Rejection) -> Option<ClaimConflict> {
        let recipes::Rejection::Election(Rejection::NotElected(leader, waiting)) = rejection else {
            return None;
        };
        Some(ClaimConflict::immediate(waiting, vec![blocker(&leader)]))
    }

    fn watch_selections(&self, store: &Store, session: SessionId) -> Vec<Selection> {
        vec![wait_queue_selection(store, election::prefix(&self.0.election), session)]
    }

    fn current_status(
        &mut self,
        store: &Store,
        session: SessionId,
        _: Option<&Event>,
    ) -> election::CandidacyState {
        election::poll(store.view(), &self.0.election, session)
    }

    fn matches_request(&self, status: &election::CandidacyState) -> bool {
        match status {
            ClaimState::Granted(leader) => leader.candidacy.priority == self.0.candidacy.priority,
            ClaimState::Waiting(place) => place.terms.priority == self.0.candidacy.priority,
            ClaimState::Gone => true,
        }
    }

    fn holder(&self, leader: &Leader) -> SessionId {
        leader.session
    }

    fn wait_position(&self, place: &election::CandidatePosition) -> WaitPosition {
        WaitPosition::of(place, Blocker::of)
    }

    fn not_granted_error(&self, _: &App, conflict: ClaimConflict) -> ApiError {
        let election = &self.0.election;
        conflict.into_error(ErrorCode::NotElected, &format!("election={election}")).with("election", election)
    }
}

/// The `election_vacant` error. There is no "not found" for elections, because every name reads as an election.
#[must_use]
pub fn not_found(name: &str) -> ApiError {
    ApiError::new(ErrorCode::ElectionVacant, format!("the election has no leader election={name}"))
        .with("election", name)
}
