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
use coracle_server::backup::{self, Contents, Draft, Flaw, Saved, Shelf, Taken};
use coracle_server::config;
use futures::TryStreamExt;
use tokio::time::Instant;

use crate::connection::Connection;
use crate::exit::{Failure, INTERRUPTED, UNAVAILABLE};
use crate::output::{Format, Output};
use crate::progress::{Transfer, size};
use crate::snapshot::describe;
use crate::supervisor::signals::Signals;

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
const TRIES: usize = 3;
/// The longest delay before a failed backup is retried, with `--every`.
const RETRY: Duration = Duration::from_mins(1);

#[derive(Debug, clap::Args)]
pub struct Save {
    /// Destination: a file, a directory (files are named by cluster, time and revision), or - for standard output
    #[arg(value_name = "FILE|DIR", value_parser = PathBufValueParser::new().try_map(config::path))]
    to: PathBuf,
    /// Number of backups to keep in the directory. After a successful backup, older ones from this incarnation of
    /// the cluster are deleted [default: keep all]
    #[arg(long, value_name = "N", value_parser = keep)]
    keep: Option<NonZero<usize>>,
    /// Interval at which to save backups to the directory, until interrupted
    #[arg(long, value_name = "DURATION", value_parser = every)]
    every: Option<Duration>,
}

fn keep(text: &str) -> Result<NonZero<usize>, &'static str> {
    text.parse().map_err(|_| "must be at least 1; omit --keep to keep all backups")
}

fn every(text: &str) -> Result<Duration, String> {
    let every = text.parse::<Span>().map_err(|error| error.to_string())?.as_duration();
    if every < Duration::from_secs(1) { Err("must be at least 1s".to_owned()) } else { Ok(every) }
}

enum Target {
    Pipe,
    File(PathBuf),
    Shelf(Shelf),
}

impl Save {
    fn target(&self) -> Result<Target, Failure> {
        let Self { to, keep, every } = self;
        let wrong = |why: &str| Err(Failure::Usage(format!("{why} path={}", to.display())));
        let rotates = keep.is_some() || every.is_some();
        if rotates && (to == "-" || (to.exists() && !to.is_dir())) {
            wrong("--keep and --every require a directory")
        } else if to == "-" {
            Ok(Target::Pipe)
        } else if rotates || to.is_dir() || to.as_os_str().as_encoded_bytes().ends_with(b"/") {
            Ok(Target::Shelf(Shelf { dir: to.clone(), keep: *keep }))
        } else if to.exists() && !to.is_file() {
            wrong(
                "the destination is a device or pipe, which would be replaced by a file: specify - and redirect standard output",
            )
        } else if to.is_symlink() {
            // Replace the link's target, so that the link points to the new backup.
            to.canonicalize()
                .map(Target::File)
                .or_else(|_| wrong("the destination is a broken symbolic link"))
        } else {
            Ok(Target::File(to.clone()))
        }
    }
}

pub async fn run(connection: &Connection, save: Save) -> Result<(), Failure> {
    let (target, client) = (save.target()?, connection.client()?);
    if connection.curl {
        return show(&client, &target).await;
    }
    if matches!(target, Target::Pipe) && std::io::stdout().is_terminal() {
        return Err(Failure::Usage(
            "cannot write a snapshot to a terminal: specify a file, or redirect standard output".into(),
        ));
    }
    let tries = if matches!(target, Target::Pipe) { 1 } else { TRIES.max(connection.url.split(',').count()) };
    let saver = Saver { connection, target, tries };
    let signals = Signals::listen();
    // On a signal the save is dropped, which deletes its temporary file.
    let Some(every) = save.every else {
        return tokio::select! {
            done = saver.save(connection.output()) => done,
            () = signals.stop() => Err(Failure::Exit(INTERRUPTED)),
        };
    };
    let lines = if std::io::stdout().is_terminal() { Format::Raw } else { Format::Ndjson };
    tokio::select! {
        failure = saver.go_on(every, Output::new(Some(connection.output().format_or(lines)))) => Err(failure),
        () = signals.stop() => Ok(()),
    }
}

async fn show(client: &Coracle, target: &Target) -> Result<(), Failure> {
    let to = match target {
        Target::Pipe => String::new(),
        Target::File(path) => format!(" -o {}", quote(&path.to_string_lossy())),
        Target::Shelf(shelf) => {
            format!(" --create-dirs --output-dir {} -OJ", quote(&shelf.dir.to_string_lossy()))
        }
    };
    say!(
        "coracle: the printed command saves one backup with your umask's mode, and neither verifies it nor deletes old ones"
    );
    match client.cluster().snapshot().await {
        Err(Error::Shown(line)) => Err(Error::Shown(format!("{line} --fail{to}")).into()),
        other => Ok(other.map(drop)?),
    }
}

