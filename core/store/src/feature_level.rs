//! Defines feature levels, which select the rules by which a log entry is applied.
//!
//! Replicas stay equal because they apply the same entries by the same rules, and a node replays the end of its log on
//! every start. So a rule that produces a different state for the same entry never replaces the old rule. It takes
//! effect at a new feature level. The level is part of the state. The leader raises it with
//! [`crate::Action::RaiseLevel`] once every member supports it, and earlier entries keep their old behavior.
//!
//! Each constant of [`FeatureLevel`] is named after one feature of its level, and its comment lists the others.
//!
//! A check such as `txn.level() < FeatureLevel::UNIQUE_TOKENS` selects the old behavior. Its code is collected in
//! `legacy` modules, and can be removed once logs of that level no longer have to be opened.

use minicbor::{Decode, Encode};

/// A feature level. The level of a cluster never decreases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct FeatureLevel(#[n(0)] pub u8);

impl FeatureLevel {
    /// Level 1, the level of a log in which it was never raised (data format 1).
    pub const FIRST: Self = Self(1);
    /// Level 2: each grant has its own fencing token, and the time to apply an entry does not grow with the stored
    /// data.
    pub const UNIQUE_TOKENS: Self = Self(2);
    /// Level 3: the store tracks the requests of each claim, and a receiver has a second to collect its messages.
    pub const CLAIM_TRACKING: Self = Self(3);
    /// Level 4: epochs. Also, dropped messages and permanent instances are counted, a delay must end in time, and
    /// breaking a lock ends its lock delay.
    pub const EPOCHS: Self = Self(4);
    /// Level 5: etcd's transactions, leases, compaction and v2 keys. Also, an oversized change is not kept in the
    /// history, and keys of any length can be read, compared and deleted.
    pub const ETCD_API: Self = Self(5);
    /// Level 6: users, roles and tokens. Entries are authorized while authentication is enabled.
    pub const ACCESS_CONTROL: Self = Self(6);
    /// Level 7, unreleased: waiters that lose access are removed. Also self-service tokens, incarnations, epochs that
    /// begin with a log entry, tombstones, and cost limits for transactions. `CHANGELOG.md` marks its changes with (7).
    pub const WAITER_EVICTION: Self = Self(7);
    /// The highest level that this build supports.
    pub const NEWEST: Self = Self::WAITER_EVICTION;
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::FIRST
    }
}
