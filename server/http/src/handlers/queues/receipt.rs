//! Parses and formats the receipts of queue deliveries.

use bytes::Bytes;
use coracle_api as api;
use coracle_recipes::queue::{MAX_RECEIVE_BATCH, Receipt, Receipts};
use coracle_store::Revision;

use crate::request::call::HttpCall;
use crate::request::names::NAME_SEGMENT;
use crate::response::problem::{HandlerResult, bad_query};

/// Collects the receipts of all `receipt=` parameters and of a `{"receipts":[..]}` body. If there is only one, a stale
/// receipt fails the request. If there are several, each gets its own result.
pub async fn parse_receipts(call: &mut HttpCall) -> HandlerResult<(Receipts, Bytes)> {
    let queue = call.name(NAME_SEGMENT)?.into();
    let mut texts = Vec::new();
    while let Some(text) = call.query.text("receipt")? {
        texts.push(text);
    }
    let (body, bytes) = call.json::<api::Receipts>().await?;
    texts.extend(body.receipts);
    if texts.is_empty() || texts.len() > MAX_RECEIVE_BATCH {
        return Err(bad_query(
            "receipt",
            format!("must give 1 to {MAX_RECEIVE_BATCH} receipts actual={}", texts.len()),
        ));
    }
    let receipts = texts.iter().map(|text| parse_receipt(text)).collect::<Result<Vec<_>, _>>();
    let receipts = receipts.map_err(|detail| bad_query("receipt", detail))?;
    Ok((Receipts { queue, all: receipts.len() == 1, receipts }, bytes))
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
