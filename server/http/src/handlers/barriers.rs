//! Handlers for `/v1/barriers`: create and inspect barriers, open and close gates, enter and leave.

mod body;

use coracle_api::BarrierKind;
use coracle_api::ErrorCode::{
    AlreadyExists, BarrierBroken, BarrierNotFound, BarrierWaiting, MemberNotFound, NotHolder, SessionExpired,
    TooManyWaiters,
};
use coracle_app::resources::barrier::{self as app, BARRIERS, BarrierClaim, BarrierLeft, BarrierSnapshot};
use coracle_recipes::barrier::{Barrier, Config, Create, Kind, MAX_PARTIES, MAX_TIMEOUT_MS};

use crate::handlers::latches;
use crate::handlers::prelude::*;
use crate::handlers::shared::claims::{self, ClaimBody, ClaimOptions, WaitParams};

pub fn group() -> RouteGroup {
    let description = "Gates that block clients until they are opened, and barriers at which parties wait until all \
        have arrived or left.";
    RouteGroup::new("Barriers", description, &[routes]).of_recipe("barriers")
}

fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/barriers", |query, call| OBJECTS.list(query, call), Object(Verb::Read))
            .summary("List barriers.")
            .watches::<api::Barrier>(),
        Endpoint::delete("/v1/barriers", delete_by_prefix, Object(Verb::Purge))
            .summary("Delete all barriers whose names start with a prefix.")
            .deleting_by_prefix("barriers.delete_many"),
        Endpoint::get("/v1/barriers/{name}", show, Object(Verb::Read))
            .summary("Get a barrier with its present and missing parties.")
            .watches::<api::Barrier>()
            .problems(&[BarrierNotFound]),
        Endpoint::put("/v1/barriers/{name}", create, Object(Verb::Configure))
            .summary("Create a barrier, or reconfigure one that has no parties.")
            .audited(Audit::InFile)
            .required_body(r#"{"kind":"cyclic","parties":3}"#)
            .statuses(&[200, 201])
            .problems(&[AlreadyExists]),
        Endpoint::delete("/v1/barriers/{name}", delete, Object(Verb::Purge))
            .summary("Delete a barrier, which breaks it for waiting parties.")
            .audited(Audit::InFile)
            .problems(&[BarrierNotFound]),
        Endpoint::post("/v1/barriers/{name}/enter", enter, Object(Verb::Write))
            .summary("Enter a barrier and wait until all parties have arrived.")
            .description(
                "Without `session`, `ttl` or `hold=true`, `id` is required and the arrival is not attached \
                 to any session. 202 means that the arrival is kept: repeat the request with its \
                 `generation`, on any node.",
            )
            .acquiring()
            .example_query("id=a")
            .problems(&[
                BarrierNotFound,
                BarrierWaiting,
                BarrierBroken,
                MemberNotFound,
                TooManyWaiters,
                AlreadyExists,
            ]),
        Endpoint::post("/v1/barriers/{name}/leave", leave, Object(Verb::Write))
            .summary("Leave a double barrier and wait until all parties have left.")
            .description(
                "A party that is still waiting to enter stops waiting. In a cyclic barrier, that breaks \
                 the barrier for the other parties.",
            )
            .example_query("id=a")
            .statuses(&[200, 202])
            .urgency(Urgency::Exempt)
            .problems(&[BarrierNotFound, NotHolder, SessionExpired, AlreadyExists]),
        Endpoint::post("/v1/barriers/{name}/open", open, Object(Verb::Write))
            .summary("Open a gate, creating it if necessary.")
            .problems(&[AlreadyExists]),
        Endpoint::post("/v1/barriers/{name}/close", close, Object(Verb::Write))
            .summary("Close a gate, creating it if necessary.")
            .problems(&[AlreadyExists]),
        Endpoint::post("/v1/barriers/{name}/await", wait, Object(Verb::Read))
            .summary("Wait until a gate is open.")
            .statuses(&[200, 202])
            .exposing_state()
            .problems(&[BarrierNotFound, BarrierWaiting, AlreadyExists, TooManyWaiters]),
    ]
}

