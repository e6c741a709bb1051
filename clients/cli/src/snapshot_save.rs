//! `snapshot save`: a backup into a file, a directory in rotation, or a pipe; once, or again and again.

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
  coracle snapshot save last.snap --stale                             without a leader: what the node has
  coracle snapshot save /var/backups/coracle --keep 48                a line for cron
  coracle snapshot save /var/backups/coracle --keep 48 --every 1h
  coracle snapshot save - | rclone rcat remote:backups/today.snap

It holds every write that was acknowledged before. A file has mode 0600, and gets its name when it is whole, checked and on
the disk. A download that breaks is begun again, at the next node of --url.";

/// Downloads that may break, unless there are more nodes than that.
const TRIES: usize = 3;
/// With `--every`, after a failure.
const RETRY: Duration = Duration::from_mins(1);

#[derive(Debug, clap::Args)]
pub struct Save {
    /// A file; a directory, where it is named by cluster, time and revision; or - for standard output
    #[arg(value_name = "FILE|DIR", value_parser = PathBufValueParser::new().try_map(config::path))]
    to: PathBuf,
    /// Into a directory: after a good new one, delete all but the newest N of this incarnation of the cluster [default: delete none]
    #[arg(long, value_name = "N", value_parser = keep)]
    keep: Option<NonZero<usize>>,
    /// Into a directory: go on until interrupted, with one this often
    #[arg(long, value_name = "DURATION", value_parser = every)]
    every: Option<Duration>,
}

fn keep(text: &str) -> Result<NonZero<usize>, &'static str> {
    text.parse().map_err(|_| "a number from 1 on; leave it out to keep all")
}

fn every(text: &str) -> Result<Duration, String> {
    let every = text.parse::<Span>().map_err(|error| error.to_string())?.as_duration();
    if every < Duration::from_secs(1) { Err("at least 1s".to_owned()) } else { Ok(every) }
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
            wrong("--keep and --every go with a directory")
        } else if to == "-" {
            Ok(Target::Pipe)
        } else if rotates || to.is_dir() || to.as_os_str().as_encoded_bytes().ends_with(b"/") {
            Ok(Target::Shelf(Shelf { dir: to.clone(), keep: *keep }))
        } else if to.exists() && !to.is_file() {
            wrong("a device or a pipe would be replaced by a file: write - and redirect standard output")
        } else if to.is_symlink() {
            // The link stays, and leads to the new one.
            to.canonicalize().map(Target::File).or_else(|_| wrong("a link that leads nowhere"))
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
            "- is standard output, which is a terminal: name a file, or add a pipe".into(),
        ));
    }
    let tries = if matches!(target, Target::Pipe) { 1 } else { TRIES.max(connection.url.split(',').count()) };
    let saver = Saver { connection, target, tries };
    let signals = Signals::listen();
    // What is dropped takes its draft with it.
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
    say!("coracle: the line saves one, with the mode of your umask, and neither checks it nor deletes any");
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

/// Why one try has failed.
enum Failed {
    /// On the way: another may do.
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
                Self::Otherwise(Failure::Other(format!("what the node has sent is {error}")))
            }
            backup::Error::File { .. } => Self::Otherwise(Failure::Other(format!("not saved: {error}"))),
        }
    }
}

impl Saver<'_> {
    /// It outlives outages of the cluster and of the disk, but not a first try that shows a mistake.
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
                Err(Failed::Download(error)) if left > 0 => say!("coracle: trying again: {error}"),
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

/// Into a draft, or else to standard output.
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
    // Not through the buffer of standard output, which looks for line ends.
    let out = std::io::stdout().as_fd().try_clone_to_owned().map_err(|e| Failed::Otherwise(e.into()))?;
    Ok(backup::pass_on(pieces, File::from(out), Path::new("-"), taken).await?)
}
