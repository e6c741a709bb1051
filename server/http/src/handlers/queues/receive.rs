//! Handler for receiving from a queue: as one response, as a stream, or by reading a broadcast generation.

use coracle_api::{CodeV2 as Code, Span};
use coracle_app::AppReply;
use coracle_app::claim::WaitOptions;
use coracle_app::resources::queue::{self as app, ConsumeRequest, QueueReceived, ReceiveRequest};
use coracle_recipes::queue::{Delivery, MAX_RECEIVE_BATCH, MIN_VISIBILITY, QueueReceiveOptions, Receipt};
use coracle_store::{Attach, Millis, Revision};
use http::{HeaderName, HeaderValue, StatusCode, header};

use super::{body, duration_range, receipt, send};
use crate::handlers::shared::{claims, holds};
use crate::message::{Body, Response};
use crate::request::call::HttpCall;
use crate::request::lifetime::{SessionLifetime, parse_lifetime};
use crate::request::names::NAME_SEGMENT;
use crate::request::read::ResponseFormat;
use crate::response::frame::FrameBuffer;
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::{json, respond};

/// `POST /v1/queues/{q}/receive`
pub async fn receive(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let after = call.query.number("after", 0..=u64::MAX)?;
    if app::is_broadcast(&call.state, &call.plain_caller(), &name, after.is_some()).await? {
        return Box::pin(receive_broadcast(call, &name, after.unwrap_or(0))).await;
    }
    if after.is_some() {
        return Err(app::not_broadcast_error(&call.state, &name).into());
    }
    let format = call.format(&[("json", ResponseFormat::Json), ("raw", ResponseFormat::Raw)])?;
    let is_raw = format == Some(ResponseFormat::Raw);
    let max = call.query.number("max", 1..=MAX_RECEIVE_BATCH as u64)?.unwrap_or(1);
    if is_raw && max > 1 {
        return Err(bad_query("max", "must be 1 with format=raw"));
    }
    let wait = call.wait()?;
    let visibility = call.query.span("visibility", duration_range(MIN_VISIBILITY))?;
    let at_most_once = call.query.flag("ack")?.unwrap_or(false);
    let acks = acks(&mut call)?;
    let owner = Some(claims::owner(&mut call)?).filter(|owner| !owner.is_empty());
    let lifetime = parse_lifetime(&mut call)?;
    let bytes = call.read_ignored_body().await?;
    let held = lifetime.as_ref().and_then(|lifetime| lifetime.hold);
    let prepared = holds::prepare_deliveries(&mut call, held, is_raw, !acks.is_empty())?;
    let bound = lifetime.is_some();
    let SessionLifetime { attach, private, .. } = lifetime.unwrap_or(SessionLifetime::none(Attach::None));
    let visibility = visibility.map(|span| Millis(span.as_millis()));
    let terms = QueueReceiveOptions {
        max: u32::try_from(max).unwrap_or(1),
        visibility,
        bound,
        at_most_once,
        node: None,
    };
    let caller = call.write_caller(&bytes)?;
    let queue = name.as_str().into();
    if let (Some(prepared), Attach::Private(open)) = (prepared, &attach) {
        let wanted = ConsumeRequest { queue, terms, open: open.clone(), wait, owner };
        let stream =
            Box::pin(app::consume(&call.state, caller, prepared.hold, prepared.slot, wanted)).await?;
        let session = stream.outcome.session();
        let write_frames = move |frames: &mut FrameBuffer, received: QueueReceived| {
            holds::write_delivered(frames, session, &body::deliveries(&received), None);
        };
        return Ok(holds::response(prepared.client, stream.revision, stream.outcome, write_frames));
    }
    let wait_options = WaitOptions { attach, private, wait, keep: false };
    let request = ReceiveRequest { queue, terms, acks: acks.clone(), owner };
    let deferred = match app::receive(&call.state, caller, wait_options, request).await {
        // The queue has just been switched to broadcast delivery through another node.
        Err(error) if error.code == Code::QueueKindMismatch => {
            return Box::pin(generation(call, &name, 0, wait.unwrap_or_default())).await;
        }
        deferred => deferred?,
    };
    Ok(respond::from_deferred(deferred, move |done| {
        let response = if is_raw {
            respond::replayed(raw(&done, at_most_once), done.replayed)
        } else {
            respond::write_result(&done, StatusCode::OK, &body::received(&done, at_most_once, &acks))
        };
        respond::waited(response, done.outcome.waited)
    }))
}

/// Handles a receive from a barrier queue with `delivery=broadcast`.
async fn receive_broadcast(mut call: HttpCall, name: &str, after: u64) -> HandlerResult {
    let wait = call.wait()?.unwrap_or_default();
    call.format(&[("json", ResponseFormat::Json)])?;
    call.query.finish()?;
    call.read_ignored_body().await?;
    generation(call, name, after, wait).await
}

/// Returns the newest broadcast generation after `after`, or waits for the next one.
async fn generation(call: HttpCall, name: &str, after: u64, wait: Span) -> HandlerResult {
    let deferred = app::read_generation(&call.state, &call.plain_caller(), name.into(), after, wait).await?;
    Ok(respond::from_deferred(deferred, |(found, revision)| {
        respond::json(StatusCode::OK, revision, &body::generation(found.as_ref(), revision))
    }))
}

/// Parses all `acks=RECEIPT` parameters.
fn acks(call: &mut HttpCall) -> HandlerResult<Vec<Receipt>> {
    let mut acks = Vec::new();
    while let Some(text) = call.query.text("acks")? {
        acks.push(receipt::parse_receipt(&text).map_err(|detail| bad_query("acks", detail))?);
    }
    Ok(acks)
}

/// Returns the delivered message as a raw body, or 204 if there is none.
fn raw(done: &AppReply<QueueReceived>, is_once: bool) -> Response {
    if let Some(message) = done.outcome.delivered.messages.first() {
        let valid_for = done.outcome.visibility_left.first().copied().flatten();
        return raw_message(done.revision, message, valid_for, is_once);
    }
    let mut response = Response::default();
    *response.status_mut() = StatusCode::NO_CONTENT;
    response.headers_mut().insert(respond::REVISION, respond::number(done.revision.0));
    response
}

fn raw_message(revision: Revision, message: &Delivery, valid_for: Option<Span>, is_once: bool) -> Response {
    let mut response = Response::new(Body::from(message.value.as_bytes().to_vec()));
    let headers = response.headers_mut();
    let content_type = HeaderValue::from_str(json::content_type(&message.content_type));
    let unknown = HeaderValue::from_static("application/octet-stream");
    headers.insert(header::CONTENT_TYPE, content_type.unwrap_or(unknown));
    respond::add_sandbox_headers(headers);
    headers.insert(respond::REVISION, respond::number(revision.0));
    let mut add = |name: &str, value: &str| {
        if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::from_str(value)) {
            headers.insert(name, value);
        }
    };
    if !is_once {
        let receipt = Receipt { id: message.id, delivery: message.delivery };
        add("coracle-receipt", &receipt::encode(&receipt));
    }
    if let Some(valid_for) = valid_for {
        add(respond::VALID_FOR.as_str(), &valid_for.to_string());
    }
    add("coracle-message-id", &message.id.to_string());
    add("coracle-deliveries", &message.deliveries.to_string());
    for header in &message.headers {
        add(&format!("{}{}", send::META, header.name), &header.value);
    }
    response
}
