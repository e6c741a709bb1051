//! Runs one node as a process: opens its ports and data directory, bootstraps or joins a cluster, serves, drains and
//! stops.

pub mod backup;
mod certificates;
mod closing;
mod export;
mod home;
mod join;
mod modes;
mod reload;
mod restore;
mod runtime;
mod signals;
mod start;
mod systemd;

pub use closing::{is_asked, rescue};
pub use coracle_host::{Config, config, telemetry};
pub use coracle_http::{JsonBody, document as openapi};
pub use restore::{Beginning, Refounded, Replacement, Restored, recover, restore};
pub use runtime::serve;
pub use start::{RunError, Server, run};
pub use systemd::NOTIFY_SOCKET;

/// The highest feature level that this build supports.
pub const FEATURE_LEVEL: u8 = coracle_store::Level::NEWEST.0;
