//! The `cluster set` command, which changes the settings that all members share.

use clap::Args;
use coracle_client::api::{ByteSize, Limit, SettingsInfo, SettingsUpdate, Span, UNLIMITED};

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
    /// Minimum time to keep old revisions, unless --history-count or --history-bytes is exceeded; or `unlimited`
    #[arg(long, value_name = "DURATION")]
    history_age: Option<Limit<Span>>,
    /// Maximum number of changes to keep in the history, or `unlimited`
    #[arg(long, value_name = "N")]
    history_count: Option<Limit<u64>>,
    /// Maximum size of the changes kept in the history, or `unlimited`
    #[arg(long, value_name = "SIZE")]
    history_bytes: Option<Limit<ByteSize>>,
    /// Size of the newest history that each node keeps in memory; older history is on disk
    #[arg(long, value_name = "SIZE")]
    history_memory: Option<ByteSize>,
}

pub async fn run(connection: &Connection, set: ClusterSetArgs) -> Result<(), Failure> {
    let mut change = SettingsUpdate::default();
    change.quota_bytes = set.quota.map(|size| size.0);
    change.history_age = set.history_age.map(|age| age.unwrap_or(Span::MAX));
    change.history_count = set.history_count.map(|count| count.unwrap_or(UNLIMITED));
    change.history_bytes = set.history_bytes.map(|size| size.unwrap_or(ByteSize(UNLIMITED)).0);
    change.history_memory_bytes = set.history_memory.map(|size| size.0);
    let settings = connection.client()?.cluster().amend_config(&change).await?;
    connection.output().item(&settings, &fields(&settings))
}

/// Formats the settings as table rows, named like their flags.
pub fn fields(settings: &SettingsInfo) -> Vec<(&'static str, String)> {
    let mut fields = vec![
        ("quota", ByteSize(settings.quota_bytes).to_string()),
        ("history age", Limit::from(settings.history_age).to_string()),
        ("history count", Limit::from(settings.history_count).to_string()),
        ("history bytes", Limit::from(ByteSize(settings.history_bytes)).to_string()),
    ];
    fields.extend(settings.history_memory_bytes.map(|bytes| ("history memory", ByteSize(bytes).to_string())));
    fields
}
