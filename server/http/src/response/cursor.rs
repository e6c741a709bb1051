//! Encodes list cursors, which record where a list continues and at which revision. They are opaque to clients.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use coracle_api::{ErrorCode, Problem};
use coracle_store::Revision;

use crate::response::problem::{HandlerResult, HttpError, bad_query};

const FORMAT: u8 = 1;
const HEAD: usize = 1 + 8 + 8 + 4;

/// The position at the end of a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListCursor {
    /// The revision at which all pages of the list are read.
    pub revision: Revision,
    /// Hash of the list's parameters, so that the cursor works only for the list it came from.
    pub list: u64,
    /// The last name on the previous page.
    pub last: Vec<u8>,
}

impl ListCursor {
    #[must_use]
    pub fn encode(&self) -> String {
        let mut bytes = Vec::with_capacity(HEAD + self.last.len());
        bytes.push(FORMAT);
        bytes.extend_from_slice(&self.revision.0.to_be_bytes());
        bytes.extend_from_slice(&self.list.to_be_bytes());
        bytes.extend_from_slice(&self.last);
        bytes.extend_from_slice(&checksum(&bytes));
        BASE64.encode(bytes)
    }

    /// # Errors
    /// Fails if `text` is not a cursor, or belongs to a different list.
    pub fn decode(text: &str, list: u64) -> HandlerResult<Self> {
        let forged =
            || bad_query("cursor", "invalid cursor; pass the next_cursor of the previous page unchanged");
        if text.len() > 2048 {
            return Err(forged());
        }
        let bytes = BASE64.decode(text).map_err(|_| forged())?;
        let (body, sum) = bytes.split_last_chunk::<4>().ok_or_else(forged)?;
        if body.len() < HEAD - 4 || body[0] != FORMAT || checksum(body) != *sum {
            return Err(forged());
        }
        let number =
            |at: usize| u64::from_be_bytes(body[at..at + 8].try_into().expect("the length was checked"));
        let cursor = Self { revision: Revision(number(1)), list: number(9), last: body[17..].to_vec() };
        if cursor.list == list {
            Ok(cursor)
        } else {
            Err(bad_query("cursor", "the cursor belongs to a list with other parameters"))
        }
    }
}

/// Builds the error for a cursor whose revision has been compacted.
pub fn expired(oldest: Revision) -> HttpError {
    Problem::from_code(
        ErrorCode::CursorExpired,
        format!("the cursor's revision has been compacted; restart the list without a cursor compact_revision={oldest}"),
    )
    .with("compact_revision", oldest.0)
    .into()
}

/// Hashes the parameters that identify a list.
pub fn list_hash(parts: &[&[u8]]) -> u64 {
    let mut hasher = xxhash_rust::xxh3::Xxh3::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes());
        hasher.update(part);
    }
    hasher.digest()
}

/// Detects accidental corruption. Forgery is harmless, because a cursor grants no access.
fn checksum(bytes: &[u8]) -> [u8; 4] {
    let hash = xxhash_rust::xxh3::xxh3_64(bytes).to_be_bytes();
    [hash[0], hash[1], hash[2], hash[3]]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_round_trip_and_malformed_ones_are_rejected() {
        let cursor = ListCursor { revision: Revision(41), list: 7, last: b"app/\xff".to_vec() };
        let text = cursor.encode();
        assert_eq!(ListCursor::decode(&text, 7).unwrap(), cursor);
        assert!(ListCursor::decode(&text, 8).unwrap_err().0.detail.contains("other parameters"));
        let mut changed = text.clone();
        changed.replace_range(3..4, if &text[3..4] == "A" { "B" } else { "A" });
        for forged in ["", "x", "!!!", &text[1..], &changed, &"A".repeat(3000), &BASE64.encode([FORMAT; 20])]
        {
            assert!(ListCursor::decode(forged, 7).is_err(), "{forged}");
        }
    }
}
