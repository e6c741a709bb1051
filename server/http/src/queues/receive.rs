//! Handler for receiving from a queue: as one response, as a stream, or by reading a broadcast generation.

use coracle_api::{Code, Deliveries, HoldFrame, Span};
use coracle_app::Done;
use coracle_app::claim::Patience;
use coracle_app::queue::{self as app, Consume, Received};
use coracle_recipes::queue::{Delivery, RECEIVE, Receipt, Terms, VISIBILITY};
use coracle_store::{Attach, Millis, Revision};
use http::{HeaderName, HeaderValue, StatusCode, header};

use super::{body, receipt, send, spans};
use crate::ask::call::Call;
use crate::ask::ephemeral::{Ephemeral, ephemeral};
use crate::ask::read::Format;
use crate::door::message::{Body, Response};
use crate::forms::holds;
use crate::forms::objects::NAME;
use crate::say::frame::Frames;
use crate::say::problem::{Answer, bad_query};
use crate::say::{json, respond, wire};

/// `POST /v1/queues/{q}/receive`
pub async fn receive(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let after = call.query.number("after", 0..=u64::MAX)?;
    if app::is_for_all(&call.edge, &call.plain(), &name, after.is_some()).await? {
        return Box::pin(read_all(call, &name, after.unwrap_or(0))).await;
    }
    if after.is_some() {
        return Err(app::not_for_all(&call.edge, &name).into());
    }
    let format = call.format(&[("json", Format::Json), ("raw", Format::Raw)])?;
    let is_raw = format == Some(Format::Raw);
    let max = call.query.number("max", 1..=RECEIVE as u64)?.unwrap_or(1);
    if is_raw && max > 1 {
        return Err(bad_query("max", "must be 1 with format=raw"));
    }
    let wait = call.wait()?;
    let visibility = call.query.span("visibility", spans(VISIBILITY))?;
    let at_most_once = call.query.flag("ack")?.unwrap_or(false);
    let acks = acks(&mut call)?;
    let ephemeral = ephemeral(&mut call)?;
    let bytes = call.no_body().await?;
    let held = ephemeral.as_ref().and_then(|ephemeral| ephemeral.hold);
    let opening = holds::deliveries(&mut call, held, is_raw, !acks.is_empty())?;
    let bound = ephemeral.is_some();
    let Ephemeral { attach, private, .. } = ephemeral.unwrap_or(Ephemeral::none(Attach::None));
    let visibility = visibility.map(|span| Millis(span.as_millis()));
    let terms = Terms { max: u32::try_from(max).unwrap_or(1), visibility, bound, at_most_once, node: None };
    let caller = call.caller(&bytes)?;
    let queue = name.as_str().into();
    if let (Some(opening), Attach::Private(open)) = (opening, &attach) {
        let wanted = Consume { queue, terms, open: open.clone(), wait };
        let stream = Box::pin(app::consume(&call.edge, caller, opening.hold, opening.place, wanted)).await?;
        let session = stream.outcome.session();
        let told = move |frames: &mut Frames, received: Received| {
            let (session, items) = (wire::session(session), Deliveries::OfQueue(body::deliveries(&received)));
            frames.object("delivered", &HoldFrame::Delivered { session, items, gap: None });
        };
        return Ok(holds::response(opening.reader, stream.revision, stream.outcome, told));
    }
    let patience = Patience { attach, private, wait, keep: false };
    let soon = match app::receive(&call.edge, caller, patience, queue, terms, acks.clone()).await {
        // The queue has just been switched to broadcast delivery through another node.
        Err(fault) if fault.code == Code::QueueKindMismatch => {
            return Box::pin(generation(call, &name, 0, wait.unwrap_or_default())).await;
        }
        soon => soon?,
    };
    Ok(respond::soon(soon, move |done| {
        let response = if is_raw {
            respond::replayed(raw(&done, at_most_once), done.replayed)
        } else {
            respond::done(&done, StatusCode::OK, &body::received(&done, at_most_once, &acks))
        };
        respond::waited(response, done.outcome.waited)
    }))
}

/// Handles a receive from a barrier queue with `delivery=broadcast`.
async fn read_all(mut call: Call, name: &str, after: u64) -> Answer {
    let wait = call.wait()?.unwrap_or_default();
    call.format(&[("json", Format::Json)])?;
    call.query.done()?;
    call.no_body().await?;
    generation(call, name, after, wait).await
}

/// Returns the newest broadcast generation after `after`, or waits for the next one.
async fn generation(call: Call, name: &str, after: u64, wait: Span) -> Answer {
    let soon = app::read_generation(&call.edge, &call.plain(), name.into(), after, wait).await?;
    Ok(respond::soon(soon, |(found, revision)| {
        respond::json(StatusCode::OK, revision, &body::generation(found.as_ref(), revision))
    }))
}

/// Parses all `acks=RECEIPT` parameters.
fn acks(call: &mut Call) -> Answer<Vec<Receipt>> {
    let mut acks = Vec::new();
    while let Some(text) = call.query.text("acks")? {
        acks.push(receipt::receipt(&text).map_err(|detail| bad_query("acks", detail))?);
    }
    Ok(acks)
}

/// Returns the delivered message as a raw body, or 204 if there is none.
fn raw(done: &Done<Received>, is_once: bool) -> Response {
    if let Some(message) = done.outcome.delivered.messages.first() {
        return as_sent(done.revision, message, is_once);
    }
    let mut response = Response::default();
    *response.status_mut() = StatusCode::NO_CONTENT;
    response.headers_mut().insert(respond::REVISION, respond::number(done.revision.0));
    response
}

fn as_sent(revision: Revision, message: &Delivery, is_once: bool) -> Response {
    let mut response = Response::new(Body::from(message.value.as_bytes().to_vec()));
    let headers = response.headers_mut();
    let content_type = HeaderValue::from_str(json::content_type(&message.content_type));
    let unknown = HeaderValue::from_static("application/octet-stream");
    headers.insert(header::CONTENT_TYPE, content_type.unwrap_or(unknown));
    respond::harmless(headers);
    headers.insert(respond::REVISION, respond::number(revision.0));
    let mut add = |name: &str, value: &str| {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_str(value)) {
            headers.insert(name, value);
        }
    };
    if !is_once {
        let receipt = Receipt { id: message.id, delivery: message.delivery };
        add("coracle-receipt", &receipt::text(&receipt));
    }
    add("coracle-message-id", &message.id.to_string());
    add("coracle-deliveries", &message.deliveries.to_string());
    for header in &message.headers {
        add(&format!("{}{}", send::META, header.name), &header.value);
    }
    response
}