struct Saver<'a> {
    connection: &'a Connection,
    target: Target,
    tries: usize,
}

/// Why one attempt to save a backup failed.
enum Failed {
    /// The download was interrupted or corrupted, so another attempt may succeed.
    Download(backup::Error),
    Otherwise(Failure),
}

impl From<backup::Error> for Failed {
    fn from(error: backup::Error) -> Self {
        match error {
            backup::Error::Source(_) | backup::Error::Flaw(Flaw::Truncated | Flaw::Damaged { .. }) => {
                Self::Download(error)
            }
            backup::Error::Flaw(_) => {
                Self::Otherwise(Failure::Other(format!("the node sent an unusable snapshot: {error}")))
            }
            backup::Error::File { .. } => Self::Otherwise(Failure::Other(format!("not saved: {error}"))),
        }
    }
}

impl Saver<'_> {
    /// Saves a backup at each interval, and survives outages of the cluster and the disk. Returns only if the first
    /// attempt fails for a reason other than unavailability, which suggests a mistake in the arguments.
    async fn go_on(&self, every: Duration, output: Output) -> Failure {
        let mut is_first = true;
        loop {
            let began = Instant::now();
            match self.save(output).await {
                Ok(()) => tokio::time::sleep_until(began + every).await,
                Err(failure) if is_first && failure.code() != UNAVAILABLE => return failure,
                Err(failure) => {
                    let _ = failure.report();
                    tokio::time::sleep(every.min(RETRY)).await;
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
            match self.once(&client, output).await {
                Ok(()) => return Ok(()),
                Err(Failed::Otherwise(failure)) => return Err(failure),
                Err(Failed::Download(error)) if left > 0 => say!("coracle: retrying: {error}"),
                Err(Failed::Download(error)) => say!("coracle: not saved: {error}"),
            }
        }
        Err(Failure::Exit(UNAVAILABLE))
    }

    async fn once(&self, client: &Coracle, output: Output) -> Result<(), Failed> {
        let (path, contents, deleted) = match &self.target {
            Target::Pipe => {
                let Contents { head, bytes, .. } = download(client, None).await?;
                say!("coracle: saved revision {}, {}", head.revision, size(bytes));
                return Ok(());
            }
            Target::File(path) => {
                let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
                let draft = Draft::begin(dir.unwrap_or(Path::new("."))).await?;
                let contents = download(client, Some(&draft)).await?;
                draft.name(path.clone()).await?;
                (path.clone(), contents, Vec::new())
            }
            Target::Shelf(dir) => {
                let draft = dir.draft().await?;
                let contents = download(client, Some(&draft)).await?;
                let Saved { path, deleted, foreign } = dir.put(draft, &contents).await?;
                if let Some(foreign) = foreign {
                    say!("coracle: warning: {foreign}");
                }
                (path, contents, deleted)
            }
        };
        let (mut item, mut fields) = describe(&path, &contents);
        let deleted: Vec<String> = deleted.iter().map(|path| path.display().to_string()).collect();
        fields.extend(deleted.iter().map(|path| ("deleted", path.clone())));
        item["deleted"] = deleted.into();
        output.item(&item, &fields).map_err(Failed::Otherwise)
    }
}

/// Downloads a snapshot into `draft` or, without one, to standard output.
async fn download(client: &Coracle, draft: Option<&Draft>) -> Result<Contents, Failed> {
    let snapshot = client.cluster().snapshot().await.map_err(|e| Failed::Otherwise(e.into()))?;
    let (mut progress, taken) = (Transfer::new("saving", snapshot.raw_bytes), Taken::default());
    let counted = taken.clone();
    let pieces = snapshot.inspect_ok(move |_| progress.reach(counted.load(Ordering::Relaxed)));
    let pieces = pieces.map_err(|error| match error {
        Error::Unreachable { detail, .. } => detail,
        other => other.to_string(),
    });
    if let Some(draft) = draft {
        return Ok(draft.fill(pieces, taken).await?);
    }
    // Bypass the buffer of standard output, which scans for newlines.
    let out = std::io::stdout().as_fd().try_clone_to_owned().map_err(|e| Failed::Otherwise(e.into()))?;
    Ok(backup::pass_on(pieces, File::from(out), Path::new("-"), taken).await?)
}
