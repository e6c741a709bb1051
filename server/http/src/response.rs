//! Builds responses: JSON bodies, errors, headers, list cursors and stream frames.

pub mod combined;
pub mod cursor;
pub mod event;
pub mod event_kinds;
pub mod frame;
pub mod frame_cache;
pub mod json;
pub mod overload;
pub mod problem;
pub mod reply;
pub mod respond;
pub mod values;
pub mod wire;

use coracle_store::Principal;

/// A response extension that requests an audit log entry with this detail and, if set, on behalf of this principal.
#[derive(Clone)]
pub struct AuditNote(pub String, pub Option<Principal>);
