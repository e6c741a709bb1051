//! Wraps every handler with admission control, host and origin checks, authentication, auditing and tracing. `service`
//! runs these steps in order.

mod auth;
mod browser;
mod endpoint;
pub(crate) mod event_source;
mod forwarded;
mod origin;
mod request_log;
pub(crate) mod response_guard;
pub(crate) mod service;
mod span;