static OBJECTS: ResourceReader<BarrierSnapshot, api::Barrier> =
    ResourceReader { resource: &BARRIERS, to_json: body::barrier, sessions: None };

async fn show(
    name: PathParams<String>,
    query: QueryParams<ReadOrWatch>,
    call: Call,
) -> ApiResult<api::Barrier> {
    OBJECTS.show(name, query, call, app::not_found).await
}

/// The most missing members that a response lists.
const MAX_MISSING: usize = 100;

async fn create(
    PathParams(name): PathParams<String>,
    Write(call, caller, JsonPayload(params)): Write<JsonPayload<api::NewBarrier>>,
) -> ApiResult<api::Barrier> {
    let members = latches::members(call.part_names(&name, &params.members))?;
    let ttl = latches::ttl(params.ttl)?;
    let config = config(&params, members.len() as u64)?;
    let missing = members.iter().take(MAX_MISSING).map(ToString::to_string).collect();
    let create = Create { barrier: name.as_str().into(), config, members, ttl };
    let done = app::create(&call.state, caller, create).await?;
    // If another request has already deleted the barrier, describe it as this request would have created it.
    let snapshot = done.outcome.barrier.clone().unwrap_or_else(|| {
        let generation = done.revision.0;
        let barrier =
            Barrier { config, generation, open: false, waiting: 0, inside: 0, leaving: 0, due: None };
        BarrierSnapshot { barrier, present: Vec::new(), missing, ttl }
    });
    Ok(Reply::written(&done, &body::barrier(&name, snapshot)).created_if(done.outcome.is_new))
}

/// Validates a barrier's configuration. Fields that do not apply to its kind are rejected, not ignored.
fn config(params: &api::NewBarrier, members: u64) -> HandlerResult<Config> {
    let api::NewBarrier { kind, parties, exact, timeout, .. } = *params;
    let parties = match (kind, parties) {
        (BarrierKind::Gate, None) if members == 0 => 0,
        (BarrierKind::Gate, _) => return Err(bad_body("a gate cannot have parties or members")),
        (_, None) if members > 0 => members,
        (_, None) => return Err(bad_body("parties or members is required")),
        (_, Some(parties)) if !(1..=MAX_PARTIES).contains(&parties) => {
            return Err(bad_body(format!("parties: must be an integer min=1 max={MAX_PARTIES}")));
        }
        (_, Some(parties)) if members > 0 && parties != members => {
            return Err(bad_body("parties must equal the number of members"));
        }
        (_, Some(parties)) => parties,
    };

    if exact.is_some() && kind != BarrierKind::Double {
        return Err(bad_body("exact is only for double barriers"));
    }
    let longest = Span::from_millis_saturating(MAX_TIMEOUT_MS);
    let shortest = Span::from_millis_saturating(1);
    if timeout.is_some() && kind != BarrierKind::Cyclic {
        return Err(bad_body("timeout is only for cyclic barriers"));
    }
    if timeout.is_some_and(|timeout| !(shortest..=longest).contains(&timeout)) {
        return Err(bad_body(format!("timeout: min={shortest} max={longest}")));
    }

    let (kind, exact) = match kind {
        BarrierKind::Gate => (Kind::Gate, false),
        BarrierKind::Cyclic => (Kind::Cyclic, false),
        BarrierKind::Double => (Kind::Double, exact.unwrap_or(true)),
    };
    Ok(Config { kind, parties, exact, timeout: timeout.map(|timeout| Millis(timeout.as_millis())) })
}

