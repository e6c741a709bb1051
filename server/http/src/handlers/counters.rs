//! Handlers for `/v1/counters`: add to, set, read and delete counters.

use bytes::Bytes;
use coracle_app::resources::counter::{self as app, COUNTERS, CounterUpdate};
use coracle_recipes::counter::{Add, Counter, MAX, MIN, Set};
use coracle_store::command::Precondition;

use crate::handlers::prelude::*;
use crate::handlers::shared::objects::RawReadParams;
use crate::request::query;

pub fn group() -> RouteGroup {
    let description = "Atomic counters with optional bounds, also usable for allocating blocks of IDs.";
    RouteGroup::new("Counters", description, &[routes]).of_recipe("counters")
}

fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/counters", |query, call| OBJECTS.list(query, call), Object(Verb::Read))
            .summary("List counters.")
            .watches::<api::Counter>(),
        Endpoint::delete("/v1/counters", delete_by_prefix, Object(Verb::Purge))
            .summary("Delete all counters whose names start with a prefix.")
            .deleting_by_prefix("counters.delete_many"),
        Endpoint::get("/v1/counters/{name}", show, Object(Verb::Read))
            .summary("Read a counter, which is 0 if it was never written.")
            .watches::<api::Counter>()
            .responds(200, Content::Text(api::TEXT)),
        Endpoint::put("/v1/counters/{name}", set, Object(Verb::Write))
            .summary("Set a counter.")
            .description("The body is the number, as text.")
            .example_body("42")
            .problems(&[ErrorCode::RevisionMismatch]),
        Endpoint::delete("/v1/counters/{name}", delete, Object(Verb::Purge))
            .summary("Delete a counter, which resets it to 0.")
            .audited(Audit::InFile)
            .problems(&[ErrorCode::RevisionMismatch]),
        Endpoint::post("/v1/counters/{name}/add", add, Object(Verb::Write))
            .summary("Add to a counter.")
            .description(
                "After `delta=100`, the numbers from `previous + 1` to `value` belong to the caller alone.",
            )
            .problems(&[ErrorCode::OutOfRange]),
    ]
}

static OBJECTS: ResourceReader<Counter, api::Counter> =
    ResourceReader { resource: &COUNTERS, to_json, sessions: None };

async fn show(
    PathParams(name): PathParams<String>,
    QueryParams(RawReadParams { format, mode }): QueryParams<RawReadParams>,
    mut call: Call,
) -> ApiResult<api::Counter> {
    if let Some(watch) = mode.watch {
        return OBJECTS.watch(call, watch, Some(name), String::new()).await.map(Reply::from);
    }
    if let Some(unchanged) = call.prepare_read(COUNTERS.selection(&name)?, mode.read).await? {
        return Ok(unchanged.into());
    }
    let (counter, revision) = app::read(&call.state, &name);
    let mut reply = if format.is_raw() {
        respond::text(revision, counter.value.to_string()).into()
    } else {
        Reply::read(revision, &to_json(&name, counter))
    };
    reply.headers_mut().insert(header::ETAG, respond::etag(counter.revision));
    Ok(reply)
}

const AMOUNT: Param = Param::new(Kind::Integer(MIN, MAX));

params! { struct AddParams {
    /// The amount to add, or to subtract if negative. Defaults to 1.
    delta: Option<i64> = AMOUNT,
    /// Reject the request if the counter would fall below this value.
    min: Option<i64> = AMOUNT.example("-5"),
    /// Reject the request if the counter would rise above this value.
    max: Option<i64> = AMOUNT.example("100"),
}}

async fn add(
    PathParams(counter): PathParams<Box<str>>,
    QueryParams(params): QueryParams<AddParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Counted> {
    let delta = params.delta.unwrap_or(1);
    let min = params.min;
    let max = params.max;
    Ok(counted(&app::add(&call.state, caller, Add { counter, delta, min, max }).await?))
}

async fn set(
    PathParams(counter): PathParams<Box<str>>,
    QueryParams(precondition): QueryParams<Precondition>,
    Write(call, caller, bytes): Write<Bytes>,
) -> ApiResult<api::Counted> {
    let text = coracle_api::text::decode(&bytes).unwrap_or_default();
    let value = query::integer(text.trim().as_bytes()).filter(|value| (MIN..=MAX).contains(value));
    let Some(value) = value else {
        return Err(bad_body(format!("the body must be an integer min={MIN} max={MAX}")));
    };
    Ok(counted(&app::set(&call.state, caller, Set { counter, value, precondition }).await?))
}

async fn delete(
    PathParams(name): PathParams<String>,
    QueryParams(precondition): QueryParams<Precondition>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Counted> {
    Ok(counted(&app::delete(&call.state, caller, &name, precondition).await?))
}

async fn delete_by_prefix(
    QueryParams(DeletePrefix(prefix)): QueryParams<DeletePrefix>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Deleted> {
    Ok(Reply::deleted(&app::delete_prefix(&call.state, &caller, &prefix).await?))
}

fn to_json(name: &str, counter: Counter) -> api::Counter {
    api::Counter { name: name.to_owned(), value: counter.value, mod_revision: counter.revision.0 }
}

fn counted(done: &AppReply<CounterUpdate>) -> Reply<api::Counted> {
    let CounterUpdate { value, previous } = done.outcome;
    Reply::written(done, &api::Counted { value, previous, revision: done.revision.0 })
}
