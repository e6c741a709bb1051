//! Keeps a node whose peer credentials are missing from opening its peer port, if its cluster uses peer authentication.
//!
//! The data directory records whether the node required authentication. If it did not, the other members are asked.

use std::time::Duration;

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
    let listed = config.initial_cluster.0.iter().filter(|member| member.name != config.name);
    let mut peers: Vec<&str> =
        listed.map(|member| &member.peer).chain(&config.join_peer).map(String::as_str).collect();
    if let DataDirState::Initialized(identity) = data_dir {
        if identity.requires_peer_auth == Some(true) && lacks_credentials(config) {
            return Err(refusal(config, "this node has used peer authentication"));
        }
        peers.extend(identity.members.iter().filter(|(id, _)| *id != identity.node).map(|(_, it)| &*it.peer));
    }
    peers.sort_unstable();
    peers.dedup();
    check_members(config, &peers).await
}

/// Fails if this node has no credentials, and every member that responds at these peer addresses requires them.
pub async fn check_members(config: &Config, peers: &[&str]) -> Result<(), String> {
    if !lacks_credentials(config) {
        return Ok(());
    }
    let responses = join_all(peers.iter().copied().map(requires_tls)).await;
    if responses.contains(&Some(true)) && !responses.contains(&Some(false)) {
        return Err(refusal(config, "the other members require peer authentication"));
    }
    Ok(())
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
