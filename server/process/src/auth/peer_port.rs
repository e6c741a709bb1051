//! Keeps a node without peer credentials from opening its peer port, unless its cluster is already open or the operator asks.
//!
//! The data directory records whether the node required authentication. If it did not, the other members are asked.

use std::time::Duration;

use coracle_app::auth::exposure::is_reachable;
use coracle_host::Config;
use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::bootstrap::data_dir::DataDirState;

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The first bytes of a TLS alert record.
const TLS_ALERT: [u8; 2] = [0x15, 0x03];

/// Checks the settings against the data directory, or against the members that the directory and the settings name.
pub async fn check(data_dir: &DataDirState, config: &Config) -> Result<(), String> {
    if !lacks_credentials(config) {
        return Ok(());
    }

    let listed = config.initial_cluster.0.iter().filter(|member| member.name != config.name);
    let mut peers: Vec<&str> =
        listed.map(|member| &member.peer).chain(&config.join_peer).map(String::as_str).collect();
    if let DataDirState::Initialized(identity) = data_dir {
        if identity.requires_peer_auth == Some(true) {
            return Err(refusal(config, "this node has used peer authentication"));
        }
        peers.extend(identity.members.iter().filter(|(id, _)| *id != identity.node).map(|(_, it)| &*it.peer));
    }
    peers.sort_unstable();
    peers.dedup();
    if !has_open_member(config, &peers).await? && opens_cluster(data_dir, config) {
        return Err(format!(
            "anyone who can reach the peer port {} could read and change all data. Create a secret with `coracle cert secret FILE`, and start each member with --peer-secret-file FILE. On a trusted network, pass --peer-allow-plain (CORACLE_PEER_ALLOW_PLAIN=true) instead",
            config.peer_listen
        ));
    }
    Ok(())
}

/// Whether this start would let other machines reach a cluster's peer port for the first time.
fn opens_cluster(data_dir: &DataDirState, config: &Config) -> bool {
    let was_local = matches!(data_dir, DataDirState::Initialized(identity) if identity.has_local_peer_port);
    is_reachable(config.peer_listen)
        && (was_local || data_dir.may_start_cluster(config))
        && !config.is_from_etcd()
}

/// Fails if this node has no credentials, and every member that responds at these peer addresses requires them.
pub async fn check_members(config: &Config, peers: &[&str]) -> Result<(), String> {
    if lacks_credentials(config) {
        has_open_member(config, peers).await?;
    }
    Ok(())
}

/// Returns whether a member accepts peers without credentials. Fails if all that respond require them.
async fn has_open_member(config: &Config, peers: &[&str]) -> Result<bool, String> {
    let responses = join_all(peers.iter().copied().map(requires_tls)).await;
    let is_open = responses.contains(&Some(false));
    if !is_open && responses.contains(&Some(true)) {
        return Err(refusal(config, "the other members require peer authentication"));
    }
    Ok(is_open)
}

fn lacks_credentials(config: &Config) -> bool {
    config.peer_secret_file.is_none() && config.peer_tls_cert.is_none() && !config.peer_allow_plain
}

/// Sends an empty frame. A port that requires TLS responds with an alert, and any other closes the connection. Returns
/// `None` if the member does not respond.
async fn requires_tls(peer: &str) -> Option<bool> {
    let probe = async {
        let mut stream = TcpStream::connect(peer).await.ok()?;
        stream.write_all(&[0; 8]).await.ok()?;
        let mut response = [0; 2];
        Some(stream.read_exact(&mut response).await.is_ok() && response == TLS_ALERT)
    };
    tokio::time::timeout(PROBE_TIMEOUT, probe).await.ok()?
}

fn refusal(config: &Config, evidence: &str) -> String {
    let missing = match &config.default_peer_secret_file {
        Some(file) => format!("the peer secret {} does not exist", file.display()),
        None => "neither --peer-secret-file nor --peer-tls-cert is set".to_owned(),
    };
    format!(
        "{evidence}, but {missing}. Provide the cluster's peer secret or certificates. To turn peer authentication off, start each member with --peer-allow-plain (CORACLE_PEER_ALLOW_PLAIN=true)"
    )
}

#[cfg(test)]
mod tests;
