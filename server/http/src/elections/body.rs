//! Serializes elections as JSON, and a leader's value as a raw body.

use coracle_api::{self as api, Granted, HoldFrame, Span};
use coracle_app::Done;
use coracle_app::election::Campaign;
use coracle_recipes::election::{self, Candidacy, Leader, Place, Shown};
use coracle_store::{Event, Revision};
use http::{HeaderValue, StatusCode, header};

use crate::door::message::Response;
use crate::forms::claims::Said;
use crate::forms::objects::Session;
use crate::say::frame::Frames;
use crate::say::{json, respond, wire};

fn leader(leader: &Leader) -> api::Leader {
    let Candidacy { priority, value, content_type } = &leader.candidacy;
    api::Leader {
        session: wire::session(leader.session),
        owner: wire::optional(&leader.owner),
        token: leader.token.0,
        since: api::Instant::from_unix_ms(leader.since.0),
        priority: *priority,
        ordinal: leader.ordinal,
        valid_for: None,
        value: api::Value::new(value.as_bytes().to_vec(), json::content_type(content_type)),
    }
}

fn candidate(place: &Place) -> api::Candidate {
    api::Candidate {
        session: wire::session(place.session),
        owner: wire::optional(&place.owner),
        priority: place.terms.priority,
        since: api::Instant::from_unix_ms(place.since.0),
        position: place.position,
    }
}

pub fn election(name: &str, line: Shown) -> api::Election {
    let Shown { leader: leads, candidates, waiting } = line;
    api::Election {
        name: name.to_owned(),
        leader: leads.as_ref().map(leader),
        candidates: candidates.iter().map(candidate).collect(),
        waiting: wire::rest(waiting, candidates.len()),
    }
}

/// Returns the leader's session, whose `valid_for` must be filled in.
pub fn leading(election: &mut api::Election) -> Vec<Session<'_>> {
    election.leader.iter_mut().map(|leader| (leader.session, &mut leader.valid_for)).collect()
}

/// Returns the leader's value as a raw body, with headers that stop a browser from running it.
pub fn bare(done: &Done<(Candidacy, Revision)>) -> Response {
    let (Candidacy { value, content_type, .. }, at) = &done.outcome;
    let mut response = respond::json_bytes(StatusCode::OK, done.revision, value.as_bytes().to_vec());
    let given = HeaderValue::from_str(json::content_type(content_type));
    let headers = response.headers_mut();
    headers
        .insert(header::CONTENT_TYPE, given.unwrap_or(HeaderValue::from_static("application/octet-stream")));
    headers.insert(header::ETAG, respond::etag(*at));
    respond::harmless(headers);
    response
}

/// Appends the leader's owner, priority and value to an event's JSON object, which must still be open.
pub fn tell(out: &mut Vec<u8>, event: &Event) {
    if let Some(Some(led)) = election::led(event) {
        let Leader { owner, candidacy, .. } = led;
        if !owner.is_empty() {
            json::member(out, "owner");
            json::string(out, &owner);
        }
        json::number_member(out, "priority", u64::from(candidacy.priority));
        json::typed_members(out, &candidacy.value, &candidacy.content_type);
    }
}

impl Said for Campaign {
    fn granted(revision: Revision, leader: &Leader, valid_for: Span) -> Response {
        let (leader, token) = (wire::session(leader.session), leader.token.0);
        let body = api::Elected { leader, session: Some(leader), token, valid_for };
        respond::json(StatusCode::OK, revision, &body)
    }

    fn acquired(frames: &mut Frames, leader: &Leader, valid_for: Span) {
        let granted = Granted::new(wire::session(leader.session), leader.token.0, valid_for);
        frames.object("acquired", &HoldFrame::Acquired(granted));
    }
}
