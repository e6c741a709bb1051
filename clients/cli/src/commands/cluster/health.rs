//! The `cluster health` command, which queries each member directly to check that it is serving.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use coracle_client::api::{ClusterIdentity, ClusterInfo, Member};
use serde::Serialize;

use crate::support::connection::Connection;
use crate::support::exit::{Failure, UNAVAILABLE};
use crate::support::script;

#[derive(Serialize)]
struct MemberHealth {
    name: String,
    /// Empty if no known URL reaches the member.
    url: String,
    ready: bool,
    /// Why the member is unhealthy or at risk, if it is.
    problem: Option<String>,
    /// A lack of memory does not count, so that it does not stop the rolling restart that adds some.
    #[serde(skip)]
    fails: bool,
    milliseconds: u64,
    revision: Option<u64>,
    leader: Option<String>,
}

/// Probes every known URL, from both the command line and the member list. A member that none of them reaches is
/// reported as unhealthy. A URL that reaches a different cluster is reported as a separate failure.
pub async fn run(connection: &Connection) -> Result<(), Failure> {
    if connection.curl {
        return script::show(connection, script::HEALTH, &[], &[]);
    }

    let client = connection.client()?;
    let members = client.cluster().members().await?;
    let own = match client.cluster_identity() {
        Some(identity) => Some(identity),
        None => client.cluster().info().await.ok().and_then(|_| client.cluster_identity()),
    };

    let advertised = members.iter().map(|member| member.client_url.trim_end_matches('/'));
    let given = connection.url.split(',').map(|url| url.trim().trim_end_matches('/'));
    let urls: BTreeSet<&str> = advertised.chain(given).filter(|url| !url.is_empty()).collect();
    let probes = futures::future::join_all(urls.into_iter().map(|url| probe(connection, url, own))).await;

    let mut healths: Vec<_> = members.iter().map(|member| member_health(member, &probes)).collect();
    for probe in &probes {
        let Some(other) = probe.other_cluster else { continue };
        let own = own.map_or_default(|own| own.to_string());
        report!(
            "coracle: the URLs lead to different clusters: {} belongs to \"{other}\", but {} to \"{own}\". Stop the one that was replaced, or correct the URLs",
            probe.url,
            client.endpoint()
        );
        if healths.iter().all(|health| health.url != probe.url) {
            let name = probe.status.as_ref().map_or_default(|status| status.name.clone());
            healths.push(probe.row(name, None));
        }
    }

    let header = ["NAME", "READY", "MS", "REVISION", "LEADER", "URL", "PROBLEM"];
    connection.output().list(&healths, &header, table_row)?;
    if healths.iter().all(|health| !health.fails) { Ok(()) } else { Err(Failure::Exit(UNAVAILABLE)) }
}

/// Returns the result of the probe that reached `member`, or else of the probe of its advertised URL.
fn member_health(member: &Member, probes: &[HealthProbe]) -> MemberHealth {
    let mut of_this_cluster = probes.iter().filter(|a| a.other_cluster.is_none());
    let by_id = of_this_cluster.find(|a| a.status.as_ref().is_ok_and(|status| status.member_id == member.id));
    let by_url = || probes.iter().find(|a| a.url == member.client_url.trim_end_matches('/'));

    match by_id.or_else(by_url) {
        Some(probe) => probe.health(member),
        None => MemberHealth {
            name: member.name.clone(),
            url: String::new(),
            ready: false,
            problem: Some("none of the known URLs reaches this member".to_owned()),
            fails: true,
            milliseconds: 0,
            revision: None,
            leader: None,
        },
    }
}

fn table_row(health: &MemberHealth) -> Vec<String> {
    vec![
        health.name.clone(),
        health.ready.to_string(),
        health.milliseconds.to_string(),
        health.revision.map_or_default(|revision| revision.to_string()),
        health.leader.clone().unwrap_or_default(),
        health.url.clone(),
        health.problem.clone().unwrap_or_default(),
    ]
}

/// The result of probing one URL.
struct HealthProbe {
    url: String,
    milliseconds: u64,
    status: Result<ClusterInfo, String>,
    /// Why the node is not ready, if it is not.
    unready: Option<String>,
    /// Its warning that the storage quota is full. It is ready nevertheless.
    quota: Option<String>,
    /// Its warning that it has too little memory for the quota.
    memory: Option<String>,
    /// Set if the node belongs to a different cluster than the one that listed the members.
    other_cluster: Option<ClusterIdentity>,
}

impl HealthProbe {
    fn health(&self, member: &Member) -> MemberHealth {
        let status = self.status.as_ref();
        // If a different member responds at this URL, its response proves nothing about `member`.
        let other_member = status.ok().filter(|status| status.member_id != member.id);
        let other_member =
            other_member.map(|status| format!("the URL reaches member {} instead", status.name));
        self.row(member.name.clone(), other_member)
    }

    fn row(&self, name: String, problem: Option<String>) -> MemberHealth {
        let status = self.status.as_ref();
        let other_cluster = self.other_cluster.map(|other| format!("belongs to another cluster: {other}"));
        let problem = other_cluster.or(problem).or_else(|| self.unready.clone());
        MemberHealth {
            name,
            url: self.url.clone(),
            ready: problem.is_none(),
            fails: problem.is_some() || self.quota.is_some(),
            problem: problem.or_else(|| self.memory.clone()).or_else(|| self.quota.clone()),
            milliseconds: self.milliseconds,
            revision: status.ok().map(|status| status.revision),
            leader: status.ok().and_then(|status| status.leader.clone()),
        }
    }
}

async fn probe(connection: &Connection, url: &str, own: Option<ClusterIdentity>) -> HealthProbe {
    let start = Instant::now();
    let client = match connection.client_for_node(url, Duration::from_secs(3)) {
        Ok(client) => client,
        Err(failure) => {
            let problem = failure.to_string();
            return HealthProbe {
                url: url.to_owned(),
                milliseconds: 0,
                status: Err(problem.clone()),
                unready: Some(problem),
                quota: None,
                memory: None,
                other_cluster: None,
            };
        }
    };

    let checks = client.ready().await.map_err(|error| error.to_string());
    let warnings = checks.iter().flat_map(|text| text.lines()).filter_map(|line| line.strip_prefix("[!]"));
    // The exit code ignores this, so that an outage of the issuer does not stop a deployment.
    if let Some(warning) = warnings.clone().find(|it| it.starts_with("JWT keys")) {
        report!("coracle: warning: {url}: {warning}");
    }
    let quota = warnings.clone().find(|it| it.starts_with("quota full")).map(str::to_owned);
    let memory = warnings.clone().find(|it| it.starts_with("too little memory")).map(str::to_owned);
    let unready = checks.err();
    let milliseconds = u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX);

    let status = client.cluster().info().await.map_err(|error| error.to_string());
    let other_cluster = client.cluster_identity();
    let other_cluster = other_cluster.filter(|it| own.is_some_and(|own| own.conflicts_with(it)));
    HealthProbe { url: url.to_owned(), milliseconds, status, unready, quota, memory, other_cluster }
}