async fn delete(
    PathParams(name): PathParams<String>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Deleted> {
    Ok(Reply::deleted(&app::delete(&call.state, caller, &name).await?))
}

async fn delete_by_prefix(
    QueryParams(DeletePrefix(prefix)): QueryParams<DeletePrefix>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Deleted> {
    Ok(Reply::deleted(&app::delete_prefix(&call.state, &caller, &prefix).await?))
}

async fn open(PathParams(name): PathParams<String>, write: Write) -> ApiResult<api::Gate> {
    set_open(write, &name, true).await
}

async fn close(PathParams(name): PathParams<String>, write: Write) -> ApiResult<api::Gate> {
    set_open(write, &name, false).await
}

async fn set_open(Write(call, caller, ()): Write, name: &str, open: bool) -> ApiResult<api::Gate> {
    let done = app::set_open(&call.state, caller, name, open).await?;
    Ok(Reply::written(&done, &api::Gate { open, revision: done.revision.0 }))
}

params! { struct AwaitParams {
    wait: Option<Span> = WAIT,
    keep: bool = claims::KEEP,
    /// Succeed if the gate was open at any time after this revision.
    after: Option<Revision>,
}}

/// Returns 200 if the gate is open, or was open at any time since the request arrived (or since `after`). On timeout it
/// returns 409, or 202 with `keep=true`.
async fn wait(
    PathParams(name): PathParams<String>,
    QueryParams(AwaitParams { wait, keep, after }): QueryParams<AwaitParams>,
    call: Call,
) -> ApiResult<api::Gate> {
    let deferred =
        app::wait(&call.state, &call.plain_caller(), &name, after, wait.unwrap_or_default(), keep).await?;
    Ok(Reply::deferred(deferred, |(open, revision): (bool, Revision)| {
        let status = if open { StatusCode::OK } else { StatusCode::ACCEPTED };
        Reply::read(revision, &api::Gate { open, revision: revision.0 }).status(status)
    }))
}

const ID: Param =
    name().description("The party's ID, which counts once per generation. Defaults to the session ID.");
const GENERATION: Param =
    positive().description("When repeating a request, the `generation` from the previous response.");

params! { struct EnterParams {
    id: Option<String> = ID,
    wait: Option<Span> = WAIT,
    keep: bool = claims::KEEP,
    generation: Option<u64> = GENERATION,
    lifetime: Lifetime = param().when(|input| input.query.has(&["session", "ttl", "hold"])),
    claim: ClaimName,
}}

async fn enter(
    PathParams(barrier): PathParams<Box<str>>,
    QueryParams(EnterParams { id, wait, keep, generation, lifetime, claim }): QueryParams<EnterParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<ClaimBody<api::Entered, api::Entering>> {
    let id = id.map(|id| call.party_id(&barrier, &id)).transpose()?;
    let new = if call.query.has(&["hold"]) { ClaimOptions::new } else { ClaimOptions::with_optional_session };
    let options = new(&WaitParams { wait, keep }, lifetime, claim)?;
    let entering = BarrierClaim::new(barrier, id, options.attach(), options.waits(), generation)?;
    claims::make_claim(call, caller, options, entering).await
}

params! { struct LeaveParams {
    id: Option<String> = ID,
    /// The session with which the party entered.
    session: Option<SessionId>,
    wait: Option<Span> = WAIT,
    generation: Option<u64> = GENERATION,
    /// Once no party is inside, fail with `barrier_broken` if one has failed, or was removed with its session. That is the
    /// default for a party that has not failed. With an explicit `true`, a party that was only waiting fails too.
    strict: Option<bool> = param().problems(&[ErrorCode::BarrierBroken]),
    /// The party has not finished its work, so the other parties of this generation fail to leave. Also set it to withdraw a
    /// waiting party, which may have just been admitted.
    failed: bool,
    claim: ClaimName,
}}

/// Leaves immediately. Returns 200 once all parties have left, and 202 while others are still inside.
async fn leave(
    PathParams(barrier): PathParams<Box<str>>,
    QueryParams(params): QueryParams<LeaveParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Leaving> {
    let id = params.id.map(|id| call.party_id(&barrier, &id)).transpose()?;
    let claim = app::leave_claim(barrier, id, params.session, params.generation, params.failed)?;
    let caller = params.claim.add_to(caller);
    let wait = params.wait.unwrap_or_default();
    let deferred = app::leave(&call.state, caller, claim, wait, params.strict).await?;
    Ok(Reply::deferred(deferred, |done: AppReply<BarrierLeft>| {
        let BarrierLeft { generation, inside, all_left: all_are_out } = done.outcome;
        let status = if all_are_out { StatusCode::OK } else { StatusCode::ACCEPTED };
        Reply::written(&done, &api::Leaving { generation, inside }).status(status)
    }))
}
