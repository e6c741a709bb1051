//! The messages with which the leader collects what limits the history, and members fetch history from each other.

use coracle_store::{Revision, Timestamp};
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// The revisions after `after`, up to and including `upto`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct RevisionRange {
    #[n(0)]
    pub after: Revision,
    #[n(1)]
    pub upto: Revision,
}

/// The retention settings as the leader knows them. A member that lags may have outdated ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct RetentionLimits {
    /// Changes before this time are expired.
    #[n(0)]
    pub horizon: Timestamp,
    /// The maximum size of the history.
    #[n(1)]
    pub bytes: u64,
    /// Whether `bytes` is the default, which a small disk lowers.
    #[n(2)]
    pub is_default_size: bool,
}

/// What a member's archive and disk say about the history. Fields that later versions add must be optional.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct RetentionReport {
    /// The changes up to this revision exceed the limits.
    #[n(0)]
    pub expired: Revision,
    /// The member is low on disk space, and has none for the changes up to this revision.
    #[n(1)]
    pub crowded_out: Revision,
    /// The retained changes that the member lacks, oldest first.
    #[n(2)]
    pub missing: Vec<RevisionRange>,
}

/// A part of the encoding of consecutive changes. Only a very large change needs more than one.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ChangesPart {
    #[n(0)]
    pub bytes: ByteVec,
    /// The length and the checksum of the whole encoding.
    #[n(1)]
    pub total: u64,
    #[n(2)]
    pub checksum: u32,
}
