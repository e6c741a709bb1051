//! The `cluster` command, which shows the cluster's status and changes its membership, and the `version` command.

mod health;
pub(crate) mod maintenance;
pub mod members;
pub(crate) mod ready;
pub(crate) mod replace;
mod scale_down;
pub(crate) mod settings;
pub(crate) mod summary;

use std::time::Duration;

use clap::Subcommand;
use coracle_client::api::{ClusterInfo, HistoryStatus, MemberAdd};
use serde_json::json;

use self::members::resolve_id;
use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::progress::human_bytes;
use crate::support::script;

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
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
    #[command(after_help = replace::HELP)]
    Replace {
        /// ID or name of the failed member
        member: String,
    },
    /// Remove a member permanently
    #[command(visible_alias = "remove", after_help = "Example:\n  coracle cluster delete n4")]
    Delete {
        /// ID or name of the member
        member: String,
    },
    /// Remove the numbered members beyond a replica count, as on Kubernetes
    ScaleDown(scale_down::ScaleDownArgs),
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
    Set(settings::ClusterSetArgs),
    /// Check the health of every member; exits with code 5 if any is unhealthy
    #[command(after_help = "Example:\n  coracle cluster health -o json")]
    Health,
}

pub async fn run(connection: &Connection, cluster: ClusterCommand) -> Result<(), Failure> {
    let needs_script =
        |member: &str| connection.curl && (member.is_empty() || !member.bytes().all(|b| b.is_ascii_digit()));
    let by_name = |member: &str, method: &str, action: &str| {
        let variables = [("member", member), ("method", method), ("action", action)];
        script::show(connection, script::MEMBER, &variables, &[])
    };

    match cluster {
        ClusterCommand::Delete { member } if needs_script(&member) => by_name(&member, "DELETE", ""),
        ClusterCommand::Promote { member } if needs_script(&member) => by_name(&member, "POST", "/promote"),
        ClusterCommand::Transfer { member } if needs_script(&member) => by_name(&member, "POST", "/transfer"),
        ClusterCommand::Status => status(connection).await,
        ClusterCommand::Members => members::list(connection).await,
        ClusterCommand::Join { name, peer, client_url } => {
            join(connection, MemberAdd { name, peer, client_url }).await
        }
        ClusterCommand::Replace { member } => replace::run(connection, &member).await,
        ClusterCommand::Delete { member } => {
            let client = connection.client()?;
            let id = resolve_id(connection, &client, &member).await?;
            client.cluster().remove(&id).await?;
            connection.output().item(&json!({"removed": id}), &[("removed", id.clone())])
        }
        ClusterCommand::Promote { member } => {
            let client = connection.client()?;
            let id = resolve_id(connection, &client, &member).await?;
            client.cluster().promote(&id).await?;
            connection.output().item(&json!({"promoted": id}), &[("promoted", id.clone())])
        }
        ClusterCommand::Transfer { member } => {
            let client = connection.client()?;
            let id = resolve_id(connection, &client, &member).await?;
            client.cluster().transfer(&id).await?;
            connection.output().item(&json!({"leader": id}), &[("leader", id.clone())])
        }
        ClusterCommand::ScaleDown(args) => scale_down::run(connection, args).await,
        ClusterCommand::Set(set) => settings::run(connection, set).await,
        ClusterCommand::Health => health::run(connection).await,
    }
}

async fn join(connection: &Connection, member: MemberAdd) -> Result<(), Failure> {
    let added = connection.client()?.cluster().add(&member).await?;
    let line = members::join_command_for(connection, &added.members, &member);

    let displayed =
        [("id", added.id.clone()), ("cluster", added.cluster_id.clone()), ("start it there", line.clone())];
    let mut item = serde_json::to_value(&added)?;
    item["command"] = line.into();
    connection.output().item(&item, &displayed)
}

async fn status(connection: &Connection) -> Result<(), Failure> {
    let status = connection.client()?.cluster().info().await?;
    let mut fields = vec![
        ("cluster", status.cluster_id.clone()),
        (
            "answered by",
            format!("{} (member {}, {})", status.name, status.member_id, lowercase_name(&status.role)),
        ),
        ("leader", status.leader.clone().unwrap_or_else(|| "none".to_owned())),
        ("term", status.term.to_string()),
        ("revision", status.revision.to_string()),
        ("compact revision", status.compact_revision.to_string()),
        ("applied index", status.applied_index.to_string()),
        ("epoch", status.epoch.to_string()),
        ("state hash", status.state_hash.clone().unwrap_or_default()),
        ("version", status.version.clone()),
        ("level", describe_feature_level(&status)),
    ];
    fields.extend(status.history.iter().flat_map(describe_history));
    fields.extend(status.settings.iter().flat_map(settings::fields));

    connection.output().item(&status, &fields)
}

/// Formats the responding node's history as table rows.
fn describe_history(history: &HistoryStatus) -> Vec<(&'static str, String)> {
    let [all, memory, disk] = [history.bytes, history.memory_bytes, history.disk_bytes].map(human_bytes);
    let mut fields = vec![
        ("oldest change", history.oldest_at.map_or_else(|| "none".to_owned(), |at| at.to_string())),
        ("history size", format!("{} changes, {all} ({memory} in memory, {disk} of files)", history.changes)),
    ];
    if history.missing_changes > 0 {
        fields
            .push(("history missing", format!("{} changes, not on this node yet", history.missing_changes)));
    }
    fields
}

/// Describes the current feature level, and what prevents it from increasing.
fn describe_feature_level(status: &ClusterInfo) -> String {
    let level = status.feature_level;
    match (status.newest_level.filter(|newest| *newest > level), status.hold_level == Some(true)) {
        (Some(newest), true) => format!("{level} (held by this member, which knows {newest})"),
        (Some(newest), false) => format!("{level} ({newest} waits for another member)"),
        (None, true) => format!("{level} (held by this member)"),
        (None, false) => level.to_string(),
    }
}

/// Formats a variant of an API enum as a lowercase word.
pub fn lowercase_name(word: &impl std::fmt::Debug) -> String {
    format!("{word:?}").to_lowercase()
}

/// Prints the version of this program and, if a node responds, of that node.
pub async fn version(connection: &Connection) -> Result<(), Failure> {
    let ours = env!("CARGO_PKG_VERSION");
    let client = connection.anonymous().client_for_node(&connection.url, Duration::from_secs(2))?;
    let (server, reason) = match client.version().await {
        Ok(version) => (Some(version.version), None),
        Err(shown @ coracle_client::Error::Shown(_)) => return Err(shown.into()),
        Err(error) => (None, Some(error.to_string())),
    };
    let shown = server.clone().unwrap_or_else(|| format!("unknown ({})", reason.unwrap_or_default()));
    let fields = [("client", ours.to_owned()), ("server", shown)];
    connection.output().item(&json!({"client": ours, "server": server}), &fields)
}
