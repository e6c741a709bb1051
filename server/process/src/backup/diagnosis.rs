//! Diagnoses a file that is not a valid backup, with advice for the operator.

use std::io::Read;
use std::path::Path;

use coracle_raft::storage::checkpoint;
use coracle_raft::storage::snapshot::{self, MAGIC, SnapshotSummary};
use coracle_store::{LoadError, Table};

use super::Error;

/// Why a file is not a valid backup.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidBackup {
    #[error("not a Coracle snapshot: {0}")]
    NotABackup(&'static str),
    #[error(
        "truncated: the file ends before its footer, probably because a download or copy was interrupted"
    )]
    Truncated,
    #[error("damaged: {reason} offset={offset}")]
    Damaged { reason: String, offset: u64 },
    #[error("damaged: {0}")]
    InvalidRows(String),
    #[error(
        "written by a newer version of Coracle; use that version to read it {what}={found} newest_known={known}"
    )]
    Newer { what: &'static str, found: u32, known: u32 },
}

impl InvalidBackup {
    /// For a directory that was given in place of a backup.
    pub(super) fn of_directory(path: &Path) -> Self {
        Self::NotABackup(if path.join("IDENTITY").exists() {
            "it is a node's data directory: `coracle recover --from DIR` creates a cluster from it"
        } else if path.join("member/snap/db").exists() {
            "it is a data directory of etcd: `coracle import-etcd DIR` copies its keys into a running cluster"
        } else {
            "it is a directory: name one of the .snap files in it"
        })
    }
}

/// The magic number of etcd's database format, bbolt, and its offset, which is after the header of the first page.
const BBOLT: ([u8; 4], usize) = (0xED0C_DAED_u32.to_le_bytes(), 16);
const ETCD_SNAPSHOT_ADVICE: &str = "it is a snapshot in etcd's format, as `etcdctl snapshot save` writes: `coracle import-etcd FILE` copies \
    its keys into a running cluster, and with --dry-run checks it. Use `coracle snapshot save` for complete backups";

/// The signatures of files that are easily mistaken for a backup.
const OTHER_FORMATS: &[(&[u8], &str)] = &[
    (b"\x1f\x8b", "it is compressed with gzip: `gunzip` it first"),
    (b"\x28\xb5\x2f\xfd", "it is compressed with zstd: `unzstd` it first"),
    (b"\xfd7zXZ", "it is compressed with xz: `unxz` it first"),
    (b"BZh", "it is compressed with bzip2: `bunzip2` it first"),
    (b"PK\x03\x04", "it is a zip archive: `unzip` it first"),
    (b"age-encr", "it is encrypted with age: decrypt it first"),
    (b"{", "it is JSON, such as the error response that curl saves without --fail"),
    (b"<", "it is HTML or XML, such as a proxy's error page"),
    (b"redb", "it is the checkpoint of a data directory: `coracle recover` reads those"),
];

/// Runs [`snapshot::verify_and_summarize`], and reports an invalid file as an [`InvalidBackup`].
pub(super) fn scan(
    mut bytes: impl Read,
    name: &Path,
    each: impl FnMut(Table, &[u8], &[u8]) -> Result<(), LoadError>,
) -> Result<SnapshotSummary, Error> {
    let mut start = Vec::new();
    bytes
        .by_ref()
        .take((BBOLT.1 + BBOLT.0.len()) as u64)
        .read_to_end(&mut start)
        .map_err(Error::file("read", name))?;

    if start.is_empty() {
        return Err(InvalidBackup::NotABackup("it is empty").into());
    }
    if !MAGIC.starts_with(&start) && !start.starts_with(&MAGIC) {
        if start.get(BBOLT.1..) == Some(&BBOLT.0[..]) {
            return Err(InvalidBackup::NotABackup(ETCD_SNAPSHOT_ADVICE).into());
        }
        let known = OTHER_FORMATS.iter().find(|(magic, _)| start.starts_with(magic));
        return Err(InvalidBackup::NotABackup(
            known.map_or("it does not begin with CORASNAP", |(_, what)| what),
        )
        .into());
    }

    snapshot::verify_and_summarize(start.as_slice().chain(bytes), name, each).map_err(|error| match error {
        checkpoint::Error::Io { source, .. } => Error::file("read", name)(source),
        other => diagnose(other).into(),
    })
}

fn diagnose(error: checkpoint::Error) -> InvalidBackup {
    match error {
        checkpoint::Error::Snapshot { reason, .. } if reason == snapshot::TOO_SHORT => {
            InvalidBackup::Truncated
        }
        checkpoint::Error::Snapshot { reason, offset, .. } => InvalidBackup::Damaged { reason, offset },
        checkpoint::Error::Newer { found, known, .. } => {
            InvalidBackup::Newer { what: "format", found, known }
        }
        checkpoint::Error::Older { found, .. } => {
            InvalidBackup::InvalidRows(format!("no backup ever had format {found}"))
        }
        checkpoint::Error::Row { source, .. } => match source.downcast_ref() {
            Some(LoadError::Newer(level)) => InvalidBackup::Newer {
                what: "level",
                found: level.0.into(),
                known: coracle_store::FeatureLevel::NEWEST.0.into(),
            },
            _ => InvalidBackup::InvalidRows(source.to_string()),
        },
        other => InvalidBackup::InvalidRows(other.to_string()),
    }
}
