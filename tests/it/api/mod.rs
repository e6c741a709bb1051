//! Tests of the HTTP API's cluster-wide behavior: retries, pagination, watches and error effects.

mod error_effects;
mod idempotency;
mod pagination;
pub(crate) mod watch;
