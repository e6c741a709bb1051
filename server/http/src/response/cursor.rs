//! Encodes list cursors, which record where a list continues and at which revision. They are opaque to clients.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use coracle_api::{ErrorCode, Problem};
use coracle_store::Revision;

use crate::response::problem::{HandlerResult, HttpError, bad_query};

const FORMAT: u8 = 1;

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
        let revision = self.revision.0.to_be_bytes();
        let list = self.list.to_be_bytes();
        let mut bytes = [&[FORMAT][..], &revision, &list, &self.last].concat();
        bytes.extend_from_slice(&checksum(&bytes));
        BASE64.encode(bytes)
    }

    /// # Errors
    /// Fails if `text` is not a cursor, or belongs to a different list.
    pub fn decode(text: &str, list: u64) -> HandlerResult<Self> {
        let detail = match Self::parse(text) {
            Some(cursor) if cursor.list == list => return Ok(cursor),
            Some(_) => "the cursor belongs to a list with other parameters",
            None => "invalid cursor; pass the next_cursor of the previous page unchanged",
        };
        Err(bad_query("cursor", detail))
    }

    fn parse(text: &str) -> Option<Self> {
        let bytes = (text.len() <= 2048).then(|| BASE64.decode(text))?.ok()?;
        let (body, sum) = bytes.split_last_chunk::<4>()?;
        let (revision, rest) = body.strip_prefix(&[FORMAT])?.split_first_chunk()?;
        let (list, name) = rest.split_first_chunk()?;
        let revision = Revision(u64::from_be_bytes(*revision));
        let list = u64::from_be_bytes(*list);
        (checksum(body) == *sum).then(|| Self { revision, list, last: name.to_vec() })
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
