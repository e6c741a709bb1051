//! Parses and formats the receipts of queue deliveries.

use bytes::Bytes;
use coracle_api as api;
use coracle_recipes::queue::{RECEIVE, Receipt, Receipts};
use coracle_store::Revision;

use crate::ask::call::Call;
use crate::forms::objects::NAME;
use crate::say::problem::{Answer, bad_query};

/// Collects the receipts of all `receipt=` parameters and of a `{"receipts":[..]}` body. If there is only one, a stale
/// receipt fails the request. If there are several, each gets its own result.
pub async fn receipts(call: &mut Call) -> Answer<(Receipts, Bytes)> {
    let queue = call.name(NAME)?.into();
    let mut texts = Vec::new();
    while let Some(text) = call.query.text("receipt")? {
        texts.push(text);
    }
    let (body, bytes) = call.json::<api::Receipts>().await?;
    texts.extend(body.receipts);
    if texts.is_empty() || texts.len() > RECEIVE {
        return Err(bad_query(
            "receipt",
            format!("must give 1 to {RECEIVE} receipts actual={}", texts.len()),
        ));
    }
    let receipts = texts.iter().map(|text| receipt(text)).collect::<Result<Vec<_>, _>>();
    let receipts = receipts.map_err(|detail| bad_query("receipt", detail))?;
    Ok((Receipts { queue, all: receipts.len() == 1, receipts }, bytes))
}

/// Formats a receipt as `r1:812-0.830`: the message ID, and the revision that delivered it.
pub fn text(receipt: &Receipt) -> String {
    format!("r1:{}.{}", receipt.id, receipt.delivery)
}

/// Parses a receipt that [`encode`] produced.
///
/// # Errors
/// Returns an error message for any other text.
pub fn receipt(given: &str) -> Result<Receipt, String> {
    let parsed = given.strip_prefix("r1:").and_then(|rest| {
        let (id, delivery) = rest.split_once('.')?;
        Some(Receipt { id: id.parse().ok()?, delivery: Revision(delivery.parse().ok()?) })
    });
    let wrong =
        || format!("receipt: must be a receipt from a queue delivery, such as r1:812-0.830 actual={given:?}");
    parsed.filter(|receipt| text(receipt) == given).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receipts_are_read_as_they_were_written_and_nothing_else_is() {
        let given = "r1:812-0.830";
        assert_eq!(receipt(given).map(|receipt| text(&receipt)), Ok(given.to_owned()));
        for forged in
            ["", "r1:", "r2:812-0.830", "r1:812.830", "r1:812-0.", "r1:812-00.830", "r1:+812-0.830", "x"]
        {
            assert!(receipt(forged).is_err(), "{forged}");
        }
    }
}
