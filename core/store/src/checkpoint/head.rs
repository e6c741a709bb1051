//! Encodes the head row of a checkpoint, which holds the counters, the settings and the state hash.

use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};

use crate::auth::WriteDebts;
use crate::calendar::Calendar;
use crate::cbor;
use crate::command::Settings;
use crate::ids::{Incarnation, Revision, Timestamp};
use crate::mvcc::hash;
use crate::quota::ReserveUse;
use crate::restore::epoch::Epoch;
use crate::restore::lineage::Lineage;
use crate::session::countdown::Countdown;
use crate::store::State;

/// The contents of the head row, after a first byte with the feature level. A version that does not support that level
/// reads no further.
#[derive(Encode, Decode)]
pub(crate) struct HeadRow {
    #[n(0)]
    pub revision: Revision,
    #[n(1)]
    pub now: Timestamp,
    #[n(2)]
    pub epoch: Epoch,
    #[n(3)]
    pub settings: Settings,
    #[n(4)]
    pub compacted: Revision,
    #[n(5)]
    pub hash: ByteArray<16>,
    /// The sequence number of the next reply stored below feature level 2.
    #[n(6)]
    pub next_reply: u64,
    /// The greatest fencing token issued since each grant has its own (feature level 2).
    #[n(7)]
    pub token: Option<Revision>,
    /// The clock by which stored replies age. From feature level 2 it is separate from log time.
    #[n(8)]
    pub replies_age: Option<Timestamp>,
    /// The newest timestamp embedded in an evicted idempotency key.
    #[n(9)]
    pub replies_evicted_until: Option<Timestamp>,
    /// For each restore, the revision that it restored and the epoch that it began.
    #[n(10)]
    pub restores: Option<Vec<(Revision, Epoch)>>,
    /// See [`crate::Store::etcd_compact_revision`].
    #[n(11)]
    pub etcd_compact_revision: Option<Revision>,
    /// The incarnation, and the revision at which it was set.
    #[n(12)]
    pub incarnation: Option<(Incarnation, Revision)>,
    #[n(13)]
    pub lineage: Option<Lineage>,
    /// The revision after which the tombstones are complete. Absent below level 7, where it is `compacted`.
    #[n(14)]
    pub tombstones_since: Option<Revision>,
    /// The revision after which the chunks have every change. Absent if that is `compacted`.
    #[n(15)]
    pub evicted: Option<Revision>,
    /// What roles have written ahead of their write rates.
    #[n(16)]
    pub write_debts: Option<WriteDebts>,
    #[n(17)]
    pub compacted_by_client: Option<Revision>,
    #[n(18)]
    pub reserve_used: Option<ReserveUse>,
    #[n(19)]
    pub calendar: Option<Calendar>,
    #[n(20)]
    pub countdown: Option<Countdown>,
}

impl HeadRow {
    pub fn tail_start(&self) -> Revision {
        self.evicted.unwrap_or(self.compacted)
    }
}

impl State {
    pub(crate) fn head_row(&self) -> Vec<u8> {
        let head = HeadRow {
            revision: self.revision,
            now: self.now,
            epoch: self.epoch,
            settings: self.settings.clone(),
            compacted: self.compacted,
            hash: self.hash().to_be_bytes().into(),
            next_reply: self.replies.legacy.next,
            token: Some(self.token).filter(|token| token.0 > 0),
            replies_age: self.level.reply_blocks().then_some(self.replies.age),
            replies_evicted_until: Some(self.replies.evicted_until).filter(|forgotten| forgotten.0 > 0),
            restores: Some(self.restores.clone()).filter(|lost| !lost.is_empty()),
            etcd_compact_revision: Some(self.etcd_compact_revision).filter(|floor| floor.0 > 0),
            incarnation: self.incarnation,
            lineage: Some(self.lineage.clone()).filter(|lineage| *lineage != Lineage::default()),
            tombstones_since: self.level.tombstones().then_some(self.tombstones.since),
            evicted: Some(self.history.start()).filter(|start| *start > self.compacted),
            write_debts: self.write_rates.unpaid(self.now),
            compacted_by_client: self.compacted_by_client,
            reserve_used: Some(self.reserve_used).filter(|used| *used != ReserveUse::default()),
            calendar: Some(self.calendar.clone()).filter(Calendar::is_corrected),
            countdown: self.countdown.to_saved(),
        };

        let mut bytes = vec![self.level.0];
        cbor::append(&head, &mut bytes);
        hash::append_checksum(&mut bytes);
        bytes
    }
}
