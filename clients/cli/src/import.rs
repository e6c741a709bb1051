//! `kv import`: a directory tree into the store.

use std::collections::HashSet;
use std::ffi::OsString;
use std::path::PathBuf;

use coracle_client::Kv;
use coracle_client::api::{LimitsV2, Value};
use futures::{StreamExt, TryStreamExt};
use serde::Serialize;

use crate::bytes_arg::{bytes, readable};
use crate::connection::Connection;
use crate::content_types::ContentTypes;
use crate::exclude::Filter;
use crate::exit::{ERROR, Failure};
use crate::files::{DIRECTORY, Found, Tree, walk};
use crate::import_steps::{self, Change};
use crate::progress::{Progress, size};

pub const EXAMPLES: &str = "Examples:
  coracle kv import ./etc --prefix app/etc/
  coracle kv import /usr/share/doc --prefix doc/ --skip-too-large
  coracle kv import ./checkout --prefix app/ --exclude '*.md' --exclude secrets/ --dry-run

A file a/b becomes the key PREFIXa/b with the file's bytes; names may be any bytes. An empty directory becomes the
key of its path with / at the end. Links are followed within DIR. Other links, special files and names that begin
with .. are skipped and named. Content types are those that `kv export` noted, or that the keys have; modes and times
are not kept. Only what differs is written, so a run that was interrupted can simply be repeated. Up to 128 changes
that fit into a request of 4 MiB are one step: nobody sees a part of them.

Version control metadata (.git, .hg, .svn and the like) is skipped and named too. An --exclude pattern without / matches
a name at any depth, and one with / matches the path below DIR. A / at the end matches only directories.";

