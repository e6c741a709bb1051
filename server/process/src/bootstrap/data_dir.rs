//! Inspects the data directory before a node starts, and decides whether the node bootstraps, joins or restarts.
//!
//! The directory also supplies the node's name and addresses where the settings do not.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

use coracle_host::addresses;
use coracle_host::config::{self, Config};
use coracle_raft::storage::REMOVED;
use coracle_raft::storage::identity::NodeIdentity;
use coracle_raft::storage::member_key::{self, prevents_first_start};
use coracle_raft::types::Member;
use coracle_raft::{EmptyNode, Options};
use coracle_recipes::Recipes;

use crate::bootstrap::join;
use crate::error::RunError;

/// The state of the data directory at startup.
pub enum DataDirState {
    /// The directory is missing or empty, so this start bootstraps a cluster or joins one.
    New,
    /// The directory belongs to this node.
    Initialized(NodeIdentity),
    /// The directory has an unreadable identity or unexpected files. The node reports the error when it opens it.
    Invalid,
}

impl DataDirState {
    pub fn inspect(config: &Config) -> Self {
        if !config.join.is_empty() {
            coracle_raft::discard_unused_bootstrap(&config.data, || Box::new(Recipes));
        }
        let trace =
            |entry: std::fs::DirEntry| !prevents_first_start(&entry.file_name(), config.is_from_etcd());
        match NodeIdentity::read(&config.data) {
            Ok(Some(identity)) => Self::Initialized(identity),
            // An interrupted start leaves files behind. The directory still counts as new, so that a node with `--join`
            // never bootstraps.
            Ok(None) if std::fs::read_dir(&config.data).map_or(true, |e| e.flatten().all(trace)) => Self::New,
            _ => Self::Invalid,
        }
    }

    /// Whether this start may be the first of a new or restored cluster.
    pub fn may_start_cluster(&self, config: &Config) -> bool {
        match self {
            Self::New => !config.joins() || config.is_initial_member(),
            // A backup does not record whether its cluster had a secret. A node creates its key at its first start.
            Self::Initialized(identity) => {
                identity.origin != 0
                    && identity.requires_peer_auth.is_none()
                    && !config.data.join(member_key::FILE).exists()
            }
            Self::Invalid => false,
        }
    }

    /// Fills in the name and listen addresses that were not configured. Returns this machine's address within its
    /// cluster.
    pub async fn resolve_identity(&self, config: &mut Config) -> IpAddr {
        let alone =
            if config.listen.is_ipv6() { Ipv6Addr::LOCALHOST.into() } else { Ipv4Addr::LOCALHOST.into() };
        let own = match self {
            Self::New if config.joins() => join::own_address(config).await,
            Self::Initialized(identity) => {
                let own = identity.members.iter().find(|(id, _)| *id == identity.node);
                if let Some((_, own)) = own.filter(|_| !config.is_given("name")) {
                    config.name.clone_from(&own.name);
                }
                // Try the configured addresses first, because they are newer than those recorded in the directory.
                let listed = config.initial_cluster.0.iter().filter(|member| member.name != config.name);
                let others: Vec<_> = listed.map(|member| member.peer.clone()).collect();
                let others = [others, addresses::recorded_peers(identity)].concat();
                addresses::local_address_towards(&others).await.unwrap_or(alone)
            }
            _ => alone,
        };

        let may_have_joined = config.joins() && !config.initial_cluster.0.is_empty();
        if may_have_joined || !matches!(self, Self::Initialized(identity) if identity.is_initial_member) {
            addresses::default_listen_addresses(config, own);
        }
        own
    }

    /// The peer address to announce. A node with existing data that listens on a specific address uses that address,
    /// because its entry in `--initial-cluster` may be out of date.
    pub fn peer_address(&self, config: &Config, advertised: String) -> String {
        let is_named = config.advertise_peer.is_some() || config.peer_listen.ip().is_unspecified();
        if matches!(self, Self::Initialized(_)) && !is_named {
            config.peer_listen.to_string()
        } else {
            advertised
        }
    }

    /// Joins a cluster, or leaves `options` to bootstrap one. They are ignored if the data directory already has an identity.
    pub async fn bootstrap_or_join(&self, config: &Config, options: &mut Options) -> Result<(), RunError> {
        let own = options.member.clone();
        match self {
            Self::New if !config.join_peer.is_empty() => {
                options.start =
                    join::reserved::join(config, own, &options.keyring).await.map_err(RunError::Join)?;
            }
            Self::New if config.joins() => {
                let empty = EmptyNode::new(options.clone(), config.auto_replace)?;
                let joining = join::JoiningNode { config, own, empty: &empty };
                if config.data.join(REMOVED).exists() {
                    empty.note_existing_cluster();
                } else if config.initial_cluster.0.len() == 1 {
                    joining.look_for_cluster().await;
                }

                tokio::select! {
                    directories = empty.wait_to_bootstrap(), if config.waits_on_peer_port() => options.initial_directories = directories?,
                    admitted = joining.join() => (options.member.name, options.start) = admitted.map_err(RunError::Join)?,
                }
            }
            Self::New if config.waits_on_peer_port() => {
                options.initial_directories =
                    EmptyNode::new(options.clone(), false)?.wait_to_bootstrap().await?;
            }
            // With settings that never change, `--join` may lead to old members. A recovered node must run to stop them.
            Self::Initialized(identity) if identity.origin != 0 && config.waits_on_peer_port() => {}
            // The directory may be left over from an earlier trial as a single-node cluster.
            Self::Initialized(identity) if identity.is_initial_member && identity.members.len() == 1 => {
                if let Some(conflict) = join::data_dir_conflict(config, identity).await {
                    return Err(RunError::Join(format!(
                        "{} {conflict}: join with an empty directory (--data), or start without --join",
                        config.data.display()
                    )));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Warns that a cluster was bootstrapped. An unmounted volume looks like a first start, and only an operator can tell.
pub fn warn_of_bootstrap(data: &Path) {
    tracing::warn!(
        "a new cluster was bootstrapped in {}, which held no data. If this is not the first start, stop the node, and check --data and that its volume is mounted",
        std::path::absolute(data).as_deref().unwrap_or(data).display()
    );
}

/// Fails if `data` is a data directory of etcd. Call it before anything is written there.
pub fn reject_etcd_data(data: &Path) -> Result<(), RunError> {
    let is_of_etcd =
        ["member/snap", "member/wal", "snap/db", "proxy/cluster"].iter().any(|it| data.join(it).exists());
    if is_of_etcd && !data.join("IDENTITY").exists() {
        Err(RunError::EtcdData(data.to_owned()))
    } else {
        Ok(())
    }
}

/// The members of `--initial-cluster`. Client URLs are omitted, because the list must be identical on all members and
/// each knows only its own URL.
pub fn initial_members(config: &Config) -> Vec<Member> {
    let member = |f: &config::InitialMember| Member::new(f.name.clone(), f.peer.clone(), "");
    config.initial_cluster.0.iter().map(member).collect()
}
