//! The request path that all resource types share: the caller, name resolution, reads, writes, and undoing a write
//! whose client has disconnected.

pub(crate) mod backoff;
pub mod body_budget;
pub(crate) mod caller;
pub mod client_memory;
pub(crate) mod delivery;
mod feature_level;
pub(crate) mod grant_validity;
pub(crate) mod lookback;
mod name_resolution;
pub mod objects;
mod parts;
pub mod read;
pub(crate) mod renewal_update;
pub mod scan;
mod settings;
pub mod shared_entry;
pub mod text_filter;
pub(crate) mod undo;
pub(crate) mod visibility;
pub mod write;
