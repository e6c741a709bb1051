//! Passes the items of a barrier queue's batch to its command: as lines on standard input, and unchanged in files.

use std::fs::{self, File, Permissions};
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::PermissionsExt;

use coracle_client::api::queue::Message;
use serde_json::json;
use tempfile::TempDir;

use crate::supervisor::SupervisedCommand;
use crate::support::exit::Failure;

pub const PREFIX: &str = "CORACLE_BATCH_";
/// The directory that has only the items' values.
const VALUES: &str = "items";
const INDEX: &str = "index.ndjson";

/// The temporary files of one batch.
pub struct BatchFiles {
    directory: TempDir,
}

impl BatchFiles {
    /// Writes the files, or returns `None` if the message is no batch.
    pub async fn write(message: &Message) -> Result<Option<Self>, Failure> {
        let Some(items) = message.items.clone() else { return Ok(None) };

        // Writing many files must not delay the renewals.
        let written = tokio::task::spawn_blocking(move || write_items(&items)).await;
        match written.unwrap_or_else(|error| Err(error.into())) {
            Ok(directory) => Ok(Some(Self { directory })),
            Err(error) => Err(Failure::Other(format!(
                "cannot write the items of a batch; set TMPDIR to a directory with enough space: {error}"
            ))),
        }
    }

    /// Gives the command its standard input and the variables that describe `batch`.
    pub fn pass_to<'a>(&self, command: SupervisedCommand<'a>, batch: &Message) -> SupervisedCommand<'a> {
        let items = batch.items.as_deref().unwrap_or_default();
        let mut lines = Vec::with_capacity(items.iter().map(|item| item.value.bytes.len() + 1).sum());
        for item in items {
            lines.extend_from_slice(&item.value.bytes);
            if !item.value.bytes.ends_with(b"\n") {
                lines.push(b'\n');
            }
        }

        command
            .input(lines)
            .env(format!("{PREFIX}DIR"), self.directory.path().join(VALUES))
            .env(format!("{PREFIX}INDEX"), self.directory.path().join(INDEX))
            .env(format!("{PREFIX}SIZE"), items.len().to_string())
            .env(format!("{PREFIX}GENERATION"), batch.generation.unwrap_or_default().to_string())
    }

    /// Like dropping it, but without blocking other jobs.
    pub async fn remove(self) {
        if let Ok(Err(error)) = tokio::task::spawn_blocking(|| self.directory.close()).await {
            report!("coracle: warning: cannot remove the files of a batch: {error}");
        }
    }
}

fn write_items(items: &[Message]) -> io::Result<TempDir> {
    let directory = tempfile::Builder::new()
        .prefix("coracle-batch-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir()?;
    let values = directory.path().join(VALUES);
    fs::create_dir(&values)?;
    let mut index = BufWriter::new(File::create(directory.path().join(INDEX))?);

    // Names of equal length sort in the order of the items. An item's ID may be no valid file name.
    let width = items.len().to_string().len();
    for (item, number) in items.iter().zip(1_u64..) {
        let file = format!("{number:0width$}");
        fs::write(values.join(&file), &item.value.bytes)?;
        let entry = json!({
            "file": file,
            "id": item.id,
            "name": item.name,
            "content_type": item.value.content_type,
            "headers": item.headers,
        });
        writeln!(index, "{entry}")?;
    }

    index.flush()?;
    Ok(directory)
}
