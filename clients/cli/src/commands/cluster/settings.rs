//! The `cluster set` command, which changes the settings that all members share.

use clap::Args;
use coracle_client::api::{ByteSize, ClusterSettings, SettingsChange, Span};

use crate::support::connection::Connection;
use crate::support::exit::Failure;

/// Change cluster-wide settings; settings that you do not specify are kept
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  coracle cluster set --quota 3GiB\n  coracle cluster set --history-age 1h --history-bytes 256MiB"
)]
#[group(required = true, multiple = true)]
pub struct ClusterSetArgs {
    /// Size limit for live data; above it, writes that add data are rejected
    #[arg(long, value_name = "SIZE")]
    quota: Option<ByteSize>,
    /// Minimum time to keep old revisions, unless --history-count or --history-bytes is exceeded
    #[arg(long, value_name = "DURATION")]
    history_age: Option<Span>,
    /// Maximum number of changes to keep in the history
    #[arg(long, value_name = "N")]
    history_count: Option<u64>,
    /// Maximum size of the changes kept in the history
    #[arg(long, value_name = "SIZE")]
    history_bytes: Option<ByteSize>,
}

pub async fn run(connection: &Connection, set: ClusterSetArgs) -> Result<(), Failure> {
    let change = SettingsChange {
        quota_bytes: set.quota.map(|size| size.0),
        history_age: set.history_age,
        history_count: set.history_count,
        history_bytes: set.history_bytes.map(|size| size.0),
    };
    let settings = connection.client()?.cluster().configure(&change).await?;
    connection.output().item(&settings, &fields(&settings))
}

/// Formats the settings as table rows, named like their flags.
pub fn fields(settings: &ClusterSettings) -> [(&'static str, String); 4] {
    [
        ("quota", ByteSize(settings.quota_bytes).to_string()),
        ("history age", settings.history_age.to_string()),
        ("history count", settings.history_count.to_string()),
        ("history bytes", ByteSize(settings.history_bytes).to_string()),
    ]
}
