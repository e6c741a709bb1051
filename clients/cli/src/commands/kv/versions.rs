//! The `kv history`, `kv diff` and `kv rollback` commands, which read and restore the versions of a key or a prefix.

use std::ffi::OsString;
use std::time::{SystemTime, UNIX_EPOCH};

use coracle_client::Versions;
use coracle_client::api::{Entry, ErrorCode, KeyDiff, KeyVersion};

use crate::commands::kv::list::{self, truncate_value};
use crate::commands::kv::unified_diff;
use crate::support::bytes_arg::{bytes, readable};
use crate::support::comment_arg::CommentArg;
use crate::support::connection::Connection;
use crate::support::exit::{CONDITION_FAILED, Failure, NOT_FOUND};
use crate::support::output::{self, OutputFormat};

pub const HISTORY_EXAMPLES: &str = "Examples:
  coracle kv history config/db
  coracle kv history --prefix config/ --limit 20

A key under a versioned prefix shows its kept versions, with their authors and comments; see `coracle kv versioning`. \
Any other key shows the changes that are still in the cluster's history. The newest comes last.";

pub const DIFF_EXAMPLES: &str = "Examples:
  coracle kv diff config/db                   the latest change
  coracle kv diff --prefix config/ --to 42    the latest change up to revision 42
  coracle kv diff --prefix config/ --from 41  all changes since revision 41

The keys must be under a versioned prefix. The output is a unified diff in which control characters are escaped. \
Use `-o json` for the exact values.";

pub const ROLLBACK_EXAMPLES: &str = "Examples:
  coracle kv rollback config/db --revision 41
  coracle kv rollback --prefix config/ --revision 41 --dry-run
  coracle kv rollback --prefix config/ --revision 41 --if-unchanged-since 45 --comment 'undo release 7'

To undo the change at revision 42, roll back to 41. The rollback is one new write, which also deletes the keys that \
were created since. Keys with a session or TTL are left alone. The keys must be under a versioned prefix.";

// A doc comment would become the help text of the commands that use this.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub struct ScopeArgs {
    /// Key to select
    key: Option<OsString>,
    /// Prefix of the keys to select, within one versioned prefix
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<OsString>,
}

impl ScopeArgs {
    pub fn versions(&self, connection: &Connection) -> Result<Versions, Failure> {
        let kv = connection.client()?.kv();
        Ok(match &self.key {
            Some(key) => kv.versions(bytes(key)),
            None => kv.prefix_versions(bytes(self.prefix.as_deref().unwrap_or_default())),
        })
    }

    /// Fails if a single key is selected that has neither a value nor versions. A command calls this when it has found
    /// nothing to do, which must not look like a success after a typo or without `--prefix`.
    pub async fn require_known(&self, versions: &Versions) -> Result<(), Failure> {
        let Some(key) = &self.key else { return Ok(()) };
        if versions.list().keys_only().limit(1).await?.items.is_empty() {
            let key = readable(bytes(key));
            let message = format!("this key has no versions; to select a folder, use --prefix key={key}");
            return Err(Failure::Coded(NOT_FOUND, message));
        }
        Ok(())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Source {
    /// The versions that a versioned prefix keeps
    Versions,
    /// The cluster's history of recent changes
    History,
}

#[derive(Debug, clap::Args)]
pub struct KvHistoryArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    /// Maximum number of versions to show
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    /// Where to read a key's past [default: versions if the key is versioned; otherwise, and with --curl, history]
    #[arg(long, value_name = "SOURCE", conflicts_with = "prefix")]
    source: Option<Source>,
}

#[derive(Debug, clap::Args)]
pub struct KvDiffArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    /// Revision of the old values [default: just before the latest change up to --to]
    #[arg(long, value_name = "REVISION")]
    from: Option<u64>,
    /// Revision of the new values [default: the latest]
    #[arg(long, value_name = "REVISION")]
    to: Option<u64>,
}

#[derive(Debug, clap::Args)]
pub struct KvRollbackArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    /// Revision whose values are restored
    #[arg(long, value_name = "REVISION")]
    revision: u64,
    /// Revision that you reviewed: fail if a selected key has changed after it
    #[arg(long, value_name = "REVISION", conflicts_with = "dry_run")]
    if_unchanged_since: Option<u64>,
    #[command(flatten)]
    comment: CommentArg,
    /// Print the changes as a diff, and write nothing
    #[arg(long)]
    dry_run: bool,
}

pub async fn history(connection: &Connection, args: KvHistoryArgs) -> Result<(), Failure> {
    let key = args.scope.key.as_deref().map(bytes);
    let limit = args.limit.unwrap_or(u64::MAX);
    let source = args.source.or(connection.curl.then_some(Source::History));
    if let Some(key) = key
        && let Some(Source::History) = source
    {
        return list::history(connection, key, limit).await;
    }

    let mut versions = match (args.scope.versions(connection)?.list().limit(limit).await, key) {
        // The key is not versioned, or the server is too old to have the route. Any other mistake fails again there.
        (Err(error), Some(key))
            if source.is_none() && error.problem().is_some_and(|it| matches!(it.status, 400 | 403 | 404)) =>
        {
            return list::history(connection, key, limit).await;
        }
        // The key may have been deleted before its prefix was versioned.
        (Ok(found), Some(key)) if source.is_none() && found.items.is_empty() => {
            return list::history(connection, key, limit).await;
        }
        (found, _) => found?.items,
    };
    if key.is_some() && versions.iter().any(|version| version.time.is_none()) {
        report!("coracle: the key is older than its versioning; `--source history` may show earlier changes");
    }

    versions.sort_by_key(|version| version.revision);
    let header =
        ["REVISION", "TIME", "AUTHOR", if key.is_some() { "VERSION" } else { "KEY" }, "VALUE", "COMMENT"];
    connection.output().list(&versions, &header, |version| row(version, key.is_none()))
}

