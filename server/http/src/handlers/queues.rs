//! Handlers for `/v1/queues`: inspect, configure and control queues. Messages and deliveries are in submodules.

pub mod body;
pub mod bounds;
mod bulk;
pub mod config;
pub mod delivered;
pub mod flow;
mod messages;
pub mod receipt;
pub mod receive;
mod selector;
pub mod send;

use coracle_api::ErrorCode::{
    NotConsumer, NotImplemented, QueueKindMismatch, QueueNotEmpty, QueueNotFound, SessionExpired,
};
use coracle_api::queue as wire;
use coracle_app::resources::queue::{self as app, QUEUE, QUEUES, QueueSnapshot};
use coracle_app::resources::topic::TOPICS;
use coracle_recipes::queue::barrier::{Control, ControlAction, OnBreak};
use coracle_recipes::queue::{self, MAX_DURATION};
use coracle_store::Store;

use crate::handlers::prelude::*;
use crate::handlers::shared::claims;
use crate::handlers::shared::settings::{self, SettingsBody, SettingsParams};
use crate::response::wire::session;

pub fn group() -> RouteGroup {
    let description = "Ordered messages, delivered to the receiver that has waited longest and acknowledged by \
        receipt. A barrier queue holds its messages until a condition is met, then releases them \
        together.";
    RouteGroup::new(
        "Queues",
        description,
        &[routes, messages::routes, send::routes, receive::routes, receipt::routes, bulk::routes],
    )
    .of_recipe("queues")
}

fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/queues", |query, call| MANY.list(query, call), Object(Verb::Read))
            .summary("List queues.")
            .with_values()
            .param_description(
                "attention",
                "Include only queues that are paused, or have a problem such as dead letters, a hung \
                 delivery or no consumer.",
            )
            .watches::<wire::QueueInfo>(),
        Endpoint::get("/v1/queues/{name}", show, Object(Verb::Read))
            .summary("Get a queue's configuration, message counts and waiting receivers.")
            .with_values()
            .watches::<wire::QueueInfo>()
            .problems(&[QueueNotFound]),
        Endpoint::get("/v1/queues/{name}/sources", sources, Object(Verb::Read))
            .summary("List the subscriptions that forward into a queue."),
        Endpoint::put("/v1/queues/{name}", configure, Object(Verb::Configure))
            .summary("Create a queue, or change its settings.")
            .audited(Audit::InFile)
            .with_values()
            .example_body(r#"{"visibility":"1m","max_deliveries":3}"#)
            .statuses(&[200, 201])
            .problems(&[QueueNotEmpty, QueueKindMismatch, NotImplemented]),
        Endpoint::post("/v1/queues/{name}/flow", change_flow, Object(Verb::Configure))
            .summary("Change a queue's flow control, and keep its other settings.")
            .audited(Audit::InFile)
            .with_values()
            .example_body(r#"{"max_in_flight":20}"#)
            .problems(&[QueueKindMismatch, NotImplemented]),
        Endpoint::delete("/v1/queues/{name}", delete, Object(Verb::Purge))
            .summary("Delete a queue with all its messages.")
            .audited(Audit::InFile)
            .problems(&[QueueNotFound, QueueNotEmpty]),
        Endpoint::post("/v1/queues/{name}/open", open, Object(Verb::Read))
            .summary("Resume delivery, or signal or release the filling generation of a barrier queue.")
            .audited(Audit::InFile)
            .problems(&[QueueKindMismatch]),
        Endpoint::post("/v1/queues/{name}/close", close, Object(Verb::Configure))
            .summary("Pause delivery while still accepting messages.")
            .audited(Audit::InFile),
        Endpoint::post("/v1/queues/{name}/break", break_generation, Object(Verb::Break))
            .summary("End the filling generation without releasing it.")
            .audited(Audit::InFile)
            .problems(&[QueueKindMismatch]),
        Endpoint::post("/v1/queues/{name}/transfer", transfer, Object(Verb::Write))
            .summary("Make another session the single active consumer.")
            .problems(&[NotConsumer, SessionExpired]),
    ]
}

static MANY: ResourceReader<QueueSnapshot, wire::QueueInfo> =
    ResourceReader { resource: &QUEUES, to_json: body::queue, sessions: None };
static ONE: ResourceReader<QueueSnapshot, wire::QueueInfo> =
    ResourceReader { resource: &QUEUE, to_json: body::queue, sessions: None };

/// A duration from `least` to the longest that a queue allows.
const fn duration_from(least: Millis) -> Param {
    duration(Span::from_millis_saturating(least.0), Span::from_millis_saturating(MAX_DURATION.0))
}

async fn show(
    name: PathParams<String>,
    query: QueryParams<ReadOrWatch>,
    call: Call,
) -> ApiResult<wire::QueueInfo> {
    ONE.show(name, query, call, app::not_found).await
}

