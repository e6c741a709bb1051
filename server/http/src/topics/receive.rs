//! Handler for receiving from a durable subscription: immediately, after a wait, or as a stream.

use coracle_api::{Deliveries, HoldFrame};
use coracle_app::Done;
use coracle_app::topic::{self as app, Handed};
use coracle_recipes::topic::{RECEIVE, Receive, Received};
use coracle_store::{Attach, Millis};
use http::StatusCode;

use super::subscriptions::{self, VISIBILITY_MAX, VISIBILITY_MIN, texts};
use super::{body, receipts};
use crate::ask::call::Call;
use crate::ask::ephemeral::ephemeral;
use crate::ask::read::Format;
use crate::forms::holds::{self, Opening};
use crate::say::frame::Frames;
use crate::say::problem::{Answer, bad_query};
use crate::say::{respond, wire};

/// `POST /v1/topics/{t}/subscriptions/{s}/receive`
pub async fn receive(mut call: Call) -> Answer {
    let from = subscriptions::name(&call)?;
    let max = call.query.number("max", 1..=RECEIVE as u64)?;
    let wait = call.wait()?;
    let visibility = call.query.span("visibility", VISIBILITY_MIN..=VISIBILITY_MAX)?;
    let ack = call.query.flag("ack")?.unwrap_or(false);
    let acks = texts(&mut call, "acks")?;
    let receipts = receipts::read(&acks)?;
    let raw = call.format(&[("json", Format::Json), ("raw", Format::Raw)])? == Some(Format::Raw);
    if raw && max.is_some_and(|max| max > 1) {
        return Err(bad_query("max", "must be 1 with format=raw"));
    }
    let (attach, hold) = ephemeral(&mut call)?.map_or((Attach::None, None), |it| (it.attach, it.hold));
    let opening = holds::deliveries(&mut call, hold, raw, !acks.is_empty())?;
    let caller = call.changes().await?;
    let visibility = visibility.map(|it| Millis(it.as_millis()));
    let receive = Receive { from, attach, max: max.unwrap_or(1), visibility, acks: receipts, ack };
    if let Some(opening) = opening {
        let Opening { hold, reader, place } = opening;
        let done = app::hold(&call.edge, caller, hold, place, receive, wait).await?;
        let session = wire::session(done.outcome.session());
        let delivered = move |frames: &mut Frames, got: Received| {
            let items = Deliveries::OfTopic(got.deliveries.iter().map(body::delivery).collect());
            let frame = HoldFrame::Delivered { session, items, gap: body::gap(got.gap) };
            frames.object("delivered", &frame);
        };
        return Ok(holds::response(reader, done.revision, done.outcome, delivered));
    }
    let soon = app::receive(&call.edge, caller, receive, wait.unwrap_or_default()).await?;
    Ok(respond::soon(soon, move |done: Done<Handed>| {
        let response = if raw {
            respond::replayed(body::bare_delivery(&done), done.replayed)
        } else {
            respond::done(&done, StatusCode::OK, &body::received(&done, acks))
        };
        respond::waited(response, done.outcome.waited)
    }))
}
