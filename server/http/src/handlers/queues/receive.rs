//! Handler for receiving from a queue: as one response, as a stream, or by reading a broadcast generation.

use coracle_app::claim::WaitOptions;
use coracle_app::resources::queue::{self as app, ConsumeRequest, QueueReceived, ReceiveRequest};
use coracle_recipes::queue::{MAX_RECEIVE_BATCH, MIN_VISIBILITY, QueueReceiveOptions, Receipt};
use coracle_store::Attach;
use http::{HeaderName, HeaderValue};

use super::delivered::{self, DeferredJson};
use super::{body, duration_from, receipt};
use crate::handlers::prelude::*;
use crate::handlers::shared::claims;
use crate::handlers::shared::holds::{self, PreparedHold};
use crate::handlers::shared::messages::{ACK, DETACH, META, check_detach};
use crate::handlers::topics::body::topic_header;
use crate::response::frame::FrameBuffer;
use crate::response::json;

pub fn routes() -> Routes {
    vec![
        Endpoint::post("/v1/queues/{name}/receive", receive, Object(Verb::Write))
            .summary("Receive messages, or wait for them.")
            .description(
                "With a session, the delivery lasts as long as the session. With `format=raw`, 204 means \
                 that there is no message.",
            )
            .with_values()
            .acquiring()
            .raw_headers(&[
                "Coracle-Receipt",
                "Coracle-Message-Id",
                "Coracle-Deliveries",
                "Coracle-Batch",
                "Coracle-Valid-For",
                "Coracle-Topic",
                "Coracle-Seq",
                "Coracle-Traceparent",
                "Coracle-Meta-Name",
            ])
            .responds(200, Content::Value)
            .responds(204, Content::None)
            .problems(&[
                ErrorCode::SessionRequired,
                ErrorCode::TooManyWaiters,
                ErrorCode::QueueKindMismatch,
                ErrorCode::MessageNotFound,
            ]),
    ]
}

params! { struct ReceiveParams {
    /// Maximum number of messages. Defaults to 1.
    max: u16 = number(1, MAX_RECEIVE_BATCH as u64).or(1),
    /// The visibility timeout, after which messages that were not settled can be delivered again.
    visibility: Option<Millis> = duration_from(MIN_VISIBILITY),
    ack: bool = ACK,
    /// The last generation seen, in a barrier queue with `delivery=broadcast`.
    after: Option<u64>,
    /// Receipts to acknowledge in the same log entry.
    acks: Vec<String> = param().example("r1:812-0.830"),
    /// Human-readable name of the receiver, shown on its messages while they are in flight.
    owner: Box<str> = claims::OWNER,
    wait: Option<Span> = WAIT,
    /// Keep the session's position in the wait queue if the wait times out. Its next receive with `keep` continues
    /// there, and one without `wait` gives the position up. Requires `session`.
    keep: bool = param().requires("session=7587d8aa00000001"),
    detach: bool = DETACH,
    format: Format = JSON_OR_RAW,
    lifetime: Lifetime,
}}

async fn receive(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<ReceiveParams>,
    Write(mut call, caller, ()): Write,
) -> ApiResult<api::queue::ReceivedBatch> {
    let ReceiveParams { max, visibility, ack, after, acks, owner, wait, keep, detach, format, lifetime } =
        params;
    let at_most_once = ack;

    if app::is_broadcast(&call.state, &call.plain_caller(), &name, after.is_some()).await? {
        check_broadcast_params(&mut call, format)?;
        return Box::pin(generation(call, &name, after.unwrap_or(0), wait.unwrap_or_default())).await;
    }
    if after.is_some() {
        return Err(app::not_broadcast_error(&call.state, &name).into());
    }

    let is_raw = format.is_raw();
    if is_raw && max > 1 {
        return Err(bad_query("max", "must be 1 with format=raw"));
    }
    if keep && !matches!(lifetime.attach, Attach::Session(_)) {
        return Err(bad_query("keep", "requires session, which keeps the position between two requests"));
    }
    check_detach(detach, &lifetime)?;
    let acks = parse_acks(&acks)?;
    let owner = Some(owner).filter(|owner| !owner.is_empty());

    let prepared = holds::prepare_deliveries(&call, lifetime.hold, is_raw, !acks.is_empty())?;
    let bound = lifetime.is_given() && !detach;
    let Lifetime { attach, private, .. } = lifetime;
    let terms = QueueReceiveOptions { max: max.into(), visibility, bound, at_most_once, node: None };
    let queue = name.as_str().into();

    if let Some(prepared) = prepared
        && let Attach::Private(open) = &attach
    {
        let wanted = ConsumeRequest { queue, terms, open: open.clone(), wait, owner };
        return Box::pin(consume(&call, caller, prepared, wanted)).await;
    }

    let wait_options = WaitOptions { attach, private, wait, keep };
    let request = ReceiveRequest { queue, terms, acks: acks.clone(), owner };
    let deferred = match app::receive(&call.state, caller, wait_options, request).await {
        // The queue has just been switched to broadcast delivery through another node.
        Err(error) if error.code == ErrorCode::QueueKindMismatch => {
            return Box::pin(generation(call, &name, 0, wait.unwrap_or_default())).await;
        }
        deferred => deferred?,
    };
    Ok(Reply::deferred(deferred, move |done| received_response(done, is_raw, at_most_once, &acks)))
}