fn row(version: &KeyVersion, shows_key: bool) -> Vec<String> {
    let text = |text: &Option<String>| readable(text.as_deref().unwrap_or_default().as_bytes());
    let entry = version.entry.as_ref();
    let value = match (entry.and_then(|entry| entry.value.as_ref()), &version.cause) {
        (Some(value), _) => truncate_value(&value.bytes),
        (None, Some(_)) => format!("(deleted: {})", text(&version.cause)),
        (None, None) => "(deleted)".to_owned(),
    };
    let number = || entry.map_or_default(|entry| entry.version.to_string());
    vec![
        version.revision.to_string(),
        version.time.map_or_default(|time| time.to_string()),
        text(&version.principal),
        if shows_key { readable(version.key.as_bytes()) } else { number() },
        value,
        text(&version.comment),
    ]
}

pub async fn diff(connection: &Connection, args: KvDiffArgs) -> Result<(), Failure> {
    let versions = args.scope.versions(connection)?;
    let (from, to) = match args.from {
        Some(from) => (from, args.to),
        None if connection.curl => {
            return Err(Failure::Usage("there is no curl command without --from".into()));
        }
        None => {
            let latest = versions.list().keys_only().limit(1).revision(args.to.unwrap_or(u64::MAX)).await?;
            let none = || Failure::Coded(NOT_FOUND, "no change of the selected keys is kept".into());
            let revision = latest.items.first().ok_or_else(none)?.revision;
            (revision.saturating_sub(1), Some(revision))
        }
    };

    let mut diff = versions.diff(from);
    if let Some(to) = to {
        diff = diff.to(to);
    }

    match diff.await {
        Err(error) if args.from.is_none() && error.error_code() == Some(ErrorCode::Compacted) => Err(
            Failure::Other(format!("the state before the latest change is not kept revision={}", from + 1)),
        ),
        diff => print_diff(connection, &diff?),
    }
}

fn print_diff(connection: &Connection, diff: &KeyDiff) -> Result<(), Failure> {
    match connection.output().format_or(OutputFormat::Raw) {
        OutputFormat::Json | OutputFormat::Ndjson => connection.output().item(diff, &[]),
        _ if diff.items.is_empty() => {
            report!("coracle: no differences from={} to={}", diff.from, diff.to);
            Ok(())
        }
        _ => diff.items.iter().try_for_each(|it| output::value(unified_diff::render(it, diff).as_bytes())),
    }
}

pub async fn rollback(connection: &Connection, args: KvRollbackArgs) -> Result<(), Failure> {
    let versions = args.scope.versions(connection)?;
    if args.dry_run {
        let diff = versions.diff(args.revision).await?;
        if diff.items.is_empty() {
            args.scope.require_known(&versions).await?;
        }
        return preview(connection, diff);
    }

    let mut rollback = versions.rollback(args.revision).comment(args.comment.text());
    if let Some(revision) = args.if_unchanged_since {
        rollback = rollback.if_unchanged_since(revision);
    }
    let done = rollback.await?;

    if done.written + done.deleted + done.skipped == 0 {
        args.scope.require_known(&versions).await?;
    }
    if done.skipped > 0 && args.scope.key.is_some() {
        return Err(Failure::Coded(
            CONDITION_FAILED,
            "the key was left alone, because it has or had a session".into(),
        ));
    }
    if done.skipped > 0 {
        report!("coracle: keys that have or had a session were left alone skipped={}", done.skipped);
    }

    let fields = [
        ("revision", done.revision.to_string()),
        ("written", done.written.to_string()),
        ("deleted", done.deleted.to_string()),
        ("skipped", done.skipped.to_string()),
    ];
    connection.output().item(&done, &fields)
}

/// Prints what a rollback would change, which is the reverse of the changes since its revision.
fn preview(connection: &Connection, mut diff: KeyDiff) -> Result<(), Failure> {
    let has_session = |entry: &Option<Entry>| entry.as_ref().is_some_and(|entry| entry.session.is_some());
    for skipped in diff.items.extract_if(.., |it| has_session(&it.before) || has_session(&it.after)) {
        report!(
            "coracle: would be left alone, because of its session key={}",
            readable(skipped.key.as_bytes())
        );
    }

    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    for difference in &mut diff.items {
        std::mem::swap(&mut difference.before, &mut difference.after);
        std::mem::swap(&mut difference.before_expires_at, &mut difference.after_expires_at);
        // A version whose deadline has passed is not restored.
        if difference.after_expires_at.take_if(|at| u128::from(at.unix_ms()) <= now).is_some() {
            difference.after = None;
        }
    }
    diff.items.retain(|it| it.before.is_some() || it.after.is_some());
    std::mem::swap(&mut diff.from, &mut diff.to);

    print_diff(connection, &diff)?;
    report!(
        "coracle: dry run, nothing was written; to apply exactly this, replace --dry-run with --if-unchanged-since {}",
        diff.from
    );
    Ok(())
}
