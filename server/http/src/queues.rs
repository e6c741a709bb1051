//! Handlers for `/v1/queues`: inspect, configure and control queues, and settle deliveries. Sending, receiving and
//! browsing messages are in submodules.

mod body;
mod config;
mod messages;
mod receipt;
mod receive;
mod send;

use coracle_api::{Span, queue as wire};
use coracle_app::queue::{self as app, QUEUE, QUEUES, Redrive, Shown};
use coracle_recipes::queue::barrier::{Act, Control, OnBreak};
use coracle_recipes::queue::{self, Nack, SPAN, VISIBILITY};
use coracle_store::{Millis, Revision};
use http::StatusCode;

use crate::ask::call::{Call, check_name};
use crate::ask::names;
use crate::forms::claims;
use crate::forms::objects::{NAME, Objects};
use crate::say::problem::{Answer, bad_query};
use crate::say::respond;

pub use messages::{message, messages, remove};
pub use receipt::receipt;
pub use receive::receive;
pub use send::{checked as headers, send};

static MANY: Objects<Shown, wire::Queue> = Objects { family: &QUEUES, say: body::queue, sessions: None };
static ONE: Objects<Shown, wire::Queue> = Objects { family: &QUEUE, say: body::queue, sessions: None };

/// The allowed range of a queue duration whose minimum is `least`.
fn spans(least: Millis) -> std::ops::RangeInclusive<Span> {
    Span::from_millis_saturating(least.0)..=Span::from_millis_saturating(SPAN.0)
}

/// `GET /v1/queues`
pub async fn list(call: Call) -> Answer {
    MANY.list(call).await
}

/// `GET /v1/queues/{q}`
pub async fn show(call: Call) -> Answer {
    ONE.one(call, app::not_found).await
}

/// `POST /v1/queues/{q}/ack`
pub async fn ack(mut call: Call) -> Answer {
    let (receipts, bytes) = receipt::receipts(&mut call).await?;
    let caller = call.caller(&bytes)?;
    let settled = app::ack(&call.edge, caller, receipts.clone()).await?;
    Ok(respond::done(&settled, StatusCode::OK, &body::settled(&receipts, &settled)))
}

/// `POST /v1/queues/{q}/nack`
pub async fn nack(mut call: Call) -> Answer {
    let delay = call.query.span("delay", spans(Millis(0)))?;
    let is_counted = call.query.flag("count")?.unwrap_or(true);
    let fatal = call.query.flag("fatal")?.unwrap_or(false);
    let reason = claims::reason(&mut call)?;
    if fatal && delay.is_some() {
        return Err(bad_query("delay", "cannot be combined with fatal"));
    }
    let (receipts, bytes) = receipt::receipts(&mut call).await?;
    let delay = delay.map(|delay| Millis(delay.as_millis()));
    let nack = Nack { delay, uncounted: !is_counted, fatal, reason };
    let caller = call.caller(&bytes)?;
    let settled = app::nack(&call.edge, caller, receipts.clone(), nack).await?;
    Ok(respond::done(&settled, StatusCode::OK, &body::settled(&receipts, &settled)))
}

/// `POST /v1/queues/{q}/renew`
pub async fn renew(mut call: Call) -> Answer {
    let visibility = call.query.span("visibility", spans(VISIBILITY))?;
    let (receipts, bytes) = receipt::receipts(&mut call).await?;
    let visibility = visibility.map(|span| Millis(span.as_millis()));
    let caller = call.caller(&bytes)?;
    let settled = app::renew(&call.edge, caller, receipts.clone(), visibility).await?;
    Ok(respond::done(&settled, StatusCode::OK, &body::settled(&receipts, &settled)))
}

/// `PUT /v1/queues/{q}`
pub async fn configure(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let (wanted, bytes) =
        call.settings::<wire::QueueConfig>(|view| queue::config(view, &name) != queue::plain(&name)).await?;
    let config = config::wanted(&call.edge, &name, wanted)?;
    let caller = call.caller(&bytes)?;
    let done = app::configure(&call.edge, caller, &name, config).await?;
    let status = if done.outcome.is_new { StatusCode::CREATED } else { StatusCode::OK };
    let done = done.map(|configured| body::queue(&name, configured.queue));
    Ok(respond::done(&done, status, &done.outcome))
}

