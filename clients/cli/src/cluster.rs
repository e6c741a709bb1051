//! `cluster`: status, and what is done with members; and `version`.

use std::time::Duration;

use clap::Subcommand;
use coracle_client::api::MemberAdd;
use serde_json::json;

use crate::cluster_members::{self as members, find};
use crate::connection::Connection;
use crate::exit::Failure;
use crate::{cluster_health, cluster_replace, cluster_set, script};

#[derive(Debug, Subcommand)]
pub enum Cluster {
    /// The cluster as the answering node sees it
    #[command(after_help = "Example:\n  coracle cluster status")]
    Status,
    /// List members; of one that catches up, how much of the log it has
    #[command(after_help = "Example:\n  coracle cluster members")]
    Members,
    /// Admit a node before it is started, and print the line that starts it; `serve --join` alone does both
    #[command(
        after_help = "Example:\n  coracle cluster join n4 --peer 10.0.0.4:7071 --client-url http://10.0.0.4:7070"
    )]
    Join {
        name: String,
        /// Where the other nodes reach it
        #[arg(long, value_name = "HOST:PORT")]
        peer: String,
        /// Where clients reach it
        #[arg(long, value_name = "URL")]
        client_url: String,
    },
    /// Put a new member in the place of one that is gone for good
    #[command(after_help = cluster_replace::HELP)]
    Replace {
        /// Id or name of the dead one
        member: String,
    },
    /// Remove a member for good
    #[command(after_help = "Example:\n  coracle cluster remove n4")]
    Remove {
        /// Id or name
        member: String,
    },
    /// Make a learner a voter
    #[command(after_help = "Example:\n  coracle cluster promote n4")]
    Promote {
        /// Id or name
        member: String,
    },
    /// Make a voter the leader
    #[command(after_help = "Example:\n  coracle cluster transfer n2")]
    Transfer {
        /// Id or name
        member: String,
    },
    Set(cluster_set::Set),
    /// Ask every member whether it serves; exit code 5 if one does not
    #[command(after_help = "Example:\n  coracle cluster health -o json")]
    Health,
}

pub async fn run(connection: &Connection, cluster: Cluster) -> Result<(), Failure> {
    let needs_script =
        |member: &str| connection.curl && (member.is_empty() || !member.bytes().all(|b| b.is_ascii_digit()));
    let by_name = |member: &str, method: &str, action: &str| {
        let variables = [("member", member), ("method", method), ("action", action)];
        script::show(connection, script::MEMBER, &variables, &[])
    };
    match cluster {
        Cluster::Remove { member } if needs_script(&member) => by_name(&member, "DELETE", ""),
        Cluster::Promote { member } if needs_script(&member) => by_name(&member, "POST", "/promote"),
        Cluster::Transfer { member } if needs_script(&member) => by_name(&member, "POST", "/transfer"),
        Cluster::Status => status(connection).await,
        Cluster::Members => members::list(connection).await,
        Cluster::Join { name, peer, client_url } => {
            let member = MemberAdd { name, peer, client_url };
            let added = connection.client()?.cluster().add(&member).await?;
            let line = members::line_for(connection, &added.members, &member);
            let shown = [
                ("id", added.id.clone()),
                ("cluster", added.cluster_id.clone()),
                ("start it there", line.clone()),
            ];
            let mut item = serde_json::to_value(&added)?;
            item["command"] = line.into();
            connection.output().item(&item, &shown)
        }
        Cluster::Replace { member } => cluster_replace::run(connection, &member).await,
        Cluster::Remove { member } => {
            let client = connection.client()?;
            let id = find(connection, &client, &member).await?;
            client.cluster().remove(&id).await?;
            connection.output().item(&json!({"removed": id}), &[("removed", id.clone())])
        }
        Cluster::Promote { member } => {
            let client = connection.client()?;
            let id = find(connection, &client, &member).await?;
            client.cluster().promote(&id).await?;
            connection.output().item(&json!({"promoted": id}), &[("promoted", id.clone())])
        }
        Cluster::Transfer { member } => {
            let client = connection.client()?;
            let id = find(connection, &client, &member).await?;
            client.cluster().transfer(&id).await?;
            connection.output().item(&json!({"leader": id}), &[("leader", id.clone())])
        }
        Cluster::Set(set) => cluster_set::run(connection, set).await,
        Cluster::Health => cluster_health::run(connection).await,
    }
}

async fn status(connection: &Connection) -> Result<(), Failure> {
    let status = connection.client()?.cluster().status().await?;
    let mut fields = vec![
        ("cluster", status.cluster_id.clone()),
        ("answered by", format!("{} (member {}, {})", status.name, status.member_id, lower(&status.role))),
        ("leader", status.leader.clone().unwrap_or_else(|| "none".to_owned())),
        ("term", status.term.to_string()),
        ("revision", status.revision.to_string()),
        ("compact revision", status.compact_revision.to_string()),
        ("applied index", status.applied_index.to_string()),
        ("epoch", status.epoch.to_string()),
        ("state hash", status.state_hash.clone().unwrap_or_default()),
        ("version", status.version.clone()),
        ("level", level(&status)),
    ];
    fields.extend(status.settings.iter().flat_map(cluster_set::fields));
    connection.output().item(&status, &fields)
}

/// The level in force, and what keeps it from rising.
fn level(status: &coracle_client::api::Cluster) -> String {
    let level = status.feature_level;
    match (status.newest_level.filter(|newest| *newest > level), status.hold_level == Some(true)) {
        (Some(newest), true) => format!("{level} (held by this member, which knows {newest})"),
        (Some(newest), false) => format!("{level} ({newest} waits for another member)"),
        (None, true) => format!("{level} (held by this member)"),
        (None, false) => level.to_string(),
    }
}

/// The name of a value of the API, for people.
pub fn lower(word: &impl std::fmt::Debug) -> String {
    format!("{word:?}").to_lowercase()
}

/// Our version, and that of the node that answers, if one does.
pub async fn version(connection: &Connection) -> Result<(), Failure> {
    let ours = env!("CARGO_PKG_VERSION");
    let client = connection.nameless().client_of(&connection.url, Duration::from_secs(2))?;
    let (server, reason) = match client.version().await {
        Ok(version) => (Some(version.version), None),
        Err(shown @ coracle_client::Error::Shown(_)) => return Err(shown.into()),
        Err(error) => (None, Some(error.to_string())),
    };
    let shown = server.clone().unwrap_or_else(|| format!("unknown ({})", reason.unwrap_or_default()));
    let fields = [("client", ours.to_owned()), ("server", shown)];
    connection.output().item(&json!({"client": ours, "server": server}), &fields)
}
