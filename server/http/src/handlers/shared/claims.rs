//! Parses the parameters that all claims share, makes the claim, and builds the response. Also renews and transfers
//! holds.

use coracle_api::{self as api, Span};
use coracle_app::calendar::instant;
use coracle_app::claim::{Claim, ClaimResult, WaitOptions, WaitPosition};
use coracle_app::resources::holder::{self, HoldKind, HoldRef, RenewedHold};
use coracle_app::stream::hold::HoldOptions;
use coracle_app::{App, AppReply};
use coracle_store::{Attach, Revision, SessionId, limits};
use http::StatusCode;

use crate::handlers::shared::holds;
use crate::message::Response;
use crate::request::call::{HttpCall, check_name};
use crate::request::lifetime::{SessionLifetime, parse_lifetime};
use crate::request::names::NAME_SEGMENT;
use crate::response::frame::FrameBuffer;
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::{respond, wire};

/// Builds the HTTP responses for one kind of claim.
pub trait ClaimResponse: Claim {
    /// Builds the response for a claim that was granted, as of `revision`.
    fn granted(revision: Revision, grant: &Self::Grant, valid_for: Span) -> Response;

    /// Writes the stream frame for a claim that was granted.
    fn acquired_frame(frames: &mut FrameBuffer, grant: &Self::Grant, valid_for: Span);

    /// Builds the 202 response for a claim that keeps its position in the wait queue.
    fn queued(
        _: &App,
        revision: Revision,
        _: &Self::Position,
        wait_position: WaitPosition,
        valid_for: Span,
    ) -> Response {
        respond::json(StatusCode::ACCEPTED, revision, &waiting(wait_position, valid_for))
    }
}

/// Converts a position in the wait queue to its JSON representation.
fn waiting(wait_position: WaitPosition, valid_for: Span) -> api::Waiting {
    let WaitPosition { session, position, blockers, closed_until } = wait_position;
    let blockers = blockers.iter().map(wire::blocker).collect();
    let closed_until = closed_until.map(instant);
    api::Waiting { session: wire::session(session), position, valid_for, blockers, closed_until }
}

/// The parameters that every claim accepts.
pub struct ClaimParams {
    wait_options: WaitOptions,
    hold: Option<HoldOptions>,
}

impl ClaimParams {
    /// Parses `wait`, `keep`, `session`, `ttl`, `hold` and `on_disconnect`. One of `session`, `ttl` and `hold=true` is
    /// required.
    ///
    /// # Errors
    /// Fails if a parameter is invalid, missing, or conflicts with another.
    pub fn parse(call: &mut HttpCall) -> HandlerResult<Self> {
        let Self { wait_options, .. } = Self::without_session(call)?;
        let Some(SessionLifetime { attach, private, hold }) = parse_lifetime(call)? else {
            return Err(bad_query("session", "one of session, ttl and hold=true is required"));
        };
        if wait_options.keep && hold.is_some() {
            return Err(bad_query(
                "keep",
                "cannot be combined with hold, because the connection keeps the position in the wait queue",
            ));
        }
        Ok(Self { wait_options: WaitOptions { attach, private, ..wait_options }, hold })
    }

    /// Parses only `wait` and `keep`, for a claim without a session.
    ///
    /// # Errors
    /// Fails if a parameter is invalid.
    pub fn without_session(call: &mut HttpCall) -> HandlerResult<Self> {
        let (wait, keep) = (call.wait()?, call.query.flag("keep")?.unwrap_or(false));
        Ok(Self { wait_options: WaitOptions { attach: Attach::None, private: None, wait, keep }, hold: None })
    }

    /// Returns the session that the claim is attached to.
    pub fn attach(&self) -> Attach {
        self.wait_options.attach.clone()
    }

    /// Whether the claim joins the wait queue if it is not granted immediately.
    pub fn waits(&self) -> bool {
        let WaitOptions { keep, wait, .. } = self.wait_options;
        keep || wait.map_or(self.hold.is_some(), |wait| !wait.is_zero())
    }
}