/// Rejects the parameters that do not apply to a queue with `delivery=broadcast`.
fn check_broadcast_params(call: &mut Context, format: Format) -> HandlerResult<()> {
    if format.is_raw() {
        return Err(bad_query("format", "must be one of json"));
    }
    call.query.accept_only(&["after", "wait", "format", "values"])
}

fn parse_acks(texts: &[String]) -> HandlerResult<Vec<Receipt>> {
    texts
        .iter()
        .map(|text| receipt::parse_receipt(text).map_err(|detail| bad_query("acks", detail)))
        .collect()
}

/// Opens a stream that delivers messages for as long as the client holds it.
async fn consume(
    call: &Context,
    caller: Caller,
    prepared: PreparedHold,
    wanted: ConsumeRequest,
) -> ApiResult<api::queue::ReceivedBatch> {
    let stream = app::consume(&call.state, caller, prepared.hold, prepared.slot, wanted).await?;
    let session = stream.outcome.session();
    let write_frames = move |frames: &mut FrameBuffer, received: QueueReceived| {
        let frame = frames.begin("delivered", None);
        json::session_field(frame, Some(session));
        json::field(frame, "items");
        DeferredJson::deliveries(received, false).write(frame);
        frames.end();
    };
    Ok(holds::response(prepared.client, stream.revision, stream.outcome, write_frames).into())
}

fn received_response(
    done: AppReply<QueueReceived>,
    is_raw: bool,
    at_most_once: bool,
    acks: &[Receipt],
) -> Reply<api::queue::ReceivedBatch> {
    let replayed = done.replayed;
    let waited = done.outcome.waited;
    let response = if is_raw {
        raw(done, at_most_once)
    } else {
        let rest = body::received(&done, acks);
        DeferredJson::deliveries(done.outcome, at_most_once).into_reply(&rest)
    };
    response.replayed(replayed).waited(waited)
}

/// Returns the newest broadcast generation after `after`, or waits for the next one.
async fn generation(call: Call, name: &str, after: u64, wait: Span) -> ApiResult<api::queue::ReceivedBatch> {
    let deferred = app::read_generation(&call.state, &call.plain_caller(), name.into(), after, wait).await?;
    Ok(Reply::deferred(deferred, |(found, revision)| delivered::broadcast(found, revision)))
}

/// Returns the delivered message as a raw body, or 204 if there is none.
fn raw(mut done: AppReply<QueueReceived>, is_once: bool) -> Reply<api::queue::ReceivedBatch> {
    let Some(message) = done.outcome.delivered.messages.first() else {
        return respond::no_content(done.revision).into();
    };

    let value = message.value.as_bytes();
    let batch = done.outcome.batches.remove(&message.id);
    let is_batch = batch.is_some();
    let mut response = match batch {
        Some(items) => Reply::hand_chunked(done.revision, DeferredJson::summary_with_items(value, items)),
        None => respond::raw_value(done.revision, &message.content_type, value).into(),
    };

    let headers = response.headers_mut();
    let mut add = |name: &str, value: &str| {
        if let Ok(name) = HeaderName::try_from(name)
            && let Ok(value) = HeaderValue::from_bytes(value.as_bytes())
        {
            headers.insert(name, value);
        }
    };

    if !is_once {
        let receipt = Receipt { id: message.id, delivery: message.delivery };
        add("coracle-receipt", &receipt::encode(&receipt));
    }
    if let Some(Some(valid_for)) = done.outcome.visibility_left.first() {
        add(respond::VALID_FOR.as_str(), &valid_for.to_string());
    }
    add("coracle-message-id", &message.id.to_string());
    add("coracle-deliveries", &message.deliveries.to_string());
    if is_batch {
        add("coracle-batch", "true");
    }
    if let Some(source) = &message.source {
        add("coracle-topic", &topic_header(&source.topic));
        add("coracle-seq", &source.seq.to_string());
    }
    if let Some(trace) = message.trace {
        add("coracle-traceparent", &crate::response::wire::traceparent(trace));
    }
    for header in &message.headers {
        add(&format!("{}{}", META, header.name), &header.value);
    }
    response
}
