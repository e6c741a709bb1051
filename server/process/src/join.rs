//! Joins an existing cluster before the node starts. It retries until a member admits it or every URL fails
//! permanently.

mod request;
mod tls;

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use coracle_api::{Cluster, MemberAdded, Page};
use coracle_raft::identity::Identity;
use coracle_raft::key::{Key, PublicKey};
use coracle_raft::node::Start;
use coracle_raft::types::Member;
use http::Method;
use serde::Serialize;

use coracle_host::Config;
use coracle_host::addresses;
use coracle_host::reminder::Reminder;
use request::{Asker, No};

/// The pause between two rounds through the `--join` URLs.
const PAUSE: Duration = Duration::from_millis(500);

/// A node with an empty data directory that requests membership.
pub struct Newcomer<'a> {
    pub config: &'a Config,
    /// The advertised peer address.
    pub peer: String,
    pub client: String,
}

/// The body of a join request: the API's `MemberAdd` and the node's public key.
#[derive(Serialize)]
struct Add<'a> {
    name: &'a str,
    peer: &'a str,
    client_url: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
}

async fn wait_for(cause: &str, reminder: &Reminder) {
    if reminder.is_due(cause) {
        tracing::warn!("not a member yet; retrying: {cause}");
    }
    tokio::time::sleep(PAUSE).await;
}

/// The local address from which this machine reaches the cluster to join. Retries until there is a route.
pub async fn own_address(config: &Config) -> IpAddr {
    let nodes: Vec<String> = config.join.iter().map(|url| request::address(url)).collect();
    let reminder = Reminder::default();
    loop {
        match addresses::towards(&nodes).await {
            Ok(own) => return own,
            Err(error) => {
                wait_for(&format!("cannot find a route to {}: {error}", nodes.join(", ")), &reminder).await
            }
        }
    }
}

