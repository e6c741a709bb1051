//! The options that say which programs are measured, and where their clusters keep their data.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use tempfile::TempDir;

use crate::access::SecurityMode;
use crate::cluster::{Program, ServiceKind};
use crate::peers;
use crate::workload::Connections;

/// The binary that is measured by default.
pub const RELEASE_BUILD: &str = "target/release/coracle";

#[derive(Args)]
pub struct ProgramOptions {
    /// Default number of nodes in a started cluster
    #[arg(long, default_value_t = 3)]
    pub nodes: usize,
    #[arg(long, default_value = RELEASE_BUILD)]
    pub coracle: PathBuf,
    /// An argument for each node of Coracle; repeat it for more
    #[arg(long = "coracle-arg", allow_hyphen_values = true)]
    pub coracle_arguments: Vec<String>,
    /// etcd's binary; default: the fetched one
    #[arg(long)]
    pub etcd: Option<PathBuf>,
    /// ZooKeeper's jar, with its dependencies in the same directory; run with `java` from the PATH
    #[arg(long, default_value = "/usr/share/java/zookeeper.jar")]
    pub zookeeper: PathBuf,
    /// Where the clusters' data go, in a directory that is removed afterwards
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Keep that directory, with the logs
    #[arg(long)]
    pub keep: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ServiceName {
    Coracle,
    /// Coracle with authentication; clients use a token whose role has twenty rules
    Closed,
    /// Coracle with TLS, for clients and among the nodes
    Tls,
    Etcd,
    #[value(name = "zookeeper")]
    ZooKeeper,
}

impl ProgramOptions {
    /// Where the clusters' data go; removed at the end, unless it is to be kept.
    pub fn directory(&self) -> Result<TempDir> {
        ensure!(self.nodes > 0, "--nodes must be at least 1");
        let parent = self.dir.clone().unwrap_or_else(std::env::temp_dir);
        let mut directory = tempfile::Builder::new().prefix("coracle-bench-").tempdir_in(&parent)?;
        directory.disable_cleanup(self.keep);
        Ok(directory)
    }

    pub fn kept(&self, directory: &Path) {
        if self.keep {
            eprintln!("data and logs are in {}", directory.display());
        }
    }

    pub fn program(&self, service: ServiceName, connections: &[Connections]) -> Result<Program> {
        let path = match service {
            ServiceName::Coracle | ServiceName::Closed | ServiceName::Tls => find_coracle(&self.coracle)?,
            ServiceName::Etcd => {
                let fetched = || peers::etcd_in(&peers::cache());
                existing(&self.etcd.clone().unwrap_or_else(fetched))
                    .context("install etcd with `coracle-bench fetch-peers`")?
            }
            ServiceName::ZooKeeper => {
                existing(&self.zookeeper).context("install the Debian package zookeeper")?
            }
        };

        let arguments =
            if service.kind() == ServiceKind::Coracle { self.coracle_arguments.clone() } else { Vec::new() };
        let connections = connections.to_vec();
        let door = service.door();
        Ok(Program {
            kind: service.kind(),
            title: service.title().to_owned(),
            path,
            arguments,
            door,
            delay: None,
            connections,
        })
    }
}

impl ServiceName {
    pub const fn kind(self) -> ServiceKind {
        match self {
            Self::Coracle | Self::Closed | Self::Tls => ServiceKind::Coracle,
            Self::Etcd => ServiceKind::Etcd,
            Self::ZooKeeper => ServiceKind::ZooKeeper,
        }
    }

    pub const fn door(self) -> SecurityMode {
        match self {
            Self::Closed => SecurityMode::Authenticated,
            Self::Tls => SecurityMode::Tls,
            _ => SecurityMode::Plain,
        }
    }

    pub const fn title(self) -> &'static str {
        match self {
            Self::Coracle => "Coracle",
            Self::Closed => "Coracle, closed",
            Self::Tls => "Coracle, TLS",
            Self::Etcd => "etcd",
            Self::ZooKeeper => "ZooKeeper",
        }
    }
}

pub fn find_coracle(path: &Path) -> Result<PathBuf> {
    existing(path).context("build Coracle with `cargo build --release`")
}

pub fn existing(path: &Path) -> Result<PathBuf> {
    path.canonicalize().with_context(|| format!("find {}", path.display()))
}
