//! Handlers for `/v1/queues`: inspect, configure and control queues, and settle deliveries. Sending, receiving,
//! browsing and redriving messages are in submodules.

mod body;
mod config;
mod flow;
mod messages;
mod receipt;
mod receive;
mod redrive;
mod send;

use coracle_api::{Receipts, Span, queue as wire};
use coracle_app::resources::queue::{self as app, QUEUE, QUEUES, QueueSnapshot};
use coracle_recipes::queue::barrier::{Control, ControlAction, OnBreak};
use coracle_recipes::queue::{self, MAX_DURATION, MIN_VISIBILITY, Nack};
use coracle_store::{Millis, Revision, View};
use http::StatusCode;

use crate::handlers::shared::claims;
use crate::handlers::shared::objects::ResourceReader;
use crate::request::call::{HttpCall, check_name};
use crate::request::names::NAME_SEGMENT;
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::respond;

pub use messages::{message, messages, remove};
pub use receipt::parse_receipt;
pub use receive::receive;
pub use redrive::redrive;
pub use send::{check_headers as headers, send};

static MANY: ResourceReader<QueueSnapshot, wire::QueueV2> =
    ResourceReader { resource: &QUEUES, to_json: body::queue, sessions: None };
static ONE: ResourceReader<QueueSnapshot, wire::QueueV2> =
    ResourceReader { resource: &QUEUE, to_json: body::queue, sessions: None };

/// The allowed range of a queue duration whose minimum is `least`.
fn duration_range(least: Millis) -> std::ops::RangeInclusive<Span> {
    Span::from_millis_saturating(least.0)..=Span::from_millis_saturating(MAX_DURATION.0)
}

/// `GET /v1/queues`
pub async fn list(call: HttpCall) -> HandlerResult {
    MANY.list(call).await
}

/// `GET /v1/queues/{q}`
pub async fn show(call: HttpCall) -> HandlerResult {
    ONE.get_one(call, app::not_found).await
}

/// `POST /v1/queues/{q}/ack`
pub async fn ack(mut call: HttpCall) -> HandlerResult {
    let (receipts, bytes) = receipt::parse_receipts(&mut call).await?;
    let caller = call.write_caller(&bytes)?;
    let settled = app::ack(&call.state, caller, receipts.clone()).await?;
    Ok(respond::write_result(&settled, StatusCode::OK, &body::settled(&receipts, &settled)))
}

/// `POST /v1/queues/{q}/nack`
pub async fn nack(mut call: HttpCall) -> HandlerResult {
    let delay = call.query.span("delay", duration_range(Millis(0)))?;
    let is_counted = call.query.flag("count")?.unwrap_or(true);
    let fatal = call.query.flag("fatal")?.unwrap_or(false);
    let reason = claims::reason(&mut call)?;
    if fatal && delay.is_some() {
        return Err(bad_query("delay", "cannot be combined with fatal"));
    }
    let (receipts, bytes) = receipt::parse_receipts(&mut call).await?;
    let delay = delay.map(|delay| Millis(delay.as_millis()));
    let nack = Nack { delay, uncounted: !is_counted, fatal, reason };
    let caller = call.write_caller(&bytes)?;
    let settled = app::nack(&call.state, caller, receipts.clone(), nack).await?;
    Ok(respond::write_result(&settled, StatusCode::OK, &body::settled(&receipts, &settled)))
}

/// `POST /v1/queues/{q}/renew`
pub async fn renew(mut call: HttpCall) -> HandlerResult {
    let visibility = call.query.span("visibility", duration_range(MIN_VISIBILITY))?;
    let (receipts, bytes) = receipt::parse_receipts(&mut call).await?;
    let visibility = visibility.map(|span| Millis(span.as_millis()));
    let caller = call.write_caller(&bytes)?;
    let settled = app::renew(&call.state, caller, receipts.clone(), visibility).await?;
    Ok(respond::write_result(&settled, StatusCode::OK, &body::settled(&receipts, &settled)))
}

/// `GET /v1/queues/{q}/receipts`
pub async fn receipts(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let session = call.receipts_session(&QUEUES.selection(&name)?).await?;
    let (receipts, revision) = app::receipts(&call.state, &name, session)?;
    let body = Receipts { receipts: receipts.iter().map(receipt::encode).collect() };
    Ok(respond::json(StatusCode::OK, revision, &body))
}

