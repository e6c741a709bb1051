//! The `cluster` command, which shows the cluster's status and changes its membership, and the `version` command.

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
    /// Show the cluster's status as seen by the node that responds
    #[command(after_help = "Example:\n  coracle cluster status")]
    Status,
    /// List members, including the progress of those that are catching up
    #[command(after_help = "Example:\n  coracle cluster members")]
    Members,
    /// Add a member before starting it, and print the command that starts it; `serve --join` does both steps
    #[command(
        after_help = "Example:\n  coracle cluster join n4 --peer 10.0.0.4:7071 --client-url http://10.0.0.4:7070"
    )]
    Join {
        /// Name of the new member
        name: String,
        /// Address at which the other nodes reach the new member
        #[arg(long, value_name = "HOST:PORT")]
        peer: String,
        /// URL at which clients reach the new member
        #[arg(long, value_name = "URL")]
        client_url: String,
    },
    /// Replace a member that has permanently failed
    #[command(after_help = cluster_replace::HELP)]
    Replace {
        /// ID or name of the failed member
        member: String,
    },
    /// Remove a member permanently
    #[command(after_help = "Example:\n  coracle cluster remove n4")]
    Remove {
        /// ID or name of the member
        member: String,
    },
    /// Promote a learner to a voter
    #[command(after_help = "Example:\n  coracle cluster promote n4")]
    Promote {
        /// ID or name of the learner
        member: String,
    },
    /// Transfer leadership to another voter
    #[command(after_help = "Example:\n  coracle cluster transfer n2")]
    Transfer {
        /// ID or name of the new leader
        member: String,
    },
    Set(cluster_set::Set),
    /// Check the health of every member; exits with code 5 if any is unhealthy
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

/// Describes the current feature level, and what prevents it from increasing.
fn level(status: &coracle_client::api::Cluster) -> String {
    let level = status.feature_level;
    match (status.newest_level.filter(|newest| *newest > level), status.hold_level == Some(true)) {
        (Some(newest), true) => format!("{level} (held by this member, which knows {newest})"),
        (Some(newest), false) => format!("{level} ({newest} waits for another member)"),
        (None, true) => format!("{level} (held by this member)"),
        (None, false) => level.to_string(),
    }
}

/// Formats a variant of an API enum as a lowercase word.
pub fn lower(word: &impl std::fmt::Debug) -> String {
    format!("{word:?}").to_lowercase()
}

/// Prints the version of this program and, if a node responds, of that node.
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
