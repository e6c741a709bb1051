//! The `kv import` command, which imports a directory tree as keys.

use std::collections::HashSet;
use std::ffi::OsString;
use std::path::PathBuf;

use coracle_client::Kv;
use coracle_client::api::{ServerLimits, Value};
use futures::{StreamExt, TryStreamExt};
use serde::Serialize;

use crate::commands::kv::content_types::ContentTypes;
use crate::commands::kv::exclude::ImportFilter;
use crate::commands::kv::file_tree::{DIRECTORY, ImportEntry, ScannedTree, walk};
use crate::commands::kv::import_delete::stale_keys;
use crate::commands::kv::import_write::{self, FileChange, KvImportTotals};
use crate::support::bytes_arg::{bytes, readable};
use crate::support::comment_arg::CommentArg;
use crate::support::connection::Connection;
use crate::support::exit::{CONDITION_FAILED, ERROR, Failure};
use crate::support::progress::{ItemProgress, human_bytes};

pub const EXAMPLES: &str = "Examples:
  coracle kv import ./etc --prefix app/etc/
  coracle kv import ./etc --prefix app/etc/ --delete
  coracle kv import /usr/share/doc --prefix doc/ --skip-too-large
  coracle kv import ./checkout --prefix app/ --exclude '*.md' --exclude secrets/ --dry-run

The file DIR/a/b becomes the key PREFIXa/b, with the file's content as its value. Names may contain any bytes. \
An empty directory becomes a key that ends with /. Symbolic links are followed within DIR. Other links, special \
files and names that begin with .. are skipped and reported. Content types are taken from the files that \
`kv export` saved, or else from the existing keys. Modes and timestamps are not preserved.

Only keys that differ are written, so it is safe to repeat an interrupted import. Up to 128 changes that fit \
into a 4 MiB request are applied atomically; larger imports are written key by key.

With --delete, keys under the prefix that have no file are deleted, in the same transaction or else last. Keys \
stay if their path is skipped or excluded, if they cannot be files, or if they have a session. If DIR has no \
files, nothing is changed and the exit code is 4.

Version control metadata (such as .git, .hg and .svn) is also skipped and reported. An --exclude pattern \
without / matches a name at any depth, and one with / matches the path below DIR. A trailing / matches only \
directories.";

#[derive(Debug, clap::Args)]
pub struct KvImportArgs {
    /// Directory to import
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Prefix to add to every key
    #[arg(long, default_value = "", value_name = "PREFIX")]
    prefix: OsString,
    /// Number of concurrent requests
    #[arg(long, default_value_t = 16, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    parallel: u16,
    /// Skip files that exceed the server's limits, instead of aborting the import
    #[arg(long)]
    skip_too_large: bool,
    /// Delete the keys under --prefix that have no file; the prefix must end with /
    #[arg(long)]
    delete: bool,
    #[command(flatten)]
    filter: ImportFilter,
    #[command(flatten)]
    comment: CommentArg,
    /// List the keys that would be written or deleted, and change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Default, Serialize)]
struct KvImportSummary {
    files: u64,
    empty_directories: u64,
    bytes: u64,
    written: u64,
    unchanged: u64,
    /// Only with `--delete`.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<u64>,
    /// The number of revisions that the writes created.
    steps: u64,
    skipped: u64,
    too_large: u64,
    /// Highest revision of a write; 0 if nothing was written.
    revision: u64,
}

impl KvImportSummary {
    fn record_totals(&mut self, found: &[ImportEntry], written: &KvImportTotals) {
        self.files = found.iter().filter(|file| file.size.is_some()).count() as u64;
        self.empty_directories = found.len() as u64 - self.files;
        self.bytes = found.iter().filter_map(|file| file.size).sum();
        self.unchanged = found.len() as u64 - written.keys;
        self.written = written.keys;
        self.steps = written.steps;
        self.revision = written.revision;
    }

