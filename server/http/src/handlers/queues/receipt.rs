//! Handlers that settle the deliveries of a queue by their receipts, and the format of those receipts.

use coracle_api::ErrorCode::{ReceiptStale, SessionExpired};
use coracle_app::resources::queue::{self as app, QUEUES};
use coracle_recipes::queue::{MAX_RECEIVE_BATCH, MIN_VISIBILITY, Nack, Receipt, Receipts};

use super::{body, duration_from};
use crate::handlers::prelude::*;
use crate::handlers::shared::claims::REASON;
use crate::handlers::shared::messages::{COUNT, ReceiverParams};

pub fn routes() -> Routes {
    vec![
        Endpoint::post("/v1/queues/{name}/ack", ack, Object(Verb::Write))
            .summary("Acknowledge deliveries, which removes their messages.")
            .example_query("receipt=r1:812-0.830")
            .urgency(Urgency::Exempt)
            .problems(&[ReceiptStale]),
        Endpoint::post("/v1/queues/{name}/nack", nack, Object(Verb::Write))
            .summary("Requeue deliveries now or later, or move them to the dead-letter queue.")
            .example_query("receipt=r1:812-0.830")
            .urgency(Urgency::Exempt)
            .problems(&[ReceiptStale]),
        Endpoint::post("/v1/queues/{name}/renew", renew, Object(Verb::Write))
            .summary("Restart the visibility timeout of deliveries.")
            .example_query("receipt=r1:812-0.830")
            .urgency(Urgency::Exempt)
            .problems(&[ReceiptStale]),
        Endpoint::get("/v1/queues/{name}/receipts", receipts, Object(Verb::Read))
            .summary("Get the receipts of the deliveries that are attached to a session.")
            .description(
                "Use this to recover deliveries whose response was lost: `nack` the receipts that the \
                 session's owner does not know.",
            )
            .problems(&[SessionExpired]),
    ]
}

const RECEIPT: Param = param()
    .description(
        "The receipt of a delivery. Receipts can also be sent in the body, as `{\"receipts\":[..]}`.",
    )
    .example("r1:812-0.830");

params! { struct AckParams {
    receipt: Vec<String> = RECEIPT,
}}

async fn ack(
    PathParams(queue): PathParams<Box<str>>,
    QueryParams(params): QueryParams<AckParams>,
    Write(call, caller, JsonPayload(body)): Write<JsonPayload<api::Receipts>>,
) -> ApiResult<api::ReceiptResults> {
    let receipts = parse_receipts(queue, params.receipt, body)?;
    let settled = app::ack(&call.state, caller, receipts.clone()).await?;
    Ok(Reply::written(&settled, &body::settled(&receipts, &settled)))
}

params! { struct NackParams {
    receipt: Vec<String> = RECEIPT,
    /// Delay before redelivery, instead of the queue's backoff.
    delay: Option<Millis> = duration_from(Millis(0)),
    count: Option<bool> = COUNT,
    /// Move the message to the dead-letter queue immediately.
    fatal: bool,
    reason: Box<str> = REASON,
}}

async fn nack(
    PathParams(queue): PathParams<Box<str>>,
    QueryParams(params): QueryParams<NackParams>,
    Write(call, caller, JsonPayload(body)): Write<JsonPayload<api::Receipts>>,
) -> ApiResult<api::ReceiptResults> {
    let NackParams { delay, count, fatal, reason, .. } = params;
    if fatal && delay.is_some() {
        return Err(bad_query("delay", "cannot be combined with fatal"));
    }
    let receipts = parse_receipts(queue, params.receipt, body)?;
    let nack = Nack { delay, uncounted: count == Some(false), fatal, reason };
    let settled = app::nack(&call.state, caller, receipts.clone(), nack).await?;
    Ok(Reply::written(&settled, &body::settled(&receipts, &settled)))
}

params! { struct RenewParams {
    receipt: Vec<String> = RECEIPT,
    /// The new visibility timeout, instead of the queue's.
    visibility: Option<Millis> = duration_from(MIN_VISIBILITY),
}}

async fn renew(
    PathParams(queue): PathParams<Box<str>>,
    QueryParams(params): QueryParams<RenewParams>,
    Write(call, caller, JsonPayload(body)): Write<JsonPayload<api::Receipts>>,
) -> ApiResult<api::ReceiptResults> {
    let receipts = parse_receipts(queue, params.receipt, body)?;
    let settled = app::renew(&call.state, caller, receipts.clone(), params.visibility).await?;
    Ok(Reply::written(&settled, &body::settled(&receipts, &settled)))
}

async fn receipts(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<ReceiverParams>,
    call: Call,
) -> ApiResult<api::Receipts> {
    let session = params.authorize(&call, &QUEUES.selection(&name)?).await?;
    let (receipts, revision) = app::receipts(&call.state, &name, session)?;
    let body = api::Receipts { receipts: receipts.iter().map(encode).collect() };
    Ok(Reply::read(revision, &body))
}

/// Collects the receipts of all `receipt=` parameters and of a `{"receipts":[..]}` body. If there is only one, a stale
/// receipt fails the request. If there are several, each gets its own result.
fn parse_receipts(queue: Box<str>, mut texts: Vec<String>, body: api::Receipts) -> HandlerResult<Receipts> {
    texts.extend(body.receipts);
    if texts.is_empty() || texts.len() > MAX_RECEIVE_BATCH {
        let detail = format!("must give 1 to {MAX_RECEIVE_BATCH} receipts actual={}", texts.len());
        return Err(bad_query("receipt", detail));
    }
    let receipts = texts.iter().map(|text| parse_receipt(text)).collect::<Result<Vec<_>, _>>();
    let receipts = receipts.map_err(|detail| bad_query("receipt", detail))?;
    Ok(Receipts { queue, all: receipts.len() == 1, receipts })
}

/// Formats a receipt as `r1:812-0.830`: the message ID, and the revision that delivered it.
pub fn encode(receipt: &Receipt) -> String {
    format!("r1:{}.{}", receipt.id, receipt.delivery)
}

/// Parses a receipt that [`encode`] produced.
///
/// # Errors
/// Returns an error message for any other text.
pub fn parse_receipt(given: &str) -> Result<Receipt, String> {
    let parsed = given.strip_prefix("r1:").and_then(|rest| {
        let (id, delivery) = rest.split_once('.')?;
        Some(Receipt { id: id.parse().ok()?, delivery: Revision(delivery.parse().ok()?) })
    });
    let wrong =
        || format!("receipt: must be a receipt from a queue delivery, such as r1:812-0.830 actual={given:?}");
    parsed.filter(|receipt| encode(receipt) == given).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipts_round_trip_and_malformed_ones_are_rejected() {
        let given = "r1:812-0.830";
        assert_eq!(parse_receipt(given).map(|receipt| encode(&receipt)), Ok(given.to_owned()));
        for forged in
            ["", "r1:", "r2:812-0.830", "r1:812.830", "r1:812-0.", "r1:812-00.830", "r1:+812-0.830", "x"]
        {
            assert!(parse_receipt(forged).is_err(), "{forged}");
        }
    }
}
