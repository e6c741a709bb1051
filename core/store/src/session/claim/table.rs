//! Stores the requesters of each claimed resource. A checkpoint has one row per resource, after the stored replies.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::{ClaimedResource, Requester};
use crate::cbor;
use crate::idempotency::{ReplyRow, ReplyRowValue};
use crate::ids::{Key, SessionId};

/// The prefix of the row keys. It is followed by the session or 0 (8 bytes, big endian), 1 for a prefix or 0, and the
/// key.
const PREFIX: [u8; 3] = [0xff, 0xff, 2];

#[derive(Default)]
pub(crate) struct ClaimTable {
    rows: BTreeMap<ClaimedResource, ClaimRow>,
    /// Resources that differ from the checkpoint. One that is created and removed between two checkpoints is not
    /// listed.
    unsaved: BTreeSet<ClaimedResource>,
}

struct ClaimRow {
    /// Never empty.
    requesters: Vec<Requester>,
    /// Whether the checkpoint has a row for this resource.
    is_saved: bool,
}

impl ClaimTable {
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn resources(&self) -> impl Iterator<Item = &ClaimedResource> {
        self.rows.keys()
    }

    pub fn requesters(&self, resource: &ClaimedResource) -> &[Requester] {
        self.rows.get(resource).map_or(&[], |row| &row.requesters)
    }

    /// Returns the resource that `key` belonged to while it was attached to `session`.
    pub fn resource_of(&self, session: Option<SessionId>, key: &Key) -> Option<ClaimedResource> {
        let mut wanted = ClaimedResource { session, is_prefix: true, key: key.clone() };
        let (before, _) = self.rows.range(..=&wanted).next_back().filter(|(it, _)| it.session == session)?;
        if before.is_prefix && key.as_bytes().starts_with(before.key.as_bytes()) {
            return Some(before.clone());
        }
        wanted.is_prefix = false;
        self.rows.contains_key(&wanted).then_some(wanted)
    }

    pub fn update(&mut self, resource: &ClaimedResource, change: impl FnOnce(&mut Vec<Requester>)) {
        let was_unsaved = !self.unsaved.insert(resource.clone());
        let row = match self.rows.entry(resource.clone()) {
            Entry::Occupied(row) => row.into_mut(),
            // A resource that is absent here but listed as unsaved still has its row in the checkpoint.
            Entry::Vacant(row) => {
                row.insert(ClaimRow { requesters: Vec::with_capacity(1), is_saved: was_unsaved })
            }
        };
        change(&mut row.requesters);
        if row.requesters.is_empty() {
            self.remove(resource);
        }
    }

    pub fn remove(&mut self, resource: &ClaimedResource) -> Vec<Requester> {
        let Some((resource, row)) = self.rows.remove_entry(resource) else { return Vec::new() };
        if row.is_saved {
            self.unsaved.insert(resource);
        } else {
            self.unsaved.remove(&resource);
        }
        row.requesters
    }

    /// Returns the rows to write or remove since the last call, in key order.
    pub fn take_rows(&mut self) -> impl Iterator<Item = ReplyRow> {
        std::mem::take(&mut self.unsaved).into_iter().map(|resource| {
            let saved = self.rows.get_mut(&resource).map(|row| {
                row.is_saved = true;
                row.saved()
            });
            (resource.row_key(), saved)
        })
    }

    /// Returns all rows in key order.
    pub fn rows(&self) -> impl Iterator<Item = (Vec<u8>, ReplyRowValue)> {
        self.rows.iter().map(|(resource, row)| (resource.row_key(), row.saved()))
    }

    /// Loads a row of a checkpoint. Returns `None` if it is not a valid claim row.
    pub fn load(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let (session, rest) = key.strip_prefix(&PREFIX)?.split_first_chunk()?;
        let (is_prefix, key) = rest.split_first()?;
        let session = Some(SessionId(u64::from_be_bytes(*session))).filter(|session| session.0 > 0);
        let resource = ClaimedResource { session, is_prefix: *is_prefix == 1, key: Key::from_bytes(key)? };
        let requesters = minicbor::decode(crate::mvcc::hash::strip_checksum(value)?).ok()?;
        self.rows.insert(resource, ClaimRow { requesters, is_saved: true });
        Some(())
    }
}

impl ClaimRow {
    fn saved(&self) -> ReplyRowValue {
        let mut bytes = cbor::to_vec(&self.requesters);
        crate::mvcc::hash::append_checksum(&mut bytes);
        ReplyRowValue::Long(bytes.into())
    }
}

impl ClaimedResource {
    pub(super) fn row_key(&self) -> Vec<u8> {
        let session = self.session.map_or(0, |session| session.0).to_be_bytes();
        [&PREFIX[..], &session, &[self.is_prefix.into()], self.key.as_bytes()].concat()
    }
}

/// Returns whether a row in the replies table is a claim row.
pub(crate) fn is_claim_row(key: &[u8]) -> bool {
    key.starts_with(&PREFIX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::idempotency::is_reply_row;
    use crate::ids::ResourceType;

    #[test]
    fn claim_rows_and_reply_rows_are_disjoint() {
        for session in [None, Some(SessionId(7))] {
            let key = ClaimedResource::key(session, Key::new(ResourceType::KV, b"a")).row_key();
            assert!(is_claim_row(&key));
            assert!(!is_reply_row(&key));
        }
        for kind in [0, 1] {
            let key = [0xff, 0xff, kind, 0, 0, 0, 0, 0, 0, 0, 7];
            assert!(is_reply_row(&key));
            assert!(!is_claim_row(&key));
        }
    }
}
