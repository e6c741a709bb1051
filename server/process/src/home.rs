//! The home of a node: what its data directory says before it starts, and what follows for its name and its place.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use coracle_host::addresses;
use coracle_host::config::{self, Config};
use coracle_raft::identity::Identity;
use coracle_raft::key::is_trace;
use coracle_raft::node::Start;
use coracle_raft::types::Member;
use coracle_recipes::Recipes;

use crate::join;
use crate::start::RunError;

/// What a data directory says at the start.
pub enum Home {
    /// Nothing: this start decides whose it is.
    New,
    Of(Identity),
    /// The node itself will say what is wrong with it.
    Strange,
}

impl Home {
    pub fn of(config: &Config) -> Self {
        if !config.join.is_empty() {
            coracle_raft::discard_unused_bootstrap(&config.data, || Box::new(Recipes));
        }
        let trace = |entry: std::fs::DirEntry| is_trace(&entry.file_name());
        match Identity::read(&config.data) {
            Ok(Some(identity)) => Self::Of(identity),
            // A start that was cut short leaves files, and still: who was told to join must never found.
            Ok(None) if std::fs::read_dir(&config.data).map_or(true, |e| e.flatten().all(trace)) => Self::New,
            _ => Self::Strange,
        }
    }

    /// Name and ports, as far as nobody gives them; the address of this machine in its cluster.
    pub async fn settle(&self, config: &mut Config) -> IpAddr {
        let alone =
            if config.listen.is_ipv6() { Ipv6Addr::LOCALHOST.into() } else { Ipv4Addr::LOCALHOST.into() };
        let own = match self {
            Self::New if !config.join.is_empty() => join::own_address(config).await,
            Self::Of(identity) => {
                let own = identity.members.iter().find(|(id, _)| *id == identity.node);
                if let Some((_, own)) = own.filter(|_| !config.is_given("name")) {
                    config.name.clone_from(&own.name);
                }
                // What is said now is newer than what was known when the directory was made.
                let listed = config.initial_cluster.0.iter().filter(|founder| founder.name != config.name);
                let others: Vec<_> = listed.map(|founder| founder.peer.clone()).collect();
                let others = [others, addresses::known_to(identity)].concat();
                addresses::towards(&others).await.unwrap_or(alone)
            }
            _ => alone,
        };
        if !matches!(self, Self::Of(identity) if identity.founder) {
            addresses::listen_at(config, own);
        }
        own
    }

    /// Where the other nodes may find this one. The list that a cluster was founded with is old news to a node with data that
    /// listens at an address of its own.
    pub fn place(&self, config: &Config, told: String) -> String {
        let is_named = config.advertise_peer.is_some() || config.peer_listen.ip().is_unspecified();
        if matches!(self, Self::Of(_)) && !is_named { config.peer_listen.to_string() } else { told }
    }

    /// A volume that is not mounted yet looks like a first start, and only people can tell them apart.
    pub fn say_if_founded(&self, config: &Config) {
        if matches!(self, Self::New) && config.join.is_empty() {
            let data = std::path::absolute(&config.data).unwrap_or_else(|_| config.data.clone());
            tracing::warn!(
                "a new cluster is founded in {}, which held no data. If this is not the first start: stop it, and check --data and that its volume is mounted",
                data.display()
            );
        }
    }

    /// Used only until the data directory says who the node is.
    pub async fn start(&self, config: &mut Config, peer: &str, client: &str) -> Result<Start, RunError> {
        if !config.join.is_empty() {
            match self {
                Self::New => {
                    let (peer, client) = (peer.to_owned(), client.to_owned());
                    let newcomer = join::Newcomer { config, peer, client };
                    let (name, start) = newcomer.admitted().await.map_err(RunError::Join)?;
                    config.name = name;
                    return Ok(start);
                }
                // Whoever has tried it alone before has data here.
                Self::Of(identity) if identity.founder && identity.members.len() == 1 => {
                    if let Some(misfit) = join::misfit(config, identity).await {
                        return Err(RunError::Join(format!(
                            "{} {misfit}: join with an empty directory (--data), or start without --join",
                            config.data.display()
                        )));
                    }
                }
                _ => {}
            }
        }
        let members = founders(config);
        let members =
            if members.is_empty() { vec![Member::new(config.name.clone(), peer, client)] } else { members };
        Ok(Start::Found { members, token: config.cluster_token.clone() })
    }
}

/// All founders must say the same, so client URLs, known to each node only for itself, stay out of it.
pub fn founders(config: &Config) -> Vec<Member> {
    let founder = |f: &config::Founder| Member::new(f.name.clone(), f.peer.clone(), "");
    config.initial_cluster.0.iter().map(founder).collect()
}
