//! Keeps superseded types and methods at their released paths, hidden from the documentation (ADR 0032).
//!
//! Nothing here may change its signature or be removed.

mod auth;
mod cluster;
mod error;
mod kv;
mod queue;
mod seen;
mod service;
mod topic;
mod watch;

#[doc(hidden)]
pub use seen::Seen;
#[doc(hidden)]
pub use watch::{Update, Watch};

#[doc(hidden)]
pub use crate::{InstanceCache as SeenV2, WatchUpdate as UpdateV2, Watcher as WatchV2};