/// Makes a claim. The response is immediate, deferred until the wait ends, or a stream with `hold=true`.
///
/// # Errors
/// Fails if a parameter is invalid, the claim is not granted, or the write fails.
pub async fn make_claim<C: ClaimResponse>(
    mut call: HttpCall,
    params: ClaimParams,
    body: &[u8],
    claim: C,
) -> HandlerResult {
    let ClaimParams { wait_options, hold } = params;
    let name = call.claim_name(wait_options.private.is_none())?;
    let prepared = hold.map(|hold| holds::prepare(&mut call, hold)).transpose()?;
    let caller = call.write_caller(body)?;
    let app = call.state.app.clone();
    if let Some(prepared) = prepared {
        let stream = app.hold(caller, prepared.hold, &wait_options, prepared.slot, claim).await?;
        let write_grant = |frames: &mut FrameBuffer, (grant, valid_for): (C::Grant, Span)| {
            C::acquired_frame(frames, &grant, valid_for);
        };
        return Ok(holds::response(prepared.client, stream.revision, stream.outcome, write_grant));
    }
    let deferred = app.claim(caller, wait_options, claim).await?;
    Ok(respond::from_deferred(deferred, move |done: AppReply<ClaimResult<C>>| {
        let AppReply { revision, replayed, outcome } = done;
        let (response, valid) = match outcome {
            ClaimResult::Granted(grant, valid) => (C::granted(revision, &grant, valid.valid_for), valid),
            ClaimResult::Queued(place, wait_position, valid) => {
                (C::queued(&app, revision, &place, wait_position, valid.valid_for), valid)
            }
        };
        respond::with_claim_name(respond::waited(respond::replayed(response, replayed), valid.waited), name)
    }))
}

/// Renews the session, if it holds the named resource.
pub async fn renew(mut call: HttpCall, kind: HoldKind) -> HandlerResult {
    let (name, session, token) = parse_claim_ref(&mut call)?;
    let caller = call.renewal_caller(session).await?;
    Ok(renewed(&holder::renew(&call.state, &caller, &HoldRef { kind, name, session, token }).await?))
}

/// Transfers the session's hold on the named resource to the session in `to=`.
pub async fn transfer(mut call: HttpCall, kind: HoldKind) -> HandlerResult {
    let (name, session, token) = parse_claim_ref(&mut call)?;
    let to = call.session("to")?;
    let caller = call.write_caller_no_body().await?;
    Ok(renewed(&holder::transfer(&call.state, caller, HoldRef { kind, name, session, token }, to).await?))
}

/// Parses what identifies an existing claim: the name in the path, `session=` and the optional `token=`.
pub fn parse_claim_ref(call: &mut HttpCall) -> HandlerResult<(Box<str>, SessionId, Option<Revision>)> {
    let (name, session) = (call.name(NAME_SEGMENT)?.into(), call.session("session")?);
    Ok((name, session, call.query.number("token", 1..=u64::MAX)?.map(Revision)))
}

/// Parses `owner=`, a human-readable name for the client.
pub fn owner(call: &mut HttpCall) -> HandlerResult<Box<str>> {
    let owner = call.query.text("owner")?.unwrap_or_default();
    if !owner.is_empty() {
        check_name(&owner).map_err(|detail| bad_query("owner", detail))?;
    }
    Ok(owner.into())
}

/// Parses `note=`, a description that is visible to clients that inspect the object.
pub fn note(call: &mut HttpCall) -> HandlerResult<Box<str>> {
    bounded_text(call, "note")
}

/// Parses `reason=`, which is reported to the clients whose claims are broken.
pub fn reason(call: &mut HttpCall) -> HandlerResult<Box<str>> {
    bounded_text(call, "reason")
}

fn bounded_text(call: &mut HttpCall, name: &'static str) -> HandlerResult<Box<str>> {
    let text = call.query.text(name)?.unwrap_or_default();
    if text.len() > limits::NAME_BYTES {
        return Err(bad_query(name, format!("must be at most {} bytes", limits::NAME_BYTES)));
    }
    Ok(text.into())
}

/// Builds the response that gives a hold's fencing token and how long its session remains valid.
pub fn renewed(done: &AppReply<RenewedHold>) -> Response {
    let RenewedHold { token, valid_for } = done.outcome;
    let body = api::Renewed { valid_for, token: token.0 };
    respond::replayed(respond::json(StatusCode::OK, done.revision, &body), done.replayed)
}
