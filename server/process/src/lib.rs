//! Runs one node as a process: opens its ports and data directory, bootstraps or joins a cluster, serves, drains and
//! stops.

mod allocator;
mod auth;
pub mod backup;
mod bootstrap;
mod error;
mod fixture;
mod jwt;
mod lifecycle;
mod ports;
mod quota_warning;
mod runtime;
mod signals;
mod systemd;
mod tls;
mod token_file;
mod trace_export;

pub use allocator::configure_allocator;
pub use auth::{is_admin_token_pending, request_admin_token};
pub use bootstrap::restore::{
    Replacement, RestoreParameters, RestoreReport, RestoreSummary, recover, restore,
};
pub use coracle_app::dns::IP_META_KEY as DNS_IP_META_KEY;
pub use coracle_app::etcd::VERSION as ETCD_VERSION;
pub use coracle_host::{Config, budget, config, logging, memory};
pub use coracle_http::{JsonBody, effective};
pub use coracle_raft::storage::REMOVED;
pub use error::RunError;
pub use fixture::serve_fixture;
pub use lifecycle::{Server, run};
pub use runtime::serve;
pub use systemd::NOTIFY_SOCKET;

/// The highest feature level that this build supports.
pub const FEATURE_LEVEL: u8 = coracle_store::FeatureLevel::NEWEST.0;
