//! Serializes elections as JSON, and a leader's value as a raw body.

use coracle_api::{Granted, HoldFrame};
use coracle_app::calendar::instant;
use coracle_app::resources::election::ElectionClaim;
use coracle_recipes::election::{Candidacy, CandidatePosition, ElectionDetails, Leader};

use crate::handlers::prelude::*;
use crate::handlers::shared::claims::ClaimResponse;
use crate::handlers::shared::objects::SessionValidityField;
use crate::response::{json, wire};

fn leader(leader: &Leader) -> api::Leader {
    let Candidacy { priority, value, content_type } = &leader.candidacy;
    api::Leader {
        session: wire::session(leader.session),
        owner: wire::optional(&leader.owner),
        token: leader.token.0,
        since: instant(leader.since),
        priority: *priority,
        ordinal: leader.ordinal,
        valid_for: None,
        value: api::Value::new(value.as_bytes().to_vec(), json::content_type(content_type)),
    }
}

fn candidate(place: &CandidatePosition) -> api::Candidate {
    api::Candidate {
        session: wire::session(place.session),
        owner: wire::optional(&place.owner),
        priority: place.terms.priority,
        since: instant(place.since),
        position: place.position,
    }
}

pub fn election(name: &str, status: ElectionDetails) -> api::Election {
    let ElectionDetails { leader: leads, candidates, waiting } = status;
    api::Election {
        name: name.to_owned(),
        leader: leads.as_ref().map(leader),
        candidates: candidates.iter().map(candidate).collect(),
        waiting: wire::total_if_truncated(waiting, candidates.len()),
    }
}

/// Returns the leader's session, whose `valid_for` must be filled in.
pub fn leader_session(election: &mut api::Election) -> Vec<SessionValidityField<'_>> {
    election.leader.iter_mut().map(|leader| (leader.session, &mut leader.valid_for)).collect()
}

/// Returns the leader's value as a raw body, with headers that stop a browser from running it.
pub fn raw_value(done: &AppReply<(Candidacy, Revision)>) -> UntypedReply {
    let (Candidacy { value, content_type, .. }, at) = &done.outcome;
    let mut reply = respond::raw_value(done.revision, content_type, value.as_bytes());
    reply.headers_mut().insert(header::ETAG, respond::etag(*at));
    reply
}

impl ClaimResponse for ElectionClaim {
    type Granted = api::Elected;
    type Queued = api::Waiting;

    fn granted(revision: Revision, leader: &Leader, valid_for: Span) -> Reply<Self::Granted> {
        let token = leader.token.0;
        let leader = wire::session(leader.session);
        let body = api::Elected { leader, session: Some(leader), token, valid_for };
        Reply::read(revision, &body)
    }

    fn grant_frame(leader: &Leader, valid_for: Span) -> HoldFrame {
        HoldFrame::Acquired(Granted::new(wire::session(leader.session), leader.token.0, valid_for))
    }
}
