//! Joins an existing cluster before the node starts. It retries until a member admits it or every URL fails
//! permanently.

mod request;
pub mod reserved;
mod tls;

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use coracle_api::{ClusterInfo, MemberAdded, ResultPage};
use coracle_raft::EmptyNode;
use coracle_raft::node::StartMode;
use coracle_raft::storage::identity::NodeIdentity;
use coracle_raft::storage::member_key::MemberKey;
use coracle_raft::types::{Member, PublicKey};
use coracle_store::FeatureLevel;
use http::Method;
use serde::Serialize;

use coracle_host::Config;
use coracle_host::addresses;
use coracle_host::config::InitialMember;
use coracle_host::log_throttle::LogReminder;
use request::{JoinClient, JoinFailure};

/// The pause between two rounds through the `--join` URLs.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A node with an empty data directory that requests membership.
pub struct JoiningNode<'a> {
    pub config: &'a Config,
    /// The configured name and the advertised addresses.
    pub own: Member,
    pub empty: &'a EmptyNode,
}

/// The body of a join request: the API's `MemberAdd` and the node's public key.
#[derive(Serialize)]
struct JoinRequestBody<'a> {
    name: &'a str,
    peer: &'a str,
    client_url: &'a str,
    key: String,
}

async fn warn_and_pause(cause: &str, reminder: &LogReminder) {
    if reminder.is_due(cause) {
        tracing::warn!("not a member yet; retrying: {cause}");
    }
    tokio::time::sleep(RETRY_INTERVAL).await;
}

/// The local address from which this machine reaches the cluster to join. Retries until there is a route.
pub async fn own_address(config: &Config) -> IpAddr {
    // A name in `--join` may not resolve until a member is ready. This node's own name may resolve to loopback.
    let (own, others): (Vec<_>, Vec<_>) =
        config.initial_cluster.0.iter().partition(|it| it.name == config.name);
    let peer = |member: &InitialMember| member.peer.clone();
    let joined = config.join.iter().map(|url| request::address(url)).chain(config.join_peer.clone());
    let nodes: Vec<String> =
        others.into_iter().map(peer).chain(joined).chain(own.into_iter().map(peer)).collect();
    let reminder = LogReminder::default();
    loop {
        match addresses::local_address_towards(&nodes).await {
            Ok(own) => return own,
            Err(error) => {
                warn_and_pause(&format!("cannot find a route to {}: {error}", nodes.join(", ")), &reminder)
                    .await;
            }
        }
    }
}