#[derive(Debug, clap::Args)]
pub struct Import {
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// What every key starts with
    #[arg(long, default_value = "", value_name = "PREFIX")]
    prefix: OsString,
    /// Requests at once
    #[arg(long, default_value_t = 16, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    parallel: u16,
    /// Leave out what is over the limits of the server, in place of refusing all
    #[arg(long)]
    skip_too_large: bool,
    #[command(flatten)]
    filter: Filter,
    /// List the keys that would be written, and write nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Default, Serialize)]
struct Summary {
    files: u64,
    empty_directories: u64,
    bytes: u64,
    written: u64,
    unchanged: u64,
    /// Revisions that the writes took.
    steps: u64,
    skipped: u64,
    too_large: u64,
    /// Highest revision of a write; 0 if nothing was written.
    revision: u64,
}

/// A write that `--dry-run` leaves undone.
#[derive(Debug, Serialize)]
struct Planned {
    key: String,
    bytes: usize,
}

impl Planned {
    fn of(change: &Change) -> Self {
        Self { key: readable(&change.key), bytes: change.value.bytes.len() }
    }
}

pub async fn run(connection: &Connection, args: Import) -> Result<(), Failure> {
    if args.dry_run && connection.curl {
        return Err(Failure::Usage(
            "--dry-run cannot be combined with --curl, which writes nothing either".into(),
        ));
    }
    let client = connection.client()?;
    let (kv, prefix) = (client.kv(), bytes(&args.prefix));
    let Tree { mut found, skipped } = walk(&args.directory, prefix, &args.filter)?;
    for (path, why) in &skipped {
        say!("coracle: skipped: {why} path={}", readable(bytes(path.as_os_str())));
    }
    if let Some(file) = found.first().filter(|_| prefix.last().is_some_and(u8::is_ascii_alphanumeric)) {
        say!("coracle: the prefix has no / at its end, so keys are like {}", readable(&file.key));
    }
    let mut summary = Summary { skipped: skipped.len() as u64, ..Summary::default() };
    let mut existing = HashSet::new();
    if !connection.curl {
        let limits = client.limits_v2().await?;
        summary.too_large = found.extract_if(.., |file| is_refused(file, &limits)).count() as u64;
        if summary.too_large > 0 && !args.skip_too_large {
            say!("coracle: nothing was imported; --skip-too-large leaves these {} out", summary.too_large);
            return Err(Failure::Exit(ERROR));
        }
        let (entries, _) = kv.list(prefix).keys_only().limit(limits.list_items_max).entries().await?;
        existing.extend(entries.into_iter().map(|entry| entry.key.into_bytes().to_vec()));
    }
    let mut types = ContentTypes::default();
    let noted = found.iter().map(|file| types.of(&file.path)).collect::<Result<Vec<_>, _>>()?;

    let mut progress = Progress::new("importing", found.len() as u64);
    let changes = futures::stream::iter(found.iter().zip(noted))
        .map(|(file, noted)| {
            progress.step(file.size.unwrap_or(0));
            change(&kv, file, noted, existing.contains(&file.key))
        })
        .buffered(args.parallel.into())
        .try_filter_map(futures::future::ok);
    if args.dry_run {
        let planned = changes.map_ok(|change| Planned::of(&change)).try_collect::<Vec<_>>().await?;
        progress.finish();
        say!(
            "coracle: dry run, nothing was written would_write={} unchanged={}",
            planned.len(),
            found.len() - planned.len()
        );
        return connection
            .output()
            .list(&planned, &["KEY", "BYTES"], |it| vec![it.key.clone(), it.bytes.to_string()]);
    }
    let written = import_steps::write(connection, &client, changes, args.parallel.into()).await?;
    if connection.curl {
        return Ok(());
    }
    progress.finish();
    summary.files = found.iter().filter(|file| file.size.is_some()).count() as u64;
    summary.empty_directories = found.len() as u64 - summary.files;
    summary.bytes = found.iter().filter_map(|file| file.size).sum();
    summary.unchanged = found.len() as u64 - written.keys;
    (summary.written, summary.steps, summary.revision) = (written.keys, written.steps, written.revision);
    let fields = [
        ("files", summary.files.to_string()),
        ("empty directories", summary.empty_directories.to_string()),
        ("bytes", size(summary.bytes)),
        ("written", summary.written.to_string()),
        ("unchanged", summary.unchanged.to_string()),
        ("steps", summary.steps.to_string()),
        ("skipped", summary.skipped.to_string()),
        ("too large", summary.too_large.to_string()),
        ("revision", summary.revision.to_string()),
    ];
    connection.output().item(&summary, &fields)
}

/// Whether it is over the limits, which is said.
fn is_refused(file: &Found, limits: &LimitsV2) -> bool {
    let (size, key) = (file.size.unwrap_or(0), file.key.len() as u64);
    let is_over = size > limits.value_bytes_max || key > limits.key_bytes_max;
    if is_over {
        say!(
            "coracle: over the limits: {size} bytes (at most {}), key of {key} bytes (at most {}) path={}",
            limits.value_bytes_max,
            limits.key_bytes_max,
            readable(bytes(file.path.as_os_str()))
        );
    }
    is_over
}

/// What has to be written for a file, if the store does not have it already.
async fn change(
    kv: &Kv,
    file: &Found,
    noted: Option<String>,
    exists: bool,
) -> Result<Option<Change>, Failure> {
    let mut value = match file.size {
        None => Value::new(Vec::new(), DIRECTORY),
        Some(_) => Value::from(tokio::fs::read(&file.path).await.map_err(|error| {
            Failure::Other(format!("{error} path={}", readable(bytes(file.path.as_os_str()))))
        })?),
    };
    let stored = if exists { kv.get(&file.key).await?.and_then(|entry| entry.value) } else { None };
    // A type that somebody chose stays; one that was guessed from the bytes is guessed again.
    let chosen = stored.clone().filter(|stored| *stored != Value::untyped(stored.bytes.clone()));
    if let Some(content_type) = noted.or(chosen.map(|stored| stored.content_type)) {
        value.content_type = content_type;
    }
    let differs = stored.as_ref() != Some(&value);
    Ok(differs.then(|| Change { key: file.key.clone(), value, file: file.path.clone() }))
}
