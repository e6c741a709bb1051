//! The `snapshot save` command, which writes a backup to a file, a rotated directory or a pipe, once or periodically.

use std::fs::File;
use std::io::IsTerminal;
use std::num::NonZero;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::builder::{PathBufValueParser, TypedValueParser};
use coracle_client::api::Span;
use coracle_client::{Coracle, Error, quote};
use coracle_server::backup::{
    self, BackupDirectory, CopyProgress, InvalidBackup, SavedBackup, SnapshotSummary, TempBackup,
};
use coracle_server::config;
use futures::TryStreamExt;
use tokio::time::Instant;

use crate::commands::snapshot::describe;
use crate::supervisor::signals::Signals;
use crate::support::connection::Connection;
use crate::support::exit::{Failure, INTERRUPTED, UNAVAILABLE};
use crate::support::output::{Output, OutputFormat};
use crate::support::progress::{DownloadProgress, human_bytes};

pub const EXAMPLES: &str = "Examples:
  coracle snapshot save today.snap
  coracle snapshot save last.snap --stale                             save one node's state, without a leader
  coracle snapshot save /var/backups/coracle --keep 48                keep the newest 48; suitable for cron
  coracle snapshot save /var/backups/coracle --keep 48 --every 1h
  coracle snapshot save - | rclone rcat remote:backups/today.snap

The backup includes every write that was acknowledged before it started, unless you use --stale. A file has mode \
0600, and gets its final name only after it is complete, verified and synced to disk. An interrupted download is \
restarted from the next node in --url.";

/// The number of download attempts. If there are more URLs than this, each gets one attempt.
const DOWNLOAD_ATTEMPTS: usize = 3;
/// The longest delay before a failed backup is retried, with `--every`.
const RETRY_DELAY: Duration = Duration::from_mins(1);

#[derive(Debug, clap::Args)]
pub struct SnapshotSaveArgs {
    /// Destination: a file, a directory (files are named by cluster, time and revision), or - for standard output
    #[arg(value_name = "FILE|DIR", value_parser = PathBufValueParser::new().try_map(config::path))]
    to: PathBuf,
    /// Number of backups to keep in the directory. After a successful backup, older ones from this incarnation of
    /// the cluster are deleted [default: keep all]
    #[arg(long, value_name = "N", value_parser = parse_keep)]
    keep: Option<NonZero<usize>>,
    /// Interval at which to save backups to the directory, until interrupted
    #[arg(long, value_name = "DURATION", value_parser = parse_interval)]
    every: Option<Duration>,
}

fn parse_keep(text: &str) -> Result<NonZero<usize>, &'static str> {
    text.parse().map_err(|_| "must be at least 1; omit --keep to keep all backups")
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let every = text.parse::<Span>().map_err(|error| error.to_string())?.as_duration();
    if every < Duration::from_secs(1) { Err("must be at least 1s".to_owned()) } else { Ok(every) }
}

enum SaveTarget {
    Pipe,
    File(PathBuf),
    Directory(BackupDirectory),
}

impl SnapshotSaveArgs {
    fn target(&self) -> Result<SaveTarget, Failure> {
        let Self { to, keep, every } = self;
        let wrong = |why: &str| Err(Failure::Usage(format!("{why} path={}", to.display())));
        let rotates = keep.is_some() || every.is_some();

        if rotates && (to == "-" || (to.exists() && !to.is_dir())) {
            wrong("--keep and --every require a directory")
        } else if to == "-" {
            Ok(SaveTarget::Pipe)
        } else if rotates || to.is_dir() || to.as_os_str().as_encoded_bytes().ends_with(b"/") {
            Ok(SaveTarget::Directory(BackupDirectory { dir: to.clone(), keep: *keep }))
        } else if to.exists() && !to.is_file() {
            wrong(
                "the destination is a device or pipe, which would be replaced by a file: specify - and redirect standard output",
            )
        } else if to.is_symlink() {
            // Replace the link's target, so that the link points to the new backup.
            to.canonicalize()
                .map(SaveTarget::File)
                .or_else(|_| wrong("the destination is a broken symbolic link"))
        } else {
            Ok(SaveTarget::File(to.clone()))
        }
    }
}

pub async fn run(connection: &Connection, save: SnapshotSaveArgs) -> Result<(), Failure> {
    let target = save.target()?;
    let client = connection.client()?;
    if connection.curl {
        return print_curl(&client, &target).await;
    }
    if matches!(target, SaveTarget::Pipe) && std::io::stdout().is_terminal() {
        return Err(Failure::Usage(
            "cannot write a snapshot to a terminal: specify a file, or redirect standard output".into(),
        ));
    }

    let tries = if matches!(target, SaveTarget::Pipe) {
        1
    } else {
        DOWNLOAD_ATTEMPTS.max(connection.url.split(',').count())
    };
    let saver = BackupSaver { connection, target, tries };
    let signals = Signals::listen();

    // On a signal the save is dropped, which deletes its temporary file.
    let Some(every) = save.every else {
        return tokio::select! {
            done = saver.save(connection.output()) => done,
            () = signals.stop() => Err(Failure::Exit(INTERRUPTED)),
        };
    };

    let lines = if std::io::stdout().is_terminal() { OutputFormat::Raw } else { OutputFormat::Ndjson };
    tokio::select! {
        failure = saver.save_periodically(every, Output::new(Some(connection.output().format_or(lines)))) => Err(failure),
        () = signals.stop() => Ok(()),
    }
}

