//! Stores the requesters of each claimed resource. A checkpoint has one row per resource, after the stored replies.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::{Asker, Stake};
use crate::idempotency::{Saved, SavedRow};
use crate::ids::{Key, SessionId};

/// The prefix of the row keys. It is followed by the session or 0 (8 bytes, big endian), 1 for a prefix or 0, and the
/// key.
const PREFIX: [u8; 3] = [0xff, 0xff, 2];

#[derive(Default)]
pub(crate) struct Claims {
    rows: BTreeMap<Stake, Row>,
    /// Resources that differ from the checkpoint. One that is created and removed between two checkpoints is not
    /// listed.
    unsaved: BTreeSet<Stake>,
}

struct Row {
    /// Never empty.
    askers: Vec<Asker>,
    /// Whether the checkpoint has a row for this resource.
    is_saved: bool,
}

impl Claims {
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn stakes(&self) -> impl Iterator<Item = &Stake> {
        self.rows.keys()
    }

    pub fn askers(&self, stake: &Stake) -> &[Asker] {
        self.rows.get(stake).map_or(&[], |row| &row.askers)
    }

    /// Returns the resource that `key` belonged to while it was attached to `session`.
    pub fn stake_of(&self, session: Option<SessionId>, key: &Key) -> Option<Stake> {
        let mut wanted = Stake { session, is_prefix: true, key: key.clone() };
        let (before, _) = self.rows.range(..=&wanted).next_back().filter(|(it, _)| it.session == session)?;
        if before.is_prefix && key.as_bytes().starts_with(before.key.as_bytes()) {
            return Some(before.clone());
        }
        wanted.is_prefix = false;
        self.rows.contains_key(&wanted).then_some(wanted)
    }

    pub fn change(&mut self, stake: &Stake, change: impl FnOnce(&mut Vec<Asker>)) {
        let was_unsaved = !self.unsaved.insert(stake.clone());
        let row = match self.rows.entry(stake.clone()) {
            Entry::Occupied(row) => row.into_mut(),
            // A resource that is absent here but listed as unsaved still has its row in the checkpoint.
            Entry::Vacant(row) => row.insert(Row { askers: Vec::with_capacity(1), is_saved: was_unsaved }),
        };
        change(&mut row.askers);
        if row.askers.is_empty() {
            self.remove(stake);
        }
    }

    pub fn remove(&mut self, stake: &Stake) -> Vec<Asker> {
        let Some((stake, row)) = self.rows.remove_entry(stake) else { return Vec::new() };
        if row.is_saved {
            self.unsaved.insert(stake);
        } else {
            self.unsaved.remove(&stake);
        }
        row.askers
    }

    /// Returns the rows to write or remove since the last call, in key order.
    pub fn take_rows(&mut self) -> impl Iterator<Item = SavedRow> {
        std::mem::take(&mut self.unsaved).into_iter().map(|stake| {
            let saved = self.rows.get_mut(&stake).map(|row| {
                row.is_saved = true;
                row.saved()
            });
            (stake.row_key(), saved)
        })
    }

    /// Returns all rows in key order.
    pub fn rows(&self) -> impl Iterator<Item = (Vec<u8>, Saved)> {
        self.rows.iter().map(|(stake, row)| (stake.row_key(), row.saved()))
    }

    /// Loads a row of a checkpoint. Returns `None` if it is not a valid claim row.
    pub fn load(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let (session, rest) = key.strip_prefix(&PREFIX)?.split_first_chunk()?;
        let (is_prefix, key) = rest.split_first()?;
        let session = Some(SessionId(u64::from_be_bytes(*session))).filter(|session| session.0 > 0);
        let stake = Stake { session, is_prefix: *is_prefix == 1, key: Key::from_bytes(key)? };
        let askers = minicbor::decode(crate::hash::unseal(value)?).ok()?;
        self.rows.insert(stake, Row { askers, is_saved: true });
        Some(())
    }
}

impl Row {
    fn saved(&self) -> Saved {
        let mut bytes = minicbor::to_vec(&self.askers).expect("writing to memory cannot fail");
        crate::hash::seal(&mut bytes);
        Saved::Long(bytes.into())
    }
}

impl Stake {
    pub(super) fn row_key(&self) -> Vec<u8> {
        let session = self.session.map_or(0, |session| session.0).to_be_bytes();
        [&PREFIX[..], &session, &[self.is_prefix.into()], self.key.as_bytes()].concat()
    }
}

/// Returns whether a row in the replies table is a claim row.
pub(crate) fn is_ours(key: &[u8]) -> bool {
    key.starts_with(&PREFIX)
}