/// `PUT /v1/queues/{q}`
pub async fn configure(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    // Flow control is left out, because a request without a body keeps it.
    let has_settings = |view: View<'_>| {
        queue::Config { flow: None, ..queue::config(view, &name) } != queue::default_config(&name)
    };
    let (wanted, bytes) = call.settings_json::<wire::QueueConfigV2>(has_settings).await?;
    let flow = flow::from_json(wanted.flow())?;
    let config = config::from_json(&call.state, &name, wanted)?;
    let caller = call.write_caller(&bytes)?;
    let done = app::configure(&call.state, caller, &name, config, flow).await?;
    let status = if done.outcome.is_new { StatusCode::CREATED } else { StatusCode::OK };
    let done = done.map(|configured| body::queue(&name, configured.queue));
    Ok(respond::write_result(&done, status, &done.outcome))
}

/// `POST /v1/queues/{q}/flow`
pub async fn change_flow(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let (wanted, bytes) = call.json::<wire::QueueFlow>().await?;
    let flow = flow::from_json(wanted)?;
    let caller = call.write_caller(&bytes)?;
    let done =
        app::change_flow(&call.state, caller, &name, flow).await?.map(|it| body::queue(&name, it.queue));
    Ok(respond::write_result(&done, StatusCode::OK, &done.outcome))
}

/// `DELETE /v1/queues/{q}`: deletes the queue's configuration and messages, including those in flight.
pub async fn delete(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let caller = call.write_caller_no_body().await?;
    let done = app::delete(&call.state, caller, &name).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::deleted(&done)))
}

/// `POST /v1/queues/{q}/purge`
pub async fn purge(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let in_flight = call.query.flag("in_flight")?.unwrap_or(false);
    let caller = call.write_caller_no_body().await?;
    let done = app::purge(&call.state, caller, &name, in_flight).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::count(&done)))
}

/// `POST /v1/queues/{q}/transfer`: makes another session the single active consumer.
pub async fn transfer(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let (from, to) = (call.session("session")?, call.session("to")?);
    let caller = call.write_caller_no_body().await?;
    let done = app::transfer(&call.state, caller, &name, (from, to)).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::consuming(to, &done)))
}

/// `POST /v1/queues/{q}/open`: resumes delivery. In a barrier queue, `signal=NAME` sends a signal to the filling
/// generation, and `now=true` releases it.
pub async fn open(mut call: HttpCall) -> HandlerResult {
    let signal = call.query.text("signal")?;
    let now = call.query.flag("now")?.unwrap_or(false);
    match (signal, now) {
        (Some(_), true) => Err(bad_query("now", "cannot be combined with signal")),
        (Some(signal), false) => {
            check_name(&signal).map_err(|detail| bad_query("signal", detail))?;
            control(call, ControlAction::Signal(signal.into())).await
        }
        (None, true) => control(call, ControlAction::Open).await,
        (None, false) => pause(call, false).await,
    }
}

/// `POST /v1/queues/{q}/close`: pauses delivery. The queue still accepts messages.
pub async fn close(call: HttpCall) -> HandlerResult {
    pause(call, true).await
}

/// `POST /v1/queues/{q}/break`: ends the filling generation without releasing it.
pub async fn break_generation(mut call: HttpCall) -> HandlerResult {
    let reason = claims::reason(&mut call)?;
    let words =
        [("carry_over", OnBreak::CarryOver), ("dead_letter", OnBreak::DeadLetter), ("drop", OnBreak::Drop)];
    let items = call.query.one_of("items", &words)?;
    control(call, ControlAction::Break(reason, items)).await
}

async fn pause(mut call: HttpCall, paused: bool) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let caller = call.write_caller_no_body().await?;
    let done = app::pause(&call.state, caller, &name, paused).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::paused(&done, paused)))
}

async fn control(mut call: HttpCall, act: ControlAction) -> HandlerResult {
    let queue = call.name(NAME_SEGMENT)?.into();
    let token = call.query.number("token", 1..=u64::MAX)?.map(Revision);
    let caller = call.write_caller_no_body().await?;
    let done = app::control(&call.state, caller, Control { queue, token, act }).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::controlled(&done)))
}