async fn sources(
    PathParams(name): PathParams<String>,
    QueryParams(freshness): QueryParams<Freshness>,
    call: Call,
) -> ApiResult<wire::Sources> {
    call.await_freshness(&TOPICS.selection("")?, freshness).await?;

    let revision = call.state.revision();
    let sources = app::sources(&call.state, &name, &call.auth.read_filter()).await;
    Ok(Reply::read(revision, &sources))
}

async fn configure(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<SettingsParams>,
    Write(call, caller, body): Write<SettingsBody<wire::QueueSpec>>,
) -> ApiResult<wire::QueueInfo> {
    let patch = body.with(params)?;
    let read = |store: &Store| queue::config(store.view(), &name);
    let write = |caller, stored| {
        let wanted = config::changed(&call.state, &name, stored, &patch);
        async {
            let (config, flow) = wanted?;
            Ok(app::configure(&call.state, caller, &name, config, flow).await?)
        }
    };

    let done = settings::change(&call.state, &caller, queue::settings_key(&name), read, write).await?;
    let is_new = done.outcome.is_new;
    let done = done.map(|configured| body::queue(&name, configured.queue));
    Ok(Reply::written(&done, &done.outcome).created_if(is_new))
}

async fn change_flow(
    PathParams(name): PathParams<String>,
    Write(call, caller, JsonPayload(wanted)): Write<JsonPayload<wire::QueueFlow>>,
) -> ApiResult<wire::QueueInfo> {
    let mut flow = flow::from_json(wanted)?;
    if let Some(queue::RateChange::To(rate)) = flow.rate.as_mut().filter(|_| wanted.burst.is_none()) {
        rate.burst = app::own_burst(&call.state, &caller, &name).await?.unwrap_or(rate.burst);
    }

    let done =
        app::change_flow(&call.state, caller, &name, flow).await?.map(|it| body::queue(&name, it.queue));
    Ok(Reply::written(&done, &done.outcome))
}

async fn delete(
    PathParams(name): PathParams<String>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Deleted> {
    Ok(Reply::deleted(&app::delete(&call.state, caller, &name).await?))
}

params! { struct TransferParams {
    session: SessionId = claims::SESSION,
    to: SessionId = claims::TO,
}}

async fn transfer(
    PathParams(name): PathParams<String>,
    QueryParams(TransferParams { session: from, to }): QueryParams<TransferParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<wire::Consuming> {
    let done = app::transfer(&call.state, caller, &name, (from, to)).await?;
    let body = wire::Consuming { consumer: session(to), valid_for: done.outcome, revision: done.revision.0 };
    Ok(Reply::written(&done, &body))
}

const TOKEN: Param = positive().description("The fencing token of the claim named in `barrier.guard`.");

params! { struct OpenParams {
    /// The signal to send to the filling generation.
    signal: Option<Box<str>> = name().example("go"),
    /// Release the filling generation now, regardless of its conditions.
    now: bool,
    token: Option<Revision> =
        TOKEN.when(|it| it.query.has(&["signal"]) || it.query.peek_flag("now") == Some(true)).requires("now=true"),
}}

async fn open(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<OpenParams>,
    write: Write,
) -> ApiResult<wire::Controlled> {
    let act = match (params.signal, params.now) {
        (Some(_), true) => return Err(bad_query("now", "cannot be combined with signal")),
        (Some(signal), false) => ControlAction::Signal(signal),
        (None, true) => ControlAction::Open,
        (None, false) => return pause(write, &name, false).await,
    };
    control(write, Control { queue: name.into(), token: params.token, act }).await
}

async fn close(PathParams(name): PathParams<String>, write: Write) -> ApiResult<wire::Controlled> {
    pause(write, &name, true).await
}

words!(OnBreak { "carry_over" => CarryOver, "dead_letter" => DeadLetter, "drop" => Drop });

params! { struct BreakParams {
    reason: Box<str> = claims::REASON,
    token: Option<Revision> = TOKEN,
    /// What to do with the generation's items.
    items: Option<OnBreak>,
}}

async fn break_generation(
    PathParams(queue): PathParams<Box<str>>,
    QueryParams(params): QueryParams<BreakParams>,
    write: Write,
) -> ApiResult<wire::Controlled> {
    let act = ControlAction::Break(params.reason, params.items);
    control(write, Control { queue, token: params.token, act }).await
}

async fn pause(Write(call, caller, ()): Write, name: &str, paused: bool) -> ApiResult<wire::Controlled> {
    let done = app::pause(&call.state, caller, name, paused).await?;
    Ok(Reply::written(&done, &body::paused(&done, paused)))
}

async fn control(Write(call, caller, ()): Write, control: Control) -> ApiResult<wire::Controlled> {
    let done = app::control(&call.state, caller, control).await?;
    Ok(Reply::written(&done, &body::controlled(&done)))
}
