//! The contents of a simulated file: what readers see, and what survives a power failure.

use rand::RngExt;

use super::pages::{PAGE, PageChange, Pages, split_at_multiples};

/// Smallest unit that is written whole or not at all.
const SECTOR: usize = 512;

#[derive(Debug, Clone, Default)]
pub(super) struct FileContents {
    pub(super) visible: Pages,
    durable: Pages,
    unsynced: Vec<PageChange>,
}

impl FileContents {
    pub(super) fn change(&mut self, change: PageChange) {
        self.visible.apply(&change);
        self.unsynced.push(change);
    }

    pub(super) fn write(&mut self, bytes: &[u8], offset: usize) {
        for piece in split_at_multiples(offset..offset + bytes.len(), PAGE) {
            let page = self.visible.with(&piece, &bytes[piece.start - offset..piece.end - offset]);
            self.change(PageChange::Write(piece, page));
        }
    }

    pub(super) fn sync(&mut self) {
        for change in std::mem::take(&mut self.unsynced) {
            self.durable.apply(&change);
        }
    }

    /// Simulates a failed sync: the unsynced data stays visible, but will never become durable.
    pub(super) fn fail_sync(&mut self) {
        self.unsynced.clear();
    }

    pub(super) fn flip_bit(&mut self, bit: usize) {
        let piece = bit / 8..bit / 8 + 1;
        for pages in [&mut self.visible, &mut self.durable] {
            if let Some(byte) = pages.to_vec().get(piece.start) {
                let page = pages.with(&piece, &[byte ^ (1 << (bit % 8))]);
                pages.apply(&PageChange::Write(piece.clone(), page));
            }
        }
    }

    /// Returns a copy in which everything that is visible in this file is durable.
    pub(super) fn copy(&self) -> Self {
        Self { visible: self.visible.clone(), durable: self.visible.clone(), unsynced: Vec::new() }
    }

    /// Simulates a power failure. Each unsynced sector and length change survives with the probability `kept`.
    pub(super) fn lose_power(&mut self, kept: f64, random: &mut impl RngExt) {
        for change in std::mem::take(&mut self.unsynced) {
            let parts = match change {
                PageChange::Write(piece, page) => split_at_multiples(piece, SECTOR)
                    .map(|sector| PageChange::Write(sector, page.clone()))
                    .collect(),
                PageChange::Reserve(length) => {
                    vec![PageChange::Reserve(random.random_range(0..=length) / SECTOR * SECTOR), change]
                }
                PageChange::Length(_) => vec![change],
            };
            for part in parts.iter().filter(|_| random.random_bool(kept)) {
                self.durable.apply(part);
            }
        }
        self.visible.clone_from(&self.durable);
    }
}
