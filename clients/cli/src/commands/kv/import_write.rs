//! Writes the changes of `kv import`: in one transaction if they fit, and otherwise with one request each.

use std::path::PathBuf;

use coracle_client::api::{ErrorCode, Operation, Value};
use coracle_client::{Coracle, Error};
use futures::{Stream, StreamExt, TryStreamExt, stream};

use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::{curl, output};

/// Transaction limits that every server accepts. They are not queried, because `--curl` must not contact a server.
const MAX_TXN_OPERATIONS: usize = 128;
const MAX_TXN_BYTES: usize = 4 * 1024 * 1024 - 1024;

pub struct FileChange {
    pub key: Vec<u8>,
    pub value: Value,
    pub file: PathBuf,
}

#[derive(Debug, Default)]
pub struct KvImportTotals {
    pub keys: u64,
    pub steps: u64,
    /// The highest revision of any write.
    pub revision: u64,
}

/// Writes `changes`, and then deletes keys. At most one transaction's worth of changes, plus
/// `parallel` puts, is in memory at a time.
pub async fn write(
    connection: &Connection,
    client: &Coracle,
    changes: impl Stream<Item = Result<FileChange, Failure>>,
    deletions: &[Vec<u8>],
    parallel: usize,
    comment: &str,
) -> Result<KvImportTotals, Failure> {
    let mut changes = std::pin::pin!(changes.fuse());
    let mut first = Vec::new();
    let mut txn = client.txn().comment(comment);
    let mut bytes = 0;
    let mut fits = true;
    while fits && let Some(change) = changes.try_next().await? {
        let key = change.key[..].into();
        let value = change.value.clone();
        let put = Operation::Put { key, value, session: None, keep_session: false };
        bytes += serde_json::to_vec(&put)?.len();
        txn = txn.operation(put);
        first.push(change);
        fits = first.len() <= MAX_TXN_OPERATIONS && bytes <= MAX_TXN_BYTES;
    }

    for key in deletions.iter().take(MAX_TXN_OPERATIONS) {
        let delete = Operation::Delete { key: key[..].into() };
        bytes += serde_json::to_vec(&delete)?.len();
        txn = txn.operation(delete);
    }

    if first.is_empty() && deletions.is_empty() {
        return Ok(KvImportTotals::default());
    }
    if first.len() + deletions.len() <= MAX_TXN_OPERATIONS && bytes <= MAX_TXN_BYTES {
        match txn.await {
            // A proxy may have a lower size limit. Fall back to separate puts.
            Err(error) if error.error_code() == Some(ErrorCode::TooLarge) => {}
            done => {
                return Ok(KvImportTotals { keys: first.len() as u64, steps: 1, revision: done?.revision });
            }
        }
    }

    report!(
        "coracle: the import is too large for one transaction, so readers will see the keys appear one by one"
    );
    let puts =
        stream::iter(first).map(Ok).chain(changes).map_ok(|change| put(connection, client, change, comment));
    let count = async |before: KvImportTotals, revision: u64| {
        Ok(KvImportTotals {
            keys: before.keys + 1,
            steps: before.steps + 1,
            revision: before.revision.max(revision),
        })
    };
    let written = puts.try_buffer_unordered(parallel).try_fold(KvImportTotals::default(), count).await?;

    let deletes = stream::iter(deletions)
        .map(|key| async move { Ok::<_, Failure>(client.kv().delete(key).comment(comment).await?.revision) });
    Ok(KvImportTotals {
        keys: written.keys,
        ..deletes.buffer_unordered(parallel).try_fold(written, count).await?
    })
}

async fn put(
    connection: &Connection,
    client: &Coracle,
    change: FileChange,
    comment: &str,
) -> Result<u64, Failure> {
    match client.kv().put(change.key, change.value).comment(comment).await {
        Err(Error::Shown(line)) => {
            output::value(
                (curl::add_connection_options(connection, line, Some(&change.file)) + "\n").as_bytes(),
            )?;
            Ok(0)
        }
        done => Ok(done?.revision),
    }
}
