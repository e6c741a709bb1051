//! Handler for receiving from a durable subscription: immediately, after a wait, or as a stream.

use coracle_api::ErrorCode::{
    SessionRequired, SubscriptionBusy, SubscriptionNotFound, TooManyInFlight, TooManyWaiters,
};
use coracle_app::resources::topic::{self as app, SubscriptionDelivered, SubscriptionReceived};
use coracle_recipes::topic::{MAX_RECEIVE_BATCH, Receive, SubscriptionName};

use super::settle::{RECEIPT, VISIBILITY};
use super::{CONSUME, body, receipts};
use crate::handlers::prelude::*;
use crate::handlers::shared::holds::{self, PreparedHold};
use crate::handlers::shared::messages::{ACK, DETACH, check_detach};
use crate::response::frame::FrameBuffer;

pub fn routes() -> Routes {
    vec![
        Endpoint::post("/v1/topics/{topic}/subscriptions/{name}/receive", receive, CONSUME)
            .summary("Receive messages to acknowledge by receipt.")
            .description(
                "With a session, unsettled messages are redelivered as soon as the session ends. \
                 `format=raw` returns one raw message with its receipt in `Coracle-Receipt`, or 204 if \
                 there is none. A gap is then in `Coracle-Gap`, as `FROM-TO`.",
            )
            .with_values()
            .acquiring()
            .raw_headers(&[
                "Coracle-Receipt",
                "Coracle-Topic",
                "Coracle-Seq",
                "Coracle-Traceparent",
                "Coracle-Deliveries",
                "Coracle-Valid-For",
                "Coracle-Session",
                "Coracle-Gap",
            ])
            .responds(200, Content::Value)
            .responds(204, Content::None)
            .problems(&[
                SubscriptionNotFound,
                SubscriptionBusy,
                ErrorCode::SubscriptionForwards,
                SessionRequired,
                TooManyInFlight,
                TooManyWaiters,
            ]),
    ]
}

params! { struct ReceiveParams {
    /// Maximum number of messages. Defaults to 1.
    max: u64 = number(1, MAX_RECEIVE_BATCH as u64).or(1),
    wait: Option<Span> = WAIT,
    visibility: Option<Millis> = VISIBILITY,
    ack: bool = ACK,
    /// A receipt to acknowledge in the same log entry. Can be repeated.
    acks: Vec<String> = RECEIPT,
    detach: bool = DETACH,
    format: Format = JSON_OR_RAW,
    lifetime: Lifetime,
}}

async fn receive(
    PathParams(from): PathParams<SubscriptionName>,
    QueryParams(params): QueryParams<ReceiveParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::TopicBatch> {
    let ReceiveParams { max, wait, visibility, ack, acks, detach, format, lifetime } = params;
    check_detach(detach, &lifetime)?;
    let receipts = receipts::parse_all(&acks)?;
    let raw = format.is_raw();
    if raw && max > 1 {
        return Err(bad_query("max", "must be 1 with format=raw"));
    }

    let prepared = holds::prepare_deliveries(&call, lifetime.hold, raw, !acks.is_empty())?;
    let receive =
        Receive { from, attach: lifetime.attach, max, visibility, acks: receipts, ack, owner: None };
    if let Some(PreparedHold { hold, client, slot }) = prepared {
        let done = app::hold(&call.state, caller, hold, slot, receive, wait).await?;
        let session = done.outcome.session();
        let delivered = move |frames: &mut FrameBuffer, got: SubscriptionDelivered| {
            let items = body::deliveries(&got.received.deliveries, &got.visibility_left);
            holds::write_delivered(frames, session, &items, body::gap(got.received.gap));
        };
        return Ok(holds::response(client, done.revision, done.outcome, delivered).into());
    }

    let wait = wait.unwrap_or_default();
    let deferred = if detach {
        app::receive_detached(&call.state, caller, receive, wait).await?
    } else {
        app::receive(&call.state, caller, receive, wait).await?
    };
    Ok(Reply::deferred(deferred, move |done: AppReply<SubscriptionReceived>| {
        let response = if raw {
            body::raw_delivery(&done).replayed(done.replayed)
        } else {
            Reply::written(&done, &body::received(&done, acks))
        };
        response.waited(done.outcome.waited)
    }))
}