/// `DELETE /v1/queues/{q}`: deletes the queue's configuration and messages, including those in flight.
pub async fn delete(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let caller = call.changes().await?;
    let done = app::delete(&call.edge, caller, &name).await?;
    Ok(respond::done(&done, StatusCode::OK, &body::deleted(&done)))
}

/// `POST /v1/queues/{q}/purge`
pub async fn purge(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let in_flight = call.query.flag("in_flight")?.unwrap_or(false);
    let caller = call.changes().await?;
    let done = app::purge(&call.edge, caller, &name, in_flight).await?;
    Ok(respond::done(&done, StatusCode::OK, &body::count(&done)))
}

/// `POST /v1/queues/{q}/redrive`: requeues dead letters.
pub async fn redrive(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let to = call.query.text("to")?.map(|to| names::object(&call.edge, queue::NAME, &to));
    let to = to.transpose().map_err(|detail| bad_query("to", detail))?;
    let rate = call.query.number("rate", 1..=100_000)?;
    let most = call.query.number("limit", 1..=u64::MAX)?.unwrap_or(u64::MAX);
    let caller = call.changes().await?;
    let redrive = Redrive { queue: name.into(), to: to.map(Into::into), rate, most };
    let done = app::redrive(&call.edge, caller, redrive).await?;
    Ok(respond::done(&done, StatusCode::OK, &body::count(&done)))
}

/// `POST /v1/queues/{q}/transfer`: makes another session the single active consumer.
pub async fn transfer(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let (from, to) = (call.session("session")?, call.session("to")?);
    let caller = call.changes().await?;
    let done = app::transfer(&call.edge, caller, &name, (from, to)).await?;
    Ok(respond::done(&done, StatusCode::OK, &body::consuming(to, &done)))
}

/// `POST /v1/queues/{q}/open`: resumes delivery. In a barrier queue, `signal=NAME` sends a signal to the filling
/// generation, and `now=true` releases it.
pub async fn open(mut call: Call) -> Answer {
    let signal = call.query.text("signal")?;
    let now = call.query.flag("now")?.unwrap_or(false);
    match (signal, now) {
        (Some(_), true) => Err(bad_query("now", "cannot be combined with signal")),
        (Some(signal), false) => {
            check_name(&signal).map_err(|detail| bad_query("signal", detail))?;
            control(call, Act::Signal(signal.into())).await
        }
        (None, true) => control(call, Act::Open).await,
        (None, false) => pause(call, false).await,
    }
}

/// `POST /v1/queues/{q}/close`: pauses delivery. The queue still accepts messages.
pub async fn close(call: Call) -> Answer {
    pause(call, true).await
}

/// `POST /v1/queues/{q}/break`: ends the filling generation without releasing it.
pub async fn break_generation(mut call: Call) -> Answer {
    let reason = claims::reason(&mut call)?;
    let words =
        [("carry_over", OnBreak::CarryOver), ("dead_letter", OnBreak::DeadLetter), ("drop", OnBreak::Drop)];
    let items = call.query.word("items", &words)?;
    control(call, Act::Break(reason, items)).await
}

async fn pause(mut call: Call, paused: bool) -> Answer {
    let name = call.name(NAME)?;
    let caller = call.changes().await?;
    let done = app::pause(&call.edge, caller, &name, paused).await?;
    Ok(respond::done(&done, StatusCode::OK, &body::paused(&done, paused)))
}

async fn control(mut call: Call, act: Act) -> Answer {
    let queue = call.name(NAME)?.into();
    let token = call.query.number("token", 1..=u64::MAX)?.map(Revision);
    let caller = call.changes().await?;
    let done = app::control(&call.edge, caller, Control { queue, token, act }).await?;
    Ok(respond::done(&done, StatusCode::OK, &body::controlled(&done)))
}