impl Newcomer<'_> {
    /// Retries until the cluster admits this node. Returns its name in the cluster and its start parameters.
    ///
    /// # Errors
    /// A message for the operator, if the node's key is unusable or every URL fails permanently.
    pub async fn admitted(&self) -> Result<(String, Start), String> {
        let key = Key::of(&self.config.data).map_err(|error| error.to_string())?.public();
        let reminder = Reminder::default();
        let mut mute = 0;
        loop {
            let (mut passing, mut lasting) = (Vec::new(), Vec::new());
            for url in &self.config.join {
                match self.ask(url, &key).await {
                    Ok(admitted) => return Ok(admitted),
                    Err(No::Yet(cause) | No::Taken(cause)) => passing.push(format!("{url}: {cause}")),
                    Err(No::Ever(cause) | No::Unwelcome(cause)) => lasting.push(format!("{url}: {cause}")),
                    // A node that crashes closes the connection only once. If it keeps happening, the port is wrong.
                    Err(No::Mute) if mute < self.config.join.len() => {
                        mute += 1;
                        passing.push(format!("{url}: the node closed the connection"));
                    }
                    Err(No::Mute) => lasting.push(format!(
                        "{url}: this is a peer port or not a Coracle node; use the client port, which is 7070 by default"
                    )),
                }
            }
            if passing.is_empty() {
                return Err(lasting.join("; "));
            }
            wait_for(&passing.join("; "), &reminder).await;
        }
    }

    async fn ask(&self, url: &str, key: &PublicKey) -> Result<(String, Start), No> {
        let mut name = self.name(url).await?;
        loop {
            match self.ask_as(&name, url, key).await {
                Ok(answer) => return self.start(name, answer).map_err(No::Ever),
                Err(No::Taken(cause)) => {
                    // Another node may have taken the name first, and the contacted member may learn of that a moment
                    // later.
                    tokio::time::sleep(PAUSE).await;
                    let next = self.name(url).await?;
                    if next == name {
                        return Err(No::Taken(cause));
                    }
                    name = next;
                }
                // The member has already responded to the name lookup, so this is not a wrong port.
                Err(No::Mute) => return Err(No::Yet("the node closed the connection".to_owned())),
                Err(no) => return Err(no),
            }
        }
    }

    /// The configured name, or else the first name that no member has.
    async fn name(&self, url: &str) -> Result<String, No> {
        let members = Asker(self.config).ask(url, &Method::GET, "/v1/members", &Bytes::new()).await?;
        let members: Page<coracle_api::Member> = read(&members)?;
        if members.items.is_empty() {
            return Err(No::Yet("that node has only just started".to_owned()));
        }
        let is_given = self.config.is_given("name");
        Ok(if is_given { self.config.name.clone() } else { free_name(&members.items) })
    }

    async fn ask_as(&self, name: &str, url: &str, key: &PublicKey) -> Result<MemberAdded, No> {
        let asker = Asker(self.config);
        let key = key.iter().fold(String::new(), |text, byte| text + &format!("{byte:02x}"));
        let mut add = Add { name, peer: &self.peer, client_url: &self.client, key: Some(key) };
        let body = |add: &Add| serde_json::to_vec(add).map(Bytes::from).map_err(|e| No::Ever(e.to_string()));
        let answer = match asker.ask(url, &Method::POST, "/v1/members", &body(&add)?).await {
            // Earlier versions reject the `key` field.
            Err(No::Ever(cause)) if cause.contains("unknown field `key`") => {
                add.key = None;
                asker.ask(url, &Method::POST, "/v1/members", &body(&add)?).await?
            }
            answer => answer?,
        };
        read(&answer)
    }

    fn start(&self, name: String, answer: MemberAdded) -> Result<(String, Start), String> {
        let id = number(&answer.id)?;
        let cluster = u128::from_str_radix(&answer.cluster_id, 16)
            .map_err(|_| format!("not a cluster id: {:?}", answer.cluster_id))?;
        let mut members = Vec::new();
        for member in answer.members {
            members.push((number(&member.id)?, Member::new(member.name, member.peer, member.client_url)));
        }
        // A node that was admitted by an earlier attempt keeps the name that it got then.
        let known = members.iter().find(|(other, _)| *other == id).map(|(_, own)| own.name.clone());
        if known.is_none() {
            members.push((id, Member::new(&name, &self.peer, &self.client)));
        }
        let name = known.unwrap_or(name);
        tracing::info!(id, name, "admitted to the cluster");
        Ok((name, Start::Join { id, cluster, members, votes: !self.config.learner }))
    }
}

/// The first of n1, n2, n3 … that no member has.
fn free_name(members: &[coracle_api::Member]) -> String {
    let mut names = (1..).map(|n| format!("n{n}"));
    names
        .find(|name| members.iter().all(|member| member.name != *name))
        .expect("the sequence of names is endless")
}

fn number(id: &str) -> Result<u64, String> {
    id.parse().map_err(|_| format!("not a member id: {id:?}"))
}

fn read<T: serde::de::DeserializeOwned>(body: &[u8]) -> Result<T, No> {
    serde_json::from_slice(body)
        .map_err(|e| No::Ever(format!("the response is not from a Coracle node: {e}")))
}

/// Why a data directory with a single-node cluster conflicts with the cluster to join. `None` unless that is certain.
pub async fn misfit(config: &Config, home: &Identity) -> Option<String> {
    let (asker, nothing) = (Asker(config), Bytes::new());
    for url in &config.join {
        let look = asker.ask(url, &Method::GET, "/v1/cluster", &nothing);
        let Ok(Ok(answer)) = tokio::time::timeout(Duration::from_secs(3), look).await else { continue };
        let Ok(cluster) = read::<Cluster>(&answer) else { continue };
        return if cluster.cluster_id != coracle_http::cluster_id(home.cluster) {
            Some(format!("holds its own cluster, and {url} belongs to a different one"))
        } else if cluster.member_id == home.node.to_string() {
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
    fn a_newcomer_takes_the_first_name_that_is_free() {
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
