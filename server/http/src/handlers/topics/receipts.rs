//! Parses and formats the receipts of subscription deliveries.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use coracle_recipes::topic::Receipt;

use crate::response::problem::{HandlerResult, bad_query};

/// The prefix of every receipt, which gives the version of its format.
const VERSION_PREFIX: &str = "r1:";

pub fn encode(receipt: Receipt) -> String {
    format!("{VERSION_PREFIX}{}", BASE64.encode(receipt.encode()))
}

/// Parses a list of receipts.
pub fn parse_all(texts: &[String]) -> HandlerResult<Vec<Receipt>> {
    texts.iter().map(|text| parse_receipt(text)).collect()
}

pub fn parse_receipt(text: &str) -> HandlerResult<Receipt> {
    let bytes = text.strip_prefix(VERSION_PREFIX).and_then(|text| BASE64.decode(text).ok());
    let receipt = bytes.and_then(|bytes| Receipt::decode(&bytes));
    receipt.ok_or_else(|| bad_query("receipt", "must be a receipt from a subscription delivery"))
}

#[cfg(test)]
mod tests {
    use coracle_recipes::topic::MessagePosition;
    use coracle_store::Revision;

    use super::*;

    #[test]
    fn receipts_round_trip() {
        let place = MessagePosition { revision: Revision(u64::MAX), number: 0, seq: 7 };
        let one = Receipt { position: place, delivered: Revision(812) };
        assert_eq!(parse_receipt(&encode(one)).unwrap(), one);
        for bad in ["", "r1:", "r1:AAAA", "r2:x", &encode(one)[3..]] {
            assert!(parse_receipt(bad).is_err(), "{bad}");
        }
    }
}