    fn fields(&self) -> Vec<(&'static str, String)> {
        let mut fields = vec![
            ("files", self.files.to_string()),
            ("empty directories", self.empty_directories.to_string()),
            ("bytes", human_bytes(self.bytes)),
            ("written", self.written.to_string()),
            ("unchanged", self.unchanged.to_string()),
            ("steps", self.steps.to_string()),
            ("skipped", self.skipped.to_string()),
            ("too large", self.too_large.to_string()),
            ("revision", self.revision.to_string()),
        ];
        fields.extend(self.deleted.map(|deleted| ("deleted", deleted.to_string())));
        fields
    }
}

/// A write that `--dry-run` reports instead of performing.
#[derive(Debug, Serialize)]
struct PlannedWrite {
    key: String,
    bytes: usize,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    delete: bool,
}

impl PlannedWrite {
    fn of(change: &FileChange) -> Self {
        Self { key: readable(&change.key), bytes: change.value.bytes.len(), delete: false }
    }
}

pub async fn run(connection: &Connection, args: KvImportArgs) -> Result<(), Failure> {
    check_curl_options(connection, &args)?;
    let client = connection.client()?;
    let kv = client.kv();
    let prefix = bytes(&args.prefix);
    let mut tree = scan(&args)?;

    let mut summary = KvImportSummary { skipped: tree.skipped.len() as u64, ..KvImportSummary::default() };
    let mut existing = HashSet::new();
    let mut stale = Vec::new();
    if !connection.curl {
        let limits = client.server_limits().await?;
        let stored = kv.list(prefix).keys_only().limit(limits.list_items_max).read_all().await?.items;
        if args.delete {
            stale = stale_keys(&stored, prefix, &args.directory, &tree, &args.filter);
            summary.deleted = Some(stale.len() as u64);
        }
        existing.extend(stored.into_iter().map(|entry| entry.key.into_bytes().to_vec()));
        summary.too_large = remove_oversized(&mut tree, &limits, &args)?;
    }

    let found = tree.entries;
    let mut types = ContentTypes::default();
    let noted = found.iter().map(|file| types.lookup(&file.path)).collect::<Result<Vec<_>, _>>()?;

    let mut progress = ItemProgress::new("importing", found.len() as u64);
    let changes = futures::stream::iter(found.iter().zip(noted))
        .map(|(file, noted)| {
            progress.step(file.size.unwrap_or(0));
            change_for(&kv, file, noted, existing.contains(&file.key))
        })
        .buffered(args.parallel.into())
        .try_filter_map(futures::future::ok);

    if args.dry_run {
        let planned = changes.map_ok(|change| PlannedWrite::of(&change)).try_collect::<Vec<_>>().await?;
        progress.finish();
        return print_dry_run(connection, planned, found.len(), &stale);
    }

    let written =
        import_write::write(connection, &client, changes, &stale, args.parallel.into(), args.comment.text())
            .await?;
    if connection.curl {
        return Ok(());
    }
    progress.finish();

    summary.record_totals(&found, &written);
    connection.output().item(&summary, &summary.fields())
}

fn check_curl_options(connection: &Connection, args: &KvImportArgs) -> Result<(), Failure> {
    if args.dry_run && connection.curl {
        return Err(Failure::Usage(
            "--dry-run cannot be combined with --curl, which writes nothing either".into(),
        ));
    }
    if args.delete && connection.curl {
        return Err(Failure::Usage("--delete cannot be combined with --curl, which reads no keys".into()));
    }
    Ok(())
}

/// Removes the files that exceed the server's limits from `tree`, and returns their number. Fails if there are any,
/// unless they may be skipped.
fn remove_oversized(
    tree: &mut ScannedTree,
    limits: &ServerLimits,
    args: &KvImportArgs,
) -> Result<u64, Failure> {
    let too_large = tree.entries.extract_if(.., |file| exceeds_limits(file, limits)).count() as u64;
    if too_large > 0 && !args.skip_too_large {
        report!(
            "coracle: nothing was imported; use --skip-too-large to skip the {too_large} file(s) over the limits"
        );
        return Err(Failure::Exit(ERROR));
    }
    Ok(too_large)
}

/// Prints the writes and deletions that an import of `entries` files and directories would make.
fn print_dry_run(
    connection: &Connection,
    mut planned: Vec<PlannedWrite>,
    entries: usize,
    stale: &[Vec<u8>],
) -> Result<(), Failure> {
    report!(
        "coracle: dry run, nothing was written would_write={} unchanged={}",
        planned.len(),
        entries - planned.len()
    );

    planned.extend(stale.iter().map(|key| PlannedWrite { key: readable(key), bytes: 0, delete: true }));
    let size = |it: &PlannedWrite| if it.delete { "(delete)".to_owned() } else { it.bytes.to_string() };
    connection.output().list(&planned, &["KEY", "BYTES"], |it| vec![it.key.clone(), size(it)])
}

/// Scans the directory, and reports what is skipped or looks like a mistake.
fn scan(args: &KvImportArgs) -> Result<ScannedTree, Failure> {
    let prefix = bytes(&args.prefix);
    if args.delete && !prefix.ends_with(b"/") {
        return Err(Failure::Usage(
            "--delete needs a --prefix that ends with /, so that it deletes no unrelated keys".into(),
        ));
    }

    let tree = walk(&args.directory, prefix, &args.filter)?;
    for (path, why) in &tree.skipped {
        report!("coracle: skipped: {why} path={}", readable(bytes(path.as_os_str())));
    }

    if args.delete && tree.entries.iter().all(|entry| entry.size.is_none()) {
        let message = "the directory has no files, so nothing was changed; to delete all keys, use `kv delete --prefix`";
        return Err(Failure::Coded(CONDITION_FAILED, message.into()));
    }
    if tree.entries.is_empty() {
        report!("coracle: warning: the directory has no files to import");
    }
    if let Some(file) = tree.entries.first().filter(|_| prefix.last().is_some_and(u8::is_ascii_alphanumeric))
    {
        report!("coracle: the prefix does not end with /, so keys will look like {}", readable(&file.key));
    }
    Ok(tree)
}

/// Whether the file or its key exceeds the server's limits. If so, this also prints a message.
fn exceeds_limits(file: &ImportEntry, limits: &ServerLimits) -> bool {
    let size = file.size.unwrap_or(0);
    let key = file.key.len() as u64;
    let is_over = size > limits.value_bytes_max || key > limits.key_bytes_max;
    if is_over {
        report!(
            "coracle: over the limits: {size} bytes (at most {}), key of {key} bytes (at most {}) path={}",
            limits.value_bytes_max,
            limits.key_bytes_max,
            readable(bytes(file.path.as_os_str()))
        );
    }
    is_over
}

/// Returns the write for a file, or `None` if the key already has the same value and content type.
async fn change_for(
    kv: &Kv,
    file: &ImportEntry,
    noted: Option<String>,
    exists: bool,
) -> Result<Option<FileChange>, Failure> {
    let mut value = match file.size {
        None => Value::new(Vec::new(), DIRECTORY),
        Some(_) => Value::from(tokio::fs::read(&file.path).await.map_err(|error| {
            Failure::Other(format!("{error} path={}", readable(bytes(file.path.as_os_str()))))
        })?),
    };

    let stored = if exists { kv.get(&file.key).await?.and_then(|entry| entry.value) } else { None };
    // Keep a content type that was set explicitly. One that was inferred from the value is inferred again.
    let chosen = stored.clone().filter(|stored| *stored != Value::untyped(stored.bytes.clone()));
    if let Some(content_type) = noted.or(chosen.map(|stored| stored.content_type)) {
        value.content_type = content_type;
    }

    let differs = stored.as_ref() != Some(&value);
    Ok(differs.then(|| FileChange { key: file.key.clone(), value, file: file.path.clone() }))
}
