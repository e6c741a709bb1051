//! The error that ends a server process.

use std::net::SocketAddr;
use std::sync::Arc;

use coracle_host::{addresses, config};
use coracle_raft::node::StartError;

/// Why a server failed to start or stopped unexpectedly. `Display` says what to do.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error("{0}")]
    Config(#[from] config::ConfigError),
    #[error("cannot listen for clients on {address}: {reason}{}", addresses::bind_advice(reason))]
    Listen { address: SocketAddr, reason: std::io::Error },
    #[error("cannot listen for metrics on {address}: {reason}: see --metrics-listen")]
    MetricsListen { address: SocketAddr, reason: std::io::Error },
    #[error("cannot listen for etcd clients on {address}: {reason}: see --etcd-listen")]
    EtcdListen { address: SocketAddr, reason: std::io::Error },
    #[error("cannot listen for DNS queries on {address}: {reason}: see --dns-listen")]
    DnsListen { address: SocketAddr, reason: std::io::Error },
    #[error("{0}")]
    Tls(#[from] coracle_raft::transport::tls::TlsError),
    #[error("{0}")]
    Start(#[from] StartError),
    #[error(
        "the data directory belongs to etcd, and was not changed. Move it aside, start with an empty directory, and copy the data with `coracle import-etcd MOVED-DIRECTORY`; see /docs/migration/import-from-etcd path={}",
        .0.display()
    )]
    EtcdData(std::path::PathBuf),
    #[error("refusing to start with an empty data directory, because {0}. Correct or unset the variable")]
    MisspelledVariable(String),
    #[error("cannot join the cluster: {0}")]
    Join(String),
    #[error("cannot move the files of this removed member aside: {0}")]
    Rejoin(std::io::Error),
    #[error("cannot bootstrap a cluster with authentication: {0}")]
    AuthBootstrap(String),
    #[error("refusing to open the peer port: {0}")]
    PeerAuth(String),
    #[error("cannot use --jwt-keys: {0}")]
    JwtKeys(String),
    #[error("the node stopped by itself: {0}")]
    Stopped(Arc<str>),
    #[error("cannot write the audit log: {reason} path={}", path.display())]
    Audit { path: std::path::PathBuf, reason: std::io::Error },
    #[error("cannot start threads: {0}")]
    Threads(std::io::Error),
}
