//! The askers of each stake, and their rows in a checkpoint: one a stake, behind those of the remembered replies.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use super::{Asker, Stake};
use crate::idempotency::{Saved, SavedRow};
use crate::ids::{Key, SessionId};

/// Begins the keys of these rows. Then: the session or 0 (8 bytes, big endian), 1 for a prefix or 0, the key.
const PREFIX: [u8; 3] = [0xff, 0xff, 2];

#[derive(Default)]
pub(crate) struct Claims {
    rows: BTreeMap<Stake, Row>,
    /// What the checkpoint has otherwise. A stake that comes and goes between two checkpoints leaves nothing here.
    unsaved: BTreeSet<Stake>,
}

struct Row {
    /// Never empty.
    askers: Vec<Asker>,
    /// The checkpoint has a row for this stake.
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

    /// The stake that a key belonged to while it was attached so.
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
            // What is not here and differs from the checkpoint is still there.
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

    /// What came and went since the last call, in the order of the keys.
    pub fn take_rows(&mut self) -> impl Iterator<Item = SavedRow> {
        std::mem::take(&mut self.unsaved).into_iter().map(|stake| {
            let saved = self.rows.get_mut(&stake).map(|row| {
                row.is_saved = true;
                row.saved()
            });
            (stake.row_key(), saved)
        })
    }

    /// All there is, in the order of the keys.
    pub fn rows(&self) -> impl Iterator<Item = (Vec<u8>, Saved)> {
        self.rows.iter().map(|(stake, row)| (stake.row_key(), row.saved()))
    }

    /// Take a row of a checkpoint; `None` if it is none of these.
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

/// Whether a row of the table of replies is one of these.
pub(crate) fn is_ours(key: &[u8]) -> bool {
    key.starts_with(&PREFIX)
}
