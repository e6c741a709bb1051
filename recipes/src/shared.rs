//! Building blocks that several recipes share, such as name encoding, timers, idle TTLs and batched work.

pub(crate) mod claim_state;
pub(crate) mod declared_members;
pub(crate) mod idle_ttl;
pub(crate) mod incremental;
pub(crate) mod jitter;
pub(crate) mod names;
pub(crate) mod suspects;
pub(crate) mod timer;
pub(crate) mod token_bucket;
