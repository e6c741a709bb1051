//! Handler for receiving from a durable subscription: immediately, after a wait, or as a stream.

use coracle_app::AppReply;
use coracle_app::resources::topic::{self as app, SubscriptionDelivered, SubscriptionReceived};
use coracle_recipes::topic::{MAX_RECEIVE_BATCH, Receive};
use coracle_store::{Attach, Millis};
use http::StatusCode;

use super::subscriptions::{self, VISIBILITY_MAX, VISIBILITY_MIN};
use super::{body, receipts};
use crate::handlers::shared::holds::{self, PreparedHold};
use crate::request::call::HttpCall;
use crate::request::lifetime::parse_lifetime;
use crate::request::read::ResponseFormat;
use crate::response::frame::FrameBuffer;
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::respond;

/// `POST /v1/topics/{t}/subscriptions/{s}/receive`
pub async fn receive(mut call: HttpCall) -> HandlerResult {
    let from = subscriptions::name(&call)?;
    let max = call.query.number("max", 1..=MAX_RECEIVE_BATCH as u64)?;
    let wait = call.wait()?;
    let visibility = call.query.span("visibility", VISIBILITY_MIN..=VISIBILITY_MAX)?;
    let ack = call.query.flag("ack")?.unwrap_or(false);
    let acks = call.query.texts("acks")?;
    let receipts = receipts::parse_all(&acks)?;
    let raw = call.format(&[("json", ResponseFormat::Json), ("raw", ResponseFormat::Raw)])?
        == Some(ResponseFormat::Raw);
    if raw && max.is_some_and(|max| max > 1) {
        return Err(bad_query("max", "must be 1 with format=raw"));
    }
    let (attach, hold) = parse_lifetime(&mut call)?.map_or((Attach::None, None), |it| (it.attach, it.hold));
    let prepared = holds::prepare_deliveries(&mut call, hold, raw, !acks.is_empty())?;
    let caller = call.write_caller_no_body().await?;
    let visibility = visibility.map(|it| Millis(it.as_millis()));
    let receive = Receive { from, attach, max: max.unwrap_or(1), visibility, acks: receipts, ack };
    if let Some(prepared) = prepared {
        let PreparedHold { hold, client: reader, slot: place } = prepared;
        let done = app::hold(&call.state, caller, hold, place, receive, wait).await?;
        let session = done.outcome.session();
        let delivered = move |frames: &mut FrameBuffer, got: SubscriptionDelivered| {
            let items = body::deliveries(&got.received.deliveries, &got.visibility_left);
            holds::write_delivered(frames, session, &items, body::gap(got.received.gap));
        };
        return Ok(holds::response(reader, done.revision, done.outcome, delivered));
    }
    let deferred = app::receive(&call.state, caller, receive, wait.unwrap_or_default()).await?;
    Ok(respond::from_deferred(deferred, move |done: AppReply<SubscriptionReceived>| {
        let response = if raw {
            respond::replayed(body::raw_delivery(&done), done.replayed)
        } else {
            respond::write_result(&done, StatusCode::OK, &body::received(&done, acks))
        };
        respond::waited(response, done.outcome.waited)
    }))
}
