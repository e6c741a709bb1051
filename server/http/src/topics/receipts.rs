//! Parses and formats the receipts of subscription deliveries.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use coracle_api as api;
use coracle_recipes::topic::Receipt;

use crate::say::problem::{Answer, bad_query};

/// The prefix of every receipt, which gives the version of its format.
const FORM: &str = "r1:";

pub fn text(receipt: Receipt) -> String {
    format!("{FORM}{}", BASE64.encode(receipt.encode()))
}

/// Parses a list of receipts.
pub fn read(texts: &[String]) -> Answer<Vec<Receipt>> {
    texts.iter().map(|text| receipt(text)).collect()
}

pub fn receipt(text: &str) -> Answer<Receipt> {
    let bytes = text.strip_prefix(FORM).and_then(|text| BASE64.decode(text).ok());
    let receipt = bytes.and_then(|bytes| Receipt::decode(&bytes));
    receipt.ok_or_else(|| bad_query("receipt", "must be a receipt from a subscription delivery"))
}

/// Pairs each receipt with whether it was settled.
pub fn results(texts: Vec<String>, settled: &[bool]) -> Vec<api::Settled> {
    let one = |(receipt, settled): (String, &bool)| api::Settled { receipt, ok: *settled };
    texts.into_iter().zip(settled).map(one).collect()
}

#[cfg(test)]
mod tests {
    use coracle_recipes::topic::Position;
    use coracle_store::Revision;

    use super::*;

    #[test]
    fn receipts_come_back_as_they_were() {
        let place = Position { revision: Revision(u64::MAX), number: 0, seq: 7 };
        let one = Receipt { place, delivered: Revision(812) };
        assert_eq!(receipt(&text(one)).unwrap(), one);
        for bad in ["", "r1:", "r1:AAAA", "r2:x", &text(one)[3..]] {
            assert!(receipt(bad).is_err(), "{bad}");
        }
    }
}
