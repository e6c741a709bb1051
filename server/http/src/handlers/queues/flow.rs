//! Converts a queue's flow control between JSON and its stored form.

use coracle_api::Limit;
use coracle_api::queue::{self as wire, QueueDedup, QueueOrder};
use coracle_app::calendar::instant;
use coracle_app::resources::queue::waiting_for;
use coracle_recipes::queue::{Flow, FlowChange, MAX_CONCURRENCY, RateChange, Throttle, WaitingFor};
use coracle_recipes::rate::MAX_TOKENS;

use super::bounds::check_range;
use crate::handlers::rates;
use crate::response::problem::{HandlerResult, bad_body};

pub fn from_json(wanted: wire::QueueFlow) -> HandlerResult<FlowChange> {
    check_range("group_concurrency", wanted.group_concurrency, 0, MAX_CONCURRENCY.into())?;
    check_range("max_in_flight", wanted.max_in_flight, 0, MAX_CONCURRENCY.into())?;
    check_range("burst", wanted.burst, 1, MAX_TOKENS)?;
    let rate = match (wanted.rate, wanted.burst) {
        (Some(Limit::At(rate)), burst) => Some(RateChange::To(
            rates::stored_rate(rate, burst).map_err(|detail| bad_body(format!("rate: {detail}")))?,
        )),
        (_, Some(_)) => return Err(bad_body("burst: requires a rate in the same request")),
        (unlimited, None) => unlimited.map(|_| RateChange::Unlimited),
    };
    Ok(FlowChange {
        fair: wanted.order.map(|order| order == QueueOrder::Fair),
        group_concurrency: wanted.group_concurrency,
        max_in_flight: wanted.max_in_flight,
        rate,
        dedup_while_waiting: wanted.dedup.map(|dedup| dedup == QueueDedup::WhileWaiting),
    })
}

/// Returns the change from `stored` to the flow control that has only the settings of `wanted`.
pub fn replacing(stored: Flow, wanted: FlowChange) -> FlowChange {
    if stored == Flow::default() {
        return wanted;
    }

    let defaults = Flow::default();
    FlowChange {
        fair: wanted.fair.or(Some(defaults.fair)),
        group_concurrency: wanted.group_concurrency.or(Some(defaults.group_concurrency)),
        max_in_flight: wanted.max_in_flight.or(Some(defaults.max_in_flight)),
        rate: wanted.rate.or(Some(RateChange::Unlimited)),
        dedup_while_waiting: wanted.dedup_while_waiting.or(Some(defaults.dedup_while_waiting)),
    }
}

/// Adds the settings that differ from the defaults, and the limit that holds the ready messages back.
pub fn add_to(body: &mut wire::QueueInfo, flow: Flow, throttle: Option<Throttle>) {
    body.order = flow.fair.then_some(QueueOrder::Fair);
    body.group_concurrency = Some(flow.group_concurrency).filter(|limit| *limit != 1);
    body.max_in_flight = Some(flow.max_in_flight).filter(|limit| *limit > 0);
    (body.rate, body.burst) = flow.rate.map(|rate| (rates::wire_rate(rate), rate.burst)).unzip();
    body.dedup = flow.dedup_while_waiting.then_some(QueueDedup::WhileWaiting);
    body.waiting_for = throttle.map(WaitingFor::Throttle).map(waiting_for);
    if let Some(Throttle::Rate(at)) = throttle {
        body.next_delivery = Some(instant(at));
    }
}
