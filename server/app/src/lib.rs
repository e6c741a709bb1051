//! The protocol-independent application layer: each API operation is a function with typed arguments and results.
//!
//! Nothing here knows about HTTP, JSON or header names. A protocol crate parses the request, makes one call into this
//! crate, and serializes the result. Each protocol maps [`ApiError`] to its own error format in one place.

mod app;
mod cache;
pub mod calendar;
pub mod error;
pub mod metrics;
pub mod request;
pub mod resources;
pub mod stream;
pub mod wait;

pub mod claim;

pub mod attention;
pub mod auth;
pub mod cluster;
pub mod dns;
pub mod etcd;
pub mod etcd_v2;

pub use app::{AdmissionSlot, App, ConcurrencyLimit, generate_session_id, without_waiting};
pub use error::{ApiError, DeadlockEdge, ErrorDetails, ErrorField};
pub use request::caller::Caller;
pub use request::undo::UndoGuard;
pub use request::write::AppReply;
