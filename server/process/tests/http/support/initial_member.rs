//! Runs an initial member below the server, for tests that need a cluster whose other members never start.

use coracle_raft::types::Member;
use coracle_raft::{Options, StartMode};
use coracle_server::Config;

/// Returns the options with which the node of `config` would bootstrap.
pub fn options(config: &Config) -> Options {
    let listed = &config.initial_cluster.0;
    let members: Vec<_> = listed.iter().map(|it| Member::new(&*it.name, &*it.peer, "")).collect();
    let own = members.iter().find(|it| it.name == config.name).cloned();
    let own = own.unwrap_or_else(|| Member::new(&*config.name, config.peer_listen.to_string(), ""));
    let start = StartMode::Bootstrap { members, token: config.cluster_token.clone() };
    Options::new(config.data.clone(), own, config.peer_listen, start)
}
