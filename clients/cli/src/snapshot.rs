//! The `snapshot` command, which saves, verifies and restores backups of the whole state.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use clap::builder::{PathBufValueParser, TypedValueParser};
use coracle_client::api::{ClusterSettings, Instant, Span};
use coracle_server::backup::{self, Contents};
use coracle_server::config;
use serde_json::{Map, Value, json};

use crate::connection::Connection;
use crate::exit::Failure;
use crate::progress::size;
use crate::{cluster_set, restore, snapshot_save};

#[derive(Debug, Subcommand)]
pub enum Snapshot {
    /// Save a consistent backup of all data while the cluster is running
    #[command(after_help = snapshot_save::EXAMPLES)]
    Save(snapshot_save::Save),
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
    Restore(restore::Restore),
}

pub async fn run(connection: &Connection, snapshot: Snapshot) -> Result<(), Failure> {
    match snapshot {
        Snapshot::Save(save) => snapshot_save::run(connection, save).await,
        Snapshot::Verify { file } => verify(connection, &file),
        Snapshot::Restore(restore) => restore::restore(connection, restore).await,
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
        backup::Error::Flaw(flaw) => Failure::Other(format!("{flaw} file={}", file.display())),
        other => Failure::Other(other.to_string()),
    })?;
    let (item, fields) = describe(file, &contents);
    connection.output().item(&item, &fields)
}

/// Summarizes a backup, as JSON and as table rows.
pub fn describe(file: &Path, contents: &Contents) -> (Value, Vec<(&'static str, String)>) {
    let Contents { position, level, head, families, bytes } = contents;
    let file = file.display().to_string();
    let (cluster, hash) = (format!("{:032x}", position.cluster), format!("{:032x}", head.hash()));
    let written = Instant::from_unix_ms(head.time.0).to_string();
    let settings = ClusterSettings {
        quota_bytes: head.settings.quota_bytes,
        history_age: Span::from_millis_saturating(head.settings.history_age.0),
        history_count: head.settings.history_count,
        history_bytes: head.settings.history_bytes,
    };
    let incarnation = head.incarnation.map(|(id, _)| id.to_string());
    let mut fields = vec![
        ("file", file.clone()),
        ("size", size(*bytes)),
        ("cluster", cluster.clone()),
        ("revision", head.revision.to_string()),
        ("compact revision", head.compacted.to_string()),
        ("epoch", head.epoch.to_string()),
        ("incarnation", incarnation.clone().unwrap_or_else(|| "none".to_owned())),
        ("last written", written.clone()),
        ("feature level", level.0.to_string()),
        ("state hash", hash.clone()),
    ];
    fields.extend(cluster_set::fields(&settings));
    let mut counts = Map::new();
    for (family, amount) in families {
        let (word, records) = (backup::family_word(*family), amount.records);
        let plural = if records == 1 { "" } else { "s" };
        fields.push((word, format!("{records} record{plural}, {}", size(amount.bytes))));
        counts.insert(word.to_owned(), json!({"records": records, "bytes": amount.bytes}));
    }
    let item = json!({
        "file": file, "bytes": bytes, "cluster_id": cluster, "revision": head.revision.0,
        "compact_revision": head.compacted.0, "epoch": head.epoch, "written_at": written, "feature_level": level.0,
        "incarnation": incarnation, "state_hash": hash, "settings": settings, "families": counts,
    });
    (item, fields)
}
