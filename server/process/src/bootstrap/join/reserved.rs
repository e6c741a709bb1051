//! Joins a cluster through its peer ports, in the place that `etcdctl member add` has reserved (`--join-peer`).

use coracle_host::log_throttle::LogReminder;
use coracle_host::{Config, addresses};
use coracle_raft::node::StartMode;
use coracle_raft::storage::member_key::MemberKey;
use coracle_raft::transport::join::{self, JoinResponse};
use coracle_raft::transport::tls::Keyring;
use coracle_raft::types::Member;

use super::warn_and_pause;

/// Retries until a member admits `own` or rejects it.
///
/// # Errors
/// A message for the operator.
pub async fn join(config: &Config, own: Member, keyring: &Keyring) -> Result<StartMode, String> {
    let key = MemberKey::read_or_generate(&config.data).map_err(|error| error.to_string())?.public();
    let own = Member { key: Some(key), ..own };
    let reminder = LogReminder::default();

    loop {
        let mut causes = Vec::new();
        for peer in &config.join_peer {
            let found = addresses::resolve(peer).await.unwrap_or_else(|error| {
                causes.push(format!("cannot resolve {peer}: {error}"));
                Vec::new()
            });
            for address in found {
                match join::request(keyring, peer, address, &own).await {
                    JoinResponse::Admitted { id, cluster, members } => {
                        tracing::info!(id, name = own.name, "admitted to the cluster");
                        let is_learner = members
                            .iter()
                            .any(|(it, known)| *it == id && known.joins_as_learner == Some(true));
                        let cluster = u128::from_be_bytes(*cluster);
                        let votes = !is_learner && !config.learner;
                        return Ok(StartMode::Join { id, cluster, members, votes });
                    }
                    JoinResponse::Rejected(cause) => return Err(format!("{peer}: {cause}")),
                    JoinResponse::Unavailable(cause) => causes.push(format!("{peer}: {cause}")),
                }
            }
        }

        let advice = "If no member has data, bootstrap the cluster instead: with etcd's flags, set --initial-cluster-state=new";
        warn_and_pause(&format!("{}. {advice}", causes.join("; ")), &reminder).await;
    }
}
