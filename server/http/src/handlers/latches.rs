//! Handlers for `/v1/latches`: create, count down, await and delete latches.

use coracle_api::ErrorCode::{AlreadyExists, LatchClosed, LatchNotFound, MemberNotFound, TooManyWaiters};
use coracle_app::resources::latch::{self as app, LATCHES, LatchCountedDown, LatchSnapshot};
use coracle_recipes::latch::{CountDown, Create, Latch, MAX_COUNT};
use coracle_recipes::{IDLE_TTL_RANGE_MS, MAX_DECLARED_MEMBERS};

use crate::handlers::prelude::*;
use crate::handlers::shared::claims::KEEP;
use crate::request::names::check_names;
use crate::response::wire;

pub fn group() -> RouteGroup {
    let description = "One-time countdowns that release all waiters when they reach zero.";
    RouteGroup::new("Latches", description, &[routes]).of_recipe("latches")
}

fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/latches", |query, call| OBJECTS.list(query, call), Object(Verb::Read))
            .summary("List latches.")
            .watches::<api::Latch>(),
        Endpoint::delete("/v1/latches", delete_by_prefix, Object(Verb::Purge))
            .summary("Delete all latches whose names start with a prefix.")
            .deleting_by_prefix("latches.delete_many"),
        Endpoint::get("/v1/latches/{name}", show, Object(Verb::Read))
            .summary("Get a latch and the members that have not counted down.")
            .watches::<api::Latch>()
            .problems(&[LatchNotFound]),
        Endpoint::put("/v1/latches/{name}", create, Object(Verb::Configure))
            .summary("Create a latch with a count, or with the members that must count down.")
            .audited(Audit::InFile)
            .required_body(r#"{"count":3}"#)
            .statuses(&[200, 201])
            .problems(&[AlreadyExists]),
        Endpoint::delete("/v1/latches/{name}", delete, Object(Verb::Purge))
            .summary("Delete a latch.")
            .audited(Audit::InFile)
            .problems(&[LatchNotFound]),
        Endpoint::post("/v1/latches/{name}/count_down", count_down, Object(Verb::Write))
            .summary("Count a latch down by one.")
            .problems(&[LatchNotFound, MemberNotFound]),
        Endpoint::post("/v1/latches/{name}/await", wait, Object(Verb::Read))
            .summary("Wait until a latch is open.")
            .statuses(&[200, 202])
            .exposing_state()
            .problems(&[LatchNotFound, LatchClosed, TooManyWaiters]),
    ]
}

static OBJECTS: ResourceReader<LatchSnapshot, api::Latch> =
    ResourceReader { resource: &LATCHES, to_json, sessions: None };

async fn show(
    name: PathParams<String>,
    query: QueryParams<ReadOrWatch>,
    call: Call,
) -> ApiResult<api::Latch> {
    OBJECTS.show(name, query, call, app::not_found).await
}

async fn create(
    PathParams(name): PathParams<String>,
    Write(call, caller, JsonPayload(config)): Write<JsonPayload<api::LatchConfig>>,
) -> ApiResult<api::Latch> {
    let members = members(call.part_names(&name, &config.members))?;
    let ttl = ttl(config.ttl)?;
    let count = match config.count {
        None if members.is_empty() => return Err(bad_body("count or members is required")),
        None => members.len() as u64,
        Some(count) if !members.is_empty() && count != members.len() as u64 => {
            return Err(bad_body("count must equal the number of members"));
        }
        Some(count) if !(1..=MAX_COUNT).contains(&count) => {
            return Err(bad_body(format!("count: must be an integer min=1 max={MAX_COUNT}")));
        }
        Some(count) => count,
    };

    let create = Create { latch: name.as_str().into(), count, members, ttl };
    let done = app::create(&call.state, caller, create).await?;
    Ok(Reply::written(&done, &to_json(&name, done.outcome.latch.clone())).created_if(done.outcome.is_new))
}

/// Validates the declared members of a latch or barrier, and sorts them.
pub fn members(names: Vec<String>) -> HandlerResult<Vec<Box<str>>> {
    let mut members = check_names("members", names, MAX_DECLARED_MEMBERS)?;
    members.sort();
    Ok(members)
}

/// Validates the `ttl` of a latch or barrier: how long it is kept after its last use.
pub fn ttl(ttl: Option<Span>) -> HandlerResult<Option<Millis>> {
    match ttl.map(Span::as_millis) {
        Some(ttl) if !IDLE_TTL_RANGE_MS.contains(&ttl) => {
            let [least, most] =
                [*IDLE_TTL_RANGE_MS.start(), *IDLE_TTL_RANGE_MS.end()].map(Span::from_millis_saturating);
            Err(bad_body(format!("ttl: out of range min={least} max={most}")))
        }
        ttl => Ok(ttl.map(Millis)),
    }
}

params! { struct CountDownParams {
    /// Identifies the client that counts down. Each ID counts only once.
    id: String = name(),
}}

async fn count_down(
    PathParams(latch): PathParams<Box<str>>,
    QueryParams(params): QueryParams<CountDownParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::CountedDown> {
    let id = call.party_id(&latch, &params.id)?;
    let done = app::count_down(&call.state, caller, CountDown { latch, id }).await?;
    let LatchCountedDown { latch: Latch { count, left }, counted } = done.outcome;
    Ok(Reply::written(&done, &api::CountedDown { count, left, counted, revision: done.revision.0 }))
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

params! { struct AwaitParams {
    wait: Option<Span> = WAIT,
    keep: bool = KEEP,
}}

/// Returns 200 once the latch is open. On timeout it returns 409, or 202 with `keep=true`.
async fn wait(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<AwaitParams>,
    call: Call,
) -> ApiResult<api::Latch> {
    let wait = params.wait.unwrap_or_default();
    let deferred = app::wait(&call.state, &call.plain_caller(), &name, wait, params.keep).await?;
    Ok(Reply::deferred(deferred, move |(snapshot, revision): (LatchSnapshot, Revision)| {
        let status = if snapshot.latch.left == 0 { StatusCode::OK } else { StatusCode::ACCEPTED };
        Reply::read(revision, &to_json(&name, snapshot)).status(status)
    }))
}

fn to_json(name: &str, snapshot: LatchSnapshot) -> api::Latch {
    let LatchSnapshot { latch: Latch { count, left }, missing, ttl } = snapshot;
    api::Latch { name: name.to_owned(), count, left, open: left == 0, missing, ttl: ttl.map(wire::span) }
}
