//! Handlers that settle the deliveries of a subscription by their receipts.

use coracle_api::ErrorCode::{ReceiptStale, SessionExpired, SubscriptionNotFound};
use coracle_app::resources::topic::{self as app, TOPICS};
use coracle_recipes::topic::{MAX_RECEIPTS, Nack, Settle, SubscriptionName};

use super::subscriptions::{VISIBILITY_MAX, VISIBILITY_MIN};
use super::{CONSUME, receipts};
use crate::handlers::prelude::*;
use crate::handlers::shared::claims::REASON;
use crate::handlers::shared::messages::{COUNT, ReceiverParams};
use crate::response::wire;

pub fn routes() -> Routes {
    vec![
        Endpoint::post("/v1/topics/{topic}/subscriptions/{name}/ack", ack, CONSUME)
            .summary("Acknowledge deliveries.")
            .example_query("receipt=r1:goMYKQEBGCo")
            .urgency(Urgency::Exempt)
            .problems(&[ReceiptStale, SubscriptionNotFound]),
        Endpoint::post("/v1/topics/{topic}/subscriptions/{name}/nack", nack, CONSUME)
            .summary("Requeue deliveries.")
            .example_query("receipt=r1:goMYKQEBGCo")
            .urgency(Urgency::Exempt)
            .problems(&[ReceiptStale, SubscriptionNotFound]),
        Endpoint::post("/v1/topics/{topic}/subscriptions/{name}/renew", renew, CONSUME)
            .summary("Extend the visibility timeout of deliveries.")
            .example_query("receipt=r1:goMYKQEBGCo")
            .urgency(Urgency::Exempt)
            .problems(&[ReceiptStale, SubscriptionNotFound]),
        Endpoint::get("/v1/topics/{topic}/subscriptions/{name}/receipts", attached, Object(Verb::Read))
            .summary("Get the receipts of the deliveries that are attached to a session.")
            .description(
                "Use this to recover deliveries whose response was lost: `nack` the receipts that the \
                 session's owner does not know.",
            )
            .problems(&[SessionExpired, SubscriptionNotFound]),
    ]
}

pub(super) const VISIBILITY: Param = duration(VISIBILITY_MIN, VISIBILITY_MAX)
    .description("The visibility timeout, after which a message that was not settled is delivered again.");
pub(super) const RECEIPT: Param = param()
    .description("The receipt of a delivery. Can be repeated, and more receipts can be sent in the body.")
    .example("r1:goMYKQEBGCo");

params! { struct AckParams {
    receipt: Vec<String> = RECEIPT,
}}

async fn ack(
    PathParams(name): PathParams<SubscriptionName>,
    QueryParams(params): QueryParams<AckParams>,
    write: Write<JsonPayload<api::Receipts>>,
) -> ApiResult<api::ReceiptResults> {
    settle(write, name, params.receipt, Settle::Ack).await
}

params! { struct NackParams {
    receipt: Vec<String> = RECEIPT,
    /// Delay before redelivery. By default, the message is available again immediately.
    delay: Option<Millis> = duration(Span::ZERO, VISIBILITY_MAX),
    count: Option<bool> = COUNT,
    /// Move the message to the dead-letter topic immediately.
    fatal: bool,
    reason: Box<str> = REASON,
}}

async fn nack(
    PathParams(name): PathParams<SubscriptionName>,
    QueryParams(NackParams { receipt, delay, count, fatal, reason }): QueryParams<NackParams>,
    write: Write<JsonPayload<api::Receipts>>,
) -> ApiResult<api::ReceiptResults> {
    let nack = Nack { delay: delay.unwrap_or_default(), uncounted: count == Some(false), fatal, reason };
    settle(write, name, receipt, Settle::Nack(nack)).await
}

params! { struct RenewParams {
    receipt: Vec<String> = RECEIPT,
    visibility: Option<Millis> = VISIBILITY,
}}

async fn renew(
    PathParams(name): PathParams<SubscriptionName>,
    QueryParams(params): QueryParams<RenewParams>,
    write: Write<JsonPayload<api::Receipts>>,
) -> ApiResult<api::ReceiptResults> {
    settle(write, name, params.receipt, Settle::Renew(params.visibility)).await
}

async fn attached(
    PathParams(name): PathParams<SubscriptionName>,
    QueryParams(params): QueryParams<ReceiverParams>,
    call: Call,
) -> ApiResult<api::Receipts> {
    let session = params.authorize(&call, &TOPICS.selection(&name.subject)?).await?;
    let (found, revision) = app::receipts(&call.state, &name, session)?;
    let body = api::Receipts { receipts: found.into_iter().map(receipts::encode).collect() };
    Ok(Reply::read(revision, &body))
}

async fn settle(
    Write(call, caller, JsonPayload(more)): Write<JsonPayload<api::Receipts>>,
    name: SubscriptionName,
    mut texts: Vec<String>,
    how: Settle,
) -> ApiResult<api::ReceiptResults> {
    texts.extend(more.receipts);
    if texts.is_empty() {
        return Err(bad_query("receipt", "required, either in the query or as receipts in the body"));
    }
    if texts.len() > MAX_RECEIPTS {
        let detail = format!("receipts: must have at most {MAX_RECEIPTS} items actual={}", texts.len());
        return Err(bad_body(detail));
    }

    let receipts = receipts::parse_all(&texts)?;
    let done = app::settle(&call.state, caller, name, receipts, how).await?;

    let app::SubscriptionSettled { settled, visibility, visibility_left } = &done.outcome;
    let revision = done.revision.0;
    let items = wire::settled(texts, settled, visibility_left);
    if settled.contains(&true) {
        let body = wire::settled_many(items, *visibility, done.revision);
        return Ok(Reply::written(&done, &body));
    }

    let detail =
        format!("the deliveries were already settled or have been redelivered receipts={}", items.len());
    Err(Problem::from_code(ErrorCode::ReceiptStale, detail).with("items", items).at_revision(revision).into())
}
