//! Parses the parameters that all claims share, makes the claim, and builds the response. Also renews and transfers
//! holds.

use coracle_api::HoldFrame;
use coracle_app::App;
use coracle_app::auth::AuthRequirement;
use coracle_app::calendar::instant;
use coracle_app::claim::{Claim, ClaimResult, WaitOptions, WaitPosition};
use coracle_app::resources::holder::{self, HoldKind, HoldRef, RenewedHold};
use coracle_store::auth::SessionAccess;
use coracle_store::{Attach, limits};
use schemars::JsonSchema;
use serde::Serialize;

use crate::endpoint::operation::{Describe, Operation, schema_of};
use crate::handlers::prelude::*;
use crate::handlers::shared::holds;
use crate::request::lifetime::Hold;
use crate::response::frame::FrameBuffer;
use crate::response::wire;

/// The JSON body of the response to a claim.
pub enum ClaimBody<G, Q = api::Waiting> {
    Granted(G),
    /// The claim keeps its position in the wait queue. The status is 202.
    Queued(Q),
}

impl<G: JsonSchema, Q: JsonSchema> Describe for ApiResult<ClaimBody<G, Q>> {
    fn describe(operation: &mut Operation) {
        operation.reply = Some(schema_of::<G>());
        operation.other_responses.push((202, Content::Json(schema_of::<Q>())));
    }
}

/// Builds the HTTP responses for one kind of claim.
pub trait ClaimResponse: Claim + Sized {
    type Granted: 'static;
    type Queued: QueuedBody<Self>;

    /// Builds the response for a claim whose wait has ended, as of `revision`.
    fn granted(revision: Revision, grant: &Self::Grant, valid_for: Span) -> Reply<Self::Granted>;

    /// Returns the stream frame that ends the wait: `Acquired`, or `Lost` if the claim has failed.
    fn grant_frame(grant: &Self::Grant, valid_for: Span) -> HoldFrame;
}

/// The JSON body for a claim `C` that keeps its position in the wait queue.
pub trait QueuedBody<C: Claim>: Serialize + 'static {
    fn new(app: &App, place: &C::Position, wait_position: WaitPosition, valid_for: Span) -> Self;
}

impl<C: Claim> QueuedBody<C> for api::Waiting {
    fn new(_: &App, _: &C::Position, wait_position: WaitPosition, valid_for: Span) -> Self {
        let WaitPosition { session, position, blockers, closed_until } = wait_position;
        let blockers = blockers.iter().map(wire::blocker).collect();
        let closed_until = closed_until.map(instant);
        Self { session: wire::session(session), position, valid_for, blockers, closed_until }
    }
}

pub const KEEP: Param = param().description(
    "If the wait times out, return 202 and keep the position in the wait queue, instead of returning 409.",
);
pub const OWNER: Param = text(0, limits::NAME_BYTES)
    .description("Human-readable name of the client.")
    .check(|owner| if owner.is_empty() { Ok(()) } else { check_name(owner) });
pub const NOTE: Param = text(0, limits::NAME_BYTES)
    .description("Free-form description of this claim, visible to clients that inspect the object.");
pub const REASON: Param = text(0, limits::NAME_BYTES)
    .description("Free-form explanation, which is included in the events.")
    .example("stuck");
pub const SESSION: Param = param().description("The session that holds the claim.");
pub const TO: Param = param().description("The session to transfer to.");
pub const TOKEN: Param = positive().description("Proceed only if the hold has this fencing token.");

params! {
    struct WaitParams {
        wait: Option<Span> = WAIT,
        keep: bool = KEEP.requires("ttl=1m"),
    }

    /// Identifies an existing claim.
    struct ClaimRef {
        session: SessionId = SESSION,
        token: Option<Revision> = TOKEN,
        claim: ClaimName,
    }

    struct TransferParams {
        session: SessionId = SESSION,
        token: Option<Revision> = TOKEN,
        to: SessionId = TO,
    }
}

/// The options that every claim has.
pub struct ClaimOptions {
    wait_options: WaitOptions,
    hold: Option<Hold>,
    name: ClaimName,
}

impl ClaimOptions {
    pub fn new(waiting: &WaitParams, lifetime: Lifetime, name: ClaimName) -> HandlerResult<Self> {
        if !lifetime.is_given() {
            return Err(bad_query("session", "one of session, ttl and hold=true is required"));
        }
        Self::with_optional_session(waiting, lifetime, name)
    }