async fn print_curl(client: &Coracle, target: &SaveTarget) -> Result<(), Failure> {
    let to = match target {
        SaveTarget::Pipe => String::new(),
        SaveTarget::File(path) => format!(" -o {}", quote(&path.to_string_lossy())),
        SaveTarget::Directory(shelf) => {
            format!(" --create-dirs --output-dir {} -OJ", quote(&shelf.dir.to_string_lossy()))
        }
    };
    report!(
        "coracle: the printed command saves one backup with your umask's mode, and neither verifies it nor deletes old ones"
    );
    match client.cluster().snapshot().await {
        Err(Error::Shown(line)) => Err(Error::Shown(format!("{line} --fail{to}")).into()),
        other => Ok(other.map(drop)?),
    }
}

struct BackupSaver<'a> {
    connection: &'a Connection,
    target: SaveTarget,
    tries: usize,
}

/// Why one attempt to save a backup failed.
enum SaveError {
    /// The download was interrupted or corrupted, so another attempt may succeed.
    Download(backup::Error),
    Fatal(Failure),
}

impl From<backup::Error> for SaveError {
    fn from(error: backup::Error) -> Self {
        match error {
            backup::Error::Source(_)
            | backup::Error::Invalid(InvalidBackup::Truncated | InvalidBackup::Damaged { .. }) => {
                Self::Download(error)
            }
            backup::Error::Invalid(_) => {
                Self::Fatal(Failure::Other(format!("the node sent an unusable snapshot: {error}")))
            }
            backup::Error::File { .. } => Self::Fatal(Failure::Other(format!("not saved: {error}"))),
        }
    }
}

impl BackupSaver<'_> {
    /// Saves a backup at each interval, and survives outages of the cluster and the disk. Returns only if the first
    /// attempt fails for a reason other than unavailability, which suggests a mistake in the arguments.
    async fn save_periodically(&self, every: Duration, output: Output) -> Failure {
        let mut is_first = true;
        loop {
            let began = Instant::now();
            match self.save(output).await {
                Ok(()) => tokio::time::sleep_until(began + every).await,
                Err(failure) if is_first && failure.code() != UNAVAILABLE => return failure,
                Err(failure) => {
                    let _ = failure.report();
                    tokio::time::sleep(every.min(RETRY_DELAY)).await;
                }
            }
            is_first = false;
        }
    }

    async fn save(&self, output: Output) -> Result<(), Failure> {
        let mut urls: Vec<&str> = self.connection.url.split(',').collect();
        for left in (0..self.tries).rev() {
            let client = Connection { url: urls.join(","), ..self.connection.clone() }.client()?;
            urls.rotate_left(1);
            match self.attempt(&client, output).await {
                Ok(()) => return Ok(()),
                Err(SaveError::Fatal(failure)) => return Err(failure),
                Err(SaveError::Download(error)) if left > 0 => report!("coracle: retrying: {error}"),
                Err(SaveError::Download(error)) => report!("coracle: not saved: {error}"),
            }
        }
        Err(Failure::Exit(UNAVAILABLE))
    }

    async fn attempt(&self, client: &Coracle, output: Output) -> Result<(), SaveError> {
        let (path, contents, deleted) = match &self.target {
            SaveTarget::Pipe => {
                let SnapshotSummary { head, bytes, .. } = download(client, None).await?;
                report!("coracle: saved revision {}, {}", head.revision, human_bytes(bytes));
                return Ok(());
            }
            SaveTarget::File(path) => {
                let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
                let draft = TempBackup::create(dir.unwrap_or(Path::new("."))).await?;
                let contents = download(client, Some(&draft)).await?;
                draft.persist(path.clone()).await?;
                (path.clone(), contents, Vec::new())
            }
            SaveTarget::Directory(dir) => {
                let draft = dir.create_temp().await?;
                let contents = download(client, Some(&draft)).await?;
                let SavedBackup { path, deleted, foreign } = dir.put(draft, &contents).await?;
                if let Some(foreign) = foreign {
                    report!("coracle: warning: {foreign}");
                }
                (path, contents, deleted)
            }
        };

        let (mut item, mut fields) = describe(&path, &contents);
        let deleted: Vec<String> = deleted.iter().map(|path| path.display().to_string()).collect();
        fields.extend(deleted.iter().map(|path| ("deleted", path.clone())));
        item["deleted"] = deleted.into();
        output.item(&item, &fields).map_err(SaveError::Fatal)
    }
}

/// Downloads a snapshot into `draft` or, without one, to standard output.
async fn download(client: &Coracle, draft: Option<&TempBackup>) -> Result<SnapshotSummary, SaveError> {
    let snapshot = client.cluster().snapshot().await.map_err(|e| SaveError::Fatal(e.into()))?;
    let mut progress = DownloadProgress::new("saving", snapshot.raw_bytes);
    let taken = CopyProgress::default();
    let counted = taken.clone();
    let pieces = snapshot.inspect_ok(move |_| progress.set_position(counted.load(Ordering::Relaxed)));
    let pieces = pieces.map_err(|error| match error {
        Error::Unreachable { detail, .. } => detail,
        other => other.to_string(),
    });
    if let Some(draft) = draft {
        return Ok(draft.write_backup(pieces, taken).await?);
    }
    // Bypass the buffer of standard output, which scans for newlines.
    let out = std::io::stdout().as_fd().try_clone_to_owned().map_err(|e| SaveError::Fatal(e.into()))?;
    Ok(backup::copy_checked(pieces, File::from(out), Path::new("-"), taken).await?)
}
