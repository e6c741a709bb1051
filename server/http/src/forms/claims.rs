//! Parses the parameters that all claims share, makes the claim, and builds the response.

use coracle_api::{self as api, Span};
use coracle_app::claim::{Claim, Claimed, Patience, Renewed, Standing};
use coracle_app::hold::Hold;
use coracle_app::{App, Done};
use coracle_store::{Attach, Revision, SessionId, Timestamp, limits};
use http::StatusCode;

use crate::ask::call::{Call, check_name};
use crate::ask::ephemeral::{Ephemeral, ephemeral};
use crate::door::message::Response;
use crate::forms::holds;
use crate::forms::objects::NAME;
use crate::say::frame::Frames;
use crate::say::problem::{Answer, bad_query};
use crate::say::{respond, wire};

/// Builds the HTTP responses for one kind of claim.
pub trait Said: Claim {
    /// Builds the response for a claim that was granted, as of `revision`.
    fn granted(revision: Revision, grant: &Self::Grant, valid_for: Span) -> Response;

    /// Writes the stream frame for a claim that was granted.
    fn acquired(frames: &mut Frames, grant: &Self::Grant, valid_for: Span);

    /// Builds the 202 response for a claim that keeps its position in the wait queue.
    fn kept(_: &App, revision: Revision, _: &Self::Place, standing: Standing, valid_for: Span) -> Response {
        respond::json(StatusCode::ACCEPTED, revision, &waiting(standing, valid_for))
    }
}

/// Converts a position in the wait queue to its JSON representation.
fn waiting(standing: Standing, valid_for: Span) -> api::Waiting {
    let Standing { session, position, blockers, closed_until } = standing;
    let blockers = blockers.iter().map(wire::blocker).collect();
    let closed_until = closed_until.map(|Timestamp(at)| api::Instant::from_unix_ms(at));
    api::Waiting { session: wire::session(session), position, valid_for, blockers, closed_until }
}

/// The parameters that every claim accepts.
pub struct Asked {
    patience: Patience,
    hold: Option<Hold>,
}

impl Asked {
    /// Parses `wait`, `keep`, `session`, `ttl`, `hold` and `on_disconnect`. One of `session`, `ttl` and `hold=true` is
    /// required.
    ///
    /// # Errors
    /// Fails if a parameter is invalid, missing, or conflicts with another.
    pub fn of(call: &mut Call) -> Answer<Self> {
        let Self { patience, .. } = Self::without_session(call)?;
        let Some(Ephemeral { attach, private, hold }) = ephemeral(call)? else {
            return Err(bad_query("session", "one of session, ttl and hold=true is required"));
        };
        if patience.keep && hold.is_some() {
            return Err(bad_query(
                "keep",
                "cannot be combined with hold, because the connection keeps the position in the wait queue",
            ));
        }
        Ok(Self { patience: Patience { attach, private, ..patience }, hold })
    }

    /// Parses only `wait` and `keep`, for a claim without a session.
    ///
    /// # Errors
    /// Fails if a parameter is invalid.
    pub fn without_session(call: &mut Call) -> Answer<Self> {
        let (wait, keep) = (call.wait()?, call.query.flag("keep")?.unwrap_or(false));
        Ok(Self { patience: Patience { attach: Attach::None, private: None, wait, keep }, hold: None })
    }

    /// Returns the session that the claim is attached to.
    pub fn attach(&self) -> Attach {
        self.patience.attach.clone()
    }

    /// Whether the claim joins the wait queue if it is not granted immediately.
    pub fn waits(&self) -> bool {
        let Patience { keep, wait, .. } = self.patience;
        keep || wait.map_or(self.hold.is_some(), |wait| !wait.is_zero())
    }
}

/// Makes a claim. The response is immediate, deferred until the wait ends, or a stream with `hold=true`.
///
/// # Errors
/// Fails if a parameter is invalid, the claim is not granted, or the write fails.
pub async fn answer<C: Said>(mut call: Call, asked: Asked, body: &[u8], claim: C) -> Answer {
    let Asked { patience, hold } = asked;
    let name = call.claim(patience.private.is_none())?;
    let opening = hold.map(|hold| holds::opening(&mut call, hold)).transpose()?;
    let caller = call.caller(body)?;
    let app = call.edge.app.clone();
    if let Some(opening) = opening {
        let stream = app.hold(caller, opening.hold, &patience, opening.place, claim).await?;
        let told = |frames: &mut Frames, (grant, valid_for): (C::Grant, Span)| {
            C::acquired(frames, &grant, valid_for);
        };
        return Ok(holds::response(opening.reader, stream.revision, stream.outcome, told));
    }
    let soon = app.claim(caller, patience, claim).await?;
    Ok(respond::soon(soon, move |done: Done<Claimed<C>>| {
        let Done { revision, replayed, outcome } = done;
        let (response, valid) = match outcome {
            Claimed::Granted(grant, valid) => (C::granted(revision, &grant, valid.valid_for), valid),
            Claimed::Kept(place, standing, valid) => {
                (C::kept(&app, revision, &place, standing, valid.valid_for), valid)
            }
        };
        respond::named(respond::waited(respond::replayed(response, replayed), valid.waited), name)
    }))
}

/// Parses what identifies an existing claim: the name in the path, `session=` and the optional `token=`.
pub fn named(call: &mut Call) -> Answer<(Box<str>, SessionId, Option<Revision>)> {
    let (name, session) = (call.name(NAME)?.into(), call.session("session")?);
    Ok((name, session, call.query.number("token", 1..=u64::MAX)?.map(Revision)))
}

/// Parses `owner=`, a human-readable name for the client.
pub fn owner(call: &mut Call) -> Answer<Box<str>> {
    let owner = call.query.text("owner")?.unwrap_or_default();
    if !owner.is_empty() {
        check_name(&owner).map_err(|detail| bad_query("owner", detail))?;
    }
    Ok(owner.into())
}

/// Parses `note=`, a description that is visible to clients that inspect the object.
pub fn note(call: &mut Call) -> Answer<Box<str>> {
    short(call, "note")
}

/// Parses `reason=`, which is reported to the clients whose claims are broken.
pub fn reason(call: &mut Call) -> Answer<Box<str>> {
    short(call, "reason")
}

fn short(call: &mut Call, name: &'static str) -> Answer<Box<str>> {
    let text = call.query.text(name)?.unwrap_or_default();
    if text.len() > limits::NAME_BYTES {
        return Err(bad_query(name, format!("must be at most {} bytes", limits::NAME_BYTES)));
    }
    Ok(text.into())
}

/// Builds the response that gives a hold's fencing token and how long its session remains valid.
pub fn renewed(done: &Done<Renewed>) -> Response {
    let Renewed { token, valid_for } = done.outcome;
    let body = api::Renewed { valid_for, token: token.0 };
    respond::replayed(respond::json(StatusCode::OK, done.revision, &body), done.replayed)
}