    pub fn with_optional_session(
        &WaitParams { wait, keep }: &WaitParams,
        Lifetime { attach, private, hold }: Lifetime,
        name: ClaimName,
    ) -> HandlerResult<Self> {
        if keep && hold.is_some() {
            let why =
                "cannot be combined with hold, because the connection keeps the position in the wait queue";
            return Err(bad_query("keep", why));
        }
        name.only_if(private.is_none())?;
        Ok(Self { wait_options: WaitOptions { attach, private, wait, keep }, hold, name })
    }

    /// Returns the session that the claim is attached to.
    pub fn attach(&self) -> Attach {
        self.wait_options.attach.clone()
    }

    /// Like [`Self::attach`]. A private session is named after the claim's owner.
    pub fn attach_as(&self, owner: &str) -> Attach {
        let mut attach = self.attach();
        if let Attach::Private(open) = &mut attach {
            open.name = owner.into();
        }
        attach
    }

    /// Whether the claim joins the wait queue if it is not granted immediately.
    pub fn waits(&self) -> bool {
        let WaitOptions { keep, wait, .. } = self.wait_options;
        keep || wait.map_or(self.hold.is_some(), |wait| !wait.is_zero())
    }
}

/// Makes a claim. The response is immediate, deferred until the wait ends, or a stream with `hold=true`.
pub async fn make_claim<C: ClaimResponse>(
    call: Call,
    caller: Caller,
    options: ClaimOptions,
    claim: C,
) -> ApiResult<ClaimBody<C::Granted, C::Queued>> {
    let ClaimOptions { wait_options, hold, name } = options;
    let caller = name.add_to(caller);
    let name = name.recorded();
    let prepared = holds::prepare(&call, hold)?;
    let app = call.state.app.clone();

    if let Some(prepared) = prepared {
        let stream = app.hold(caller, prepared.hold, &wait_options, prepared.slot, claim).await?;
        let write_grant = |frames: &mut FrameBuffer, (grant, valid_for): (C::Grant, Span)| {
            let frame = C::grant_frame(&grant, valid_for);
            frames.object(if matches!(frame, HoldFrame::Acquired(_)) { "acquired" } else { "lost" }, &frame);
        };
        return Ok(holds::response(prepared.client, stream.revision, stream.outcome, write_grant).into());
    }

    let deferred = app.claim(caller, wait_options, claim).await?;
    Ok(Reply::deferred(deferred, move |done: AppReply<ClaimResult<C>>| {
        let AppReply { revision, replayed, outcome } = done;
        let (reply, valid) = match outcome {
            ClaimResult::Granted(grant, valid) => {
                (C::granted(revision, &grant, valid.valid_for).widen(ClaimBody::Granted), valid)
            }
            ClaimResult::Queued(place, wait_position, valid) => {
                let body = C::Queued::new(&app, &place, wait_position, valid.valid_for);
                (Reply::read(revision, &body).status(StatusCode::ACCEPTED).widen(ClaimBody::Queued), valid)
            }
        };
        reply.replayed(replayed).waited(valid.waited).header(respond::CLAIM, name)
    }))
}

fn hold_kind(call: &Context) -> HoldKind {
    match call.endpoint.recipe {
        coracle_recipes::semaphore::NAME => HoldKind::Semaphore,
        coracle_recipes::election::NAME => HoldKind::Election,
        _ => HoldKind::Lock,
    }
}

/// Renews the session, if it holds the named resource.
pub async fn renew(
    PathParams(name): PathParams<Box<str>>,
    QueryParams(ClaimRef { session, token, claim }): QueryParams<ClaimRef>,
    call: Call,
) -> ApiResult<api::Renewed> {
    let caller = claim.add_to(call.plain_caller());
    // Renewals bypass the log, where the session of every other request is checked.
    call.auth.authorize(&call.state, AuthRequirement::Session(session, SessionAccess::Renew)).await?;
    let hold = HoldRef { kind: hold_kind(&call), name, session, token };
    Ok(renewed(&holder::renew(&call.state, &caller, &hold).await?))
}

/// Transfers the session's hold on the named resource to the session in `to=`.
pub async fn transfer(
    PathParams(name): PathParams<Box<str>>,
    QueryParams(TransferParams { session, token, to }): QueryParams<TransferParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Renewed> {
    let hold = HoldRef { kind: hold_kind(&call), name, session, token };
    Ok(renewed(&holder::transfer(&call.state, caller, hold, to).await?))
}

/// Builds the response that gives a hold's fencing token and how long its session remains valid.
pub fn renewed(done: &AppReply<RenewedHold>) -> Reply<api::Renewed> {
    let RenewedHold { token, valid_for } = done.outcome;
    Reply::written(done, &api::Renewed { valid_for, token: token.0 })
}