impl JoiningNode<'_> {
    /// The only initial member has no other to ask before it bootstraps. So any server at a URL in `--join` counts as its
    /// cluster, also one that rejects it because its credentials were lost with its disk.
    pub async fn look_for_cluster(&self) {
        for client in JoinClient::all(self.config).await.into_iter().filter_map(|(_, client)| client.ok()) {
            if !matches!(
                client.request(&Method::GET, "/v1/members", &Bytes::new()).await,
                Err(JoinFailure::Temporary(_))
            ) {
                return self.empty.note_existing_cluster();
            }
        }
    }

    /// Retries until the cluster admits this node. Returns its name in the cluster and its start parameters.
    ///
    /// # Errors
    /// A message for the operator, if the node's key is unusable or every URL fails permanently.
    pub async fn join(&self) -> Result<(String, StartMode), String> {
        let key = MemberKey::read_or_generate(&self.config.data).map_err(|error| error.to_string())?.public();
        let reminder = LogReminder::default();
        loop {
            // A node that may bootstrap must stay available to the others, whatever responds at these URLs.
            let mut causes = Vec::new();
            let mut may_succeed = !self.config.initial_cluster.0.is_empty();
            for (url, member) in JoinClient::all(self.config).await {
                match async { self.join_via(&member?, &key).await }.await {
                    Ok(admitted) => return Ok(admitted),
                    Err(JoinFailure::Temporary(cause) | JoinFailure::AlreadyExists(cause)) => {
                        may_succeed = true;
                        causes.push(format!("{url}: {cause}"));
                    }
                    Err(JoinFailure::Permanent(cause) | JoinFailure::CertificateRejected(cause)) => {
                        causes.push(format!("{url}: {cause}"));
                    }
                }
            }

            if causes.is_empty() {
                causes.push("--join points to the joining node itself: give the URL of an existing member, with an address of that member's machine".to_owned());
            }
            if !may_succeed {
                return Err(causes.join("; "));
            }

            // DNS servers rotate their answers.
            causes.sort();
            causes.dedup();
            warn_and_pause(&causes.join("; "), &reminder).await;
        }
    }

    async fn join_via(
        &self,
        client: &JoinClient<'_>,
        key: &PublicKey,
    ) -> Result<(String, StartMode), JoinFailure> {
        check_feature_level(client).await?;
        let mut name = self.choose_name(client).await?;
        loop {
            match self.request_membership(&name, client, key).await {
                Ok(response) => return self.start(name, response).map_err(JoinFailure::Permanent),
                Err(JoinFailure::AlreadyExists(cause)) => {
                    // Another node may have taken the name first, and the contacted member may learn of that a moment
                    // later.
                    tokio::time::sleep(RETRY_INTERVAL).await;
                    let next = self.choose_name(client).await?;
                    if next == name {
                        return Err(JoinFailure::AlreadyExists(cause));
                    }
                    name = next;
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// The configured name, or else the first name that no member has. Fails if the members would reject this node as a
    /// peer for lack of credentials.
    async fn choose_name(&self, client: &JoinClient<'_>) -> Result<String, JoinFailure> {
        let members = client.request(&Method::GET, "/v1/members", &Bytes::new()).await?;
        let members: ResultPage<coracle_api::Member> = parse_response(&members)?;
        if members.items.is_empty() {
            return Err(JoinFailure::Temporary("that node has only just started".to_owned()));
        }
        let is_initial = |name: &str| self.config.initial_cluster.0.iter().any(|it| it.name == name);
        if !members.items.iter().all(|member| is_initial(&member.name)) {
            self.empty.note_existing_cluster();
        }
        let peers: Vec<&str> = members.items.iter().map(|member| &*member.peer).collect();
        crate::auth::peer_port::check_members(self.config, &peers).await.map_err(JoinFailure::Permanent)?;
        let is_given = self.config.is_given("name");
        Ok(if is_given { self.config.name.clone() } else { free_name(&members.items) })
    }

    async fn request_membership(
        &self,
        name: &str,
        client: &JoinClient<'_>,
        key: &PublicKey,
    ) -> Result<MemberAdded, JoinFailure> {
        let key = key.iter().fold(String::new(), |text, byte| text + &format!("{byte:02x}"));
        let add = JoinRequestBody { name, peer: &self.own.peer, client_url: &self.own.client, key };
        let body = serde_json::to_vec(&add).map_err(|e| JoinFailure::Permanent(e.to_string()))?;
        parse_response(&client.request(&Method::POST, "/v1/members", &body.into()).await?)
    }

    fn start(&self, name: String, response: MemberAdded) -> Result<(String, StartMode), String> {
        let id = parse_member_id(&response.id)?;
        let cluster = u128::from_str_radix(&response.cluster_id, 16)
            .map_err(|_| format!("not a cluster id: {:?}", response.cluster_id))?;

        let mut members = Vec::new();
        for member in response.members {
            members.push((
                parse_member_id(&member.id)?,
                Member::new(member.name, member.peer, member.client_url),
            ));
        }

        // A node that was admitted by an earlier attempt keeps the name that it got then.
        let known = members.iter().find(|(other, _)| *other == id).map(|(_, own)| own.name.clone());
        if known.is_none() {
            members.push((id, Member::new(&name, &self.own.peer, &self.own.client)));
        }
        let name = known.unwrap_or(name);
        tracing::info!(id, name, "admitted to the cluster");
        Ok((name, StartMode::Join { id, cluster, members, votes: !self.config.learner }))
    }
}

/// Fails while this build would not serve in the cluster. A new cluster is below that level until it has a leader.
async fn check_feature_level(client: &JoinClient<'_>) -> Result<(), JoinFailure> {
    // A token for joining need not allow this request. The node then says why it does not serve.
    let Ok(status) = client.request(&Method::GET, "/v1/cluster", &Bytes::new()).await else { return Ok(()) };
    let level = parse_response::<ClusterInfo>(&status)?.feature_level;
    let needed = u64::from(FeatureLevel::OLDEST_SERVED.0);
    if level >= needed {
        return Ok(());
    }
    Err(JoinFailure::Temporary(format!(
        "that cluster has no leader yet, or runs a release before the previous one and must be upgraded first feature_level={level} needed={needed}"
    )))
}

/// The first of n1, n2, n3 … that no member has.
fn free_name(members: &[coracle_api::Member]) -> String {
    let mut names = (1..).map(|n| format!("n{n}"));
    names
        .find(|name| members.iter().all(|member| member.name != *name))
        .expect("the sequence of names is endless")
}

fn parse_member_id(id: &str) -> Result<u64, String> {
    id.parse().map_err(|_| format!("not a member id: {id:?}"))
}

fn parse_response<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, JoinFailure> {
    serde_json::from_slice(body)
        .map_err(|e| JoinFailure::Permanent(format!("the response is not from a Coracle node: {e}")))
}

/// Why a data directory with a single-node cluster conflicts with the cluster to join. `None` unless that is certain.
pub async fn data_dir_conflict(config: &Config, data_dir: &NodeIdentity) -> Option<String> {
    let nothing = Bytes::new();
    let clients = tokio::time::timeout(Duration::from_secs(3), JoinClient::all(config)).await.ok()?;
    for (url, client) in clients {
        let Ok(client) = client else { continue };
        let query = client.request(&Method::GET, "/v1/cluster", &nothing);
        let Ok(Ok(response)) = tokio::time::timeout(Duration::from_secs(3), query).await else { continue };
        let Ok(cluster) = parse_response::<ClusterInfo>(&response) else { continue };
        return if cluster.cluster_id != coracle_http::cluster_id(data_dir.cluster) {
            Some(format!("holds its own cluster, and {url} belongs to a different one"))
        } else if cluster.member_id == data_dir.node.to_string() {
            Some(format!("is a copy of the data directory of {}, which is running at {url}", cluster.name))
        } else {
            None
        };
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_joining_node_takes_the_first_free_name() {
        let member = |name: &str| coracle_api::Member {
            id: "1".into(),
            name: name.into(),
            peer: String::new(),
            client_url: String::new(),
            role: coracle_api::Role::Voter,
            leader: false,
            state: coracle_api::MemberState::Up,
            matched_index: None,
            change: None,
        };
        assert_eq!(free_name(&[]), "n1");
        assert_eq!(free_name(&["n1", "n3", "db"].map(member)), "n2");
    }
}
