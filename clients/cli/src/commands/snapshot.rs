//! The `snapshot` command, which saves, verifies and restores backups of the whole state.

pub(crate) mod in_place;
mod owner;
pub(crate) mod restore;
mod save;
mod start_command;

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use clap::builder::{PathBufValueParser, TypedValueParser};
use coracle_client::api::{Instant, SettingsInfo, Span, UNLIMITED};
use coracle_server::backup::{self, SnapshotSummary};
use coracle_server::config;
use serde_json::{Map, Value, json};

use crate::commands::cluster::settings;
use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::progress::human_bytes;

#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Save a consistent backup of all data while the cluster is running
    #[command(after_help = save::EXAMPLES)]
    Save(save::SnapshotSaveArgs),
    /// Verify a backup file and summarize its contents, without contacting a node
    #[command(after_help = "Examples:
  coracle snapshot verify today.snap
  rclone cat remote:backups/today.snap | coracle snapshot verify -

This verifies every checksum and the state hash, using little memory. The exit code is 1 if the file is not a \
valid backup.")]
    Verify {
        /// Backup file, or - for standard input
        #[arg(value_parser = PathBufValueParser::new().try_map(config::path))]
        file: PathBuf,
    },
    /// Create the data directory of a new cluster from a backup file
    Restore(restore::RestoreArgs),
}

pub async fn run(connection: &Connection, snapshot: SnapshotCommand) -> Result<(), Failure> {
    match snapshot {
        SnapshotCommand::Save(save) => save::run(connection, save).await,
        SnapshotCommand::Verify { file } => verify(connection, &file),
        SnapshotCommand::Restore(restore) => Box::pin(restore::restore(connection, restore)).await,
    }
}

fn verify(connection: &Connection, file: &Path) -> Result<(), Failure> {
    let found = if file == "-" {
        if std::io::stdin().is_terminal() {
            return Err(Failure::Usage(
                "cannot read a snapshot from a terminal: specify a file, or pipe one in".into(),
            ));
        }
        backup::verify(std::io::stdin().lock(), file)
    } else {
        backup::open(file).and_then(|bytes| backup::verify(bytes, file))
    };
    let contents = found.map_err(|error| match error {
        backup::Error::Invalid(flaw) => Failure::Other(format!("{flaw} file={}", file.display())),
        other => Failure::Other(other.to_string()),
    })?;
    let (item, fields) = describe(file, &contents);
    connection.output().item(&item, &fields)
}

/// Summarizes a backup, as JSON and as table rows.
pub fn describe(file: &Path, contents: &SnapshotSummary) -> (Value, Vec<(&'static str, String)>) {
    let SnapshotSummary { position, level, head, resource_types: families, bytes } = contents;
    let file = file.display().to_string();
    let cluster = format!("{:032x}", position.cluster);
    let hash = format!("{:032x}", head.hash());
    let time = head.calendar.as_ref().map_or(head.time, |calendar| calendar.time_at(head.time));
    let written = Instant::from_unix_ms(time.0).to_string();

    let mut settings = SettingsInfo::default();
    settings.quota_bytes = head.settings.quota_bytes;
    settings.history_age = Span::from_millis_saturating(head.settings.history_age.0);
    settings.history_count = head.settings.history_count.min(UNLIMITED);
    settings.history_bytes = head.settings.history_bytes.min(UNLIMITED);
    settings.history_memory_bytes = level.archives_history().then(|| head.settings.history_memory());

    let incarnation = head.incarnation.map(|(id, _)| id.to_string());
    let mut fields = vec![
        ("file", file.clone()),
        ("size", human_bytes(*bytes)),
        ("cluster", cluster.clone()),
        ("revision", head.revision.to_string()),
        ("compact revision", head.compacted.to_string()),
        ("epoch", head.epoch.to_string()),
        ("incarnation", incarnation.clone().unwrap_or_else(|| "none".to_owned())),
        ("last written", written.clone()),
        ("feature level", level.0.to_string()),
        ("state hash", hash.clone()),
    ];
    fields.extend(settings::fields(&settings));

    let mut counts = Map::new();
    for (family, amount) in families {
        let word = backup::family_word(*family);
        let records = amount.records;
        let plural = if records == 1 { "" } else { "s" };
        fields.push((word, format!("{records} record{plural}, {}", human_bytes(amount.bytes))));
        counts.insert(word.to_owned(), json!({"records": records, "bytes": amount.bytes}));
    }

    let item = json!({
        "file": file, "bytes": bytes, "cluster_id": cluster, "revision": head.revision.0,
        "compact_revision": head.compacted.0, "epoch": head.epoch, "written_at": written, "feature_level": level.0,
        "incarnation": incarnation, "state_hash": hash, "settings": settings, "families": counts,
    });
    (item, fields)
}
