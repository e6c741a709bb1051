//! The `kv` command, which reads and writes keys. `get`, `put` and `del` are here; the others are in submodules.

mod content_types;
mod edit;
mod exclude;
mod export;
mod export_access;
mod export_keys;
mod export_manifest;
mod file_tree;
mod import;
mod import_delete;
mod import_write;
pub(crate) mod list;
mod unified_diff;
mod versioning;
mod versions;
pub(crate) mod watch;
mod watch_exec;

use std::ffi::OsString;

use clap::Subcommand;
use coracle_client::Put;
use coracle_client::api::{ErrorCode, Instant, ListedEntry, SessionId, Span};

use crate::support::bytes_arg::{bytes, readable};
use crate::support::comment_arg::CommentArg;
use crate::support::connection::Connection;
use crate::support::exit::{Failure, NOT_FOUND};
use crate::support::output::{self, OutputFormat};
use crate::support::value_arg::ValueArg;

#[derive(Debug, Subcommand)]
pub enum KvCommand {
    /// Print the value of a key
    #[command(after_help = "Examples:\n  coracle kv get app/color\n  coracle kv get app/color -o json\n  \
                            coracle kv get app/color --revision 41")]
    Get(KvGetArgs),
    /// Create or replace a key
    #[command(
        after_help = "Examples:\n  coracle kv put app/color blue\n  coracle kv put app/logo < logo.png\n  \
                            coracle kv put app/color red --if-match 41\n  coracle kv put alive/me 1 --ttl 30s\n  \
                            coracle kv put results/7 done --expires-in 7d"
    )]
    Put(KvPutArgs),
    /// Set, change or remove a key's deadline, without rewriting its value
    #[command(after_help = "Examples:\n  coracle kv expire results/7 30d\n  \
                            coracle kv expire results/7 --at 2100-01-01T00:00:00Z\n  coracle kv expire results/7 --never")]
    Expire(KvExpireArgs),
    /// Delete a key, or all keys with a prefix
    #[command(
        visible_alias = "del",
        visible_alias = "rm",
        after_help = "Examples:\n  coracle kv delete app/color\n  coracle kv delete --prefix app/"
    )]
    Delete(KvDeleteArgs),
    /// List keys
    #[command(
        after_help = "Examples:\n  coracle kv ls\n  coracle kv ls app/ --folder\n  coracle kv ls app/ --count"
    )]
    Ls(list::KvLsArgs),
    /// Show keys as a tree
    #[command(after_help = "Example:\n  coracle kv tree app/")]
    Tree(list::KvTreeArgs),
    /// Watch a key or a prefix, and optionally run a command on each change
    #[command(after_help = watch::EXAMPLES)]
    Watch(watch::KvWatchArgs),
    /// Show the versions of a key or a prefix
    #[command(after_help = versions::HISTORY_EXAMPLES)]
    History(versions::KvHistoryArgs),
    /// Show how a key or a prefix differs between two revisions
    #[command(after_help = versions::DIFF_EXAMPLES)]
    Diff(versions::KvDiffArgs),
    /// Restore a key or a prefix to its state at a revision, atomically
    #[command(after_help = versions::ROLLBACK_EXAMPLES)]
    Rollback(versions::KvRollbackArgs),
    /// Manage the prefixes whose keys keep versions
    #[command(subcommand)]
    Versioning(versioning::VersioningCommand),
    /// Edit a value in your editor; fails if another client changes the key in the meantime
    #[command(after_help = "Example:\n  EDITOR=vim coracle kv edit app/config")]
    Edit(edit::KvEditArgs),
    /// Import a directory tree as keys
    #[command(after_help = import::EXAMPLES)]
    Import(import::KvImportArgs),
    /// Export keys as a directory tree
    #[command(after_help = export::EXAMPLES)]
    Export(export::KvExportArgs),
}

#[derive(Debug, clap::Args)]
pub struct KvGetArgs {
    /// Key to read
    key: OsString,
    /// Revision at which to read the key [default: the latest]
    #[arg(long, value_name = "REVISION")]
    revision: Option<u64>,
}

#[derive(Debug, clap::Args)]
pub struct KvPutArgs {
    /// Key to write
    key: OsString,
    #[command(flatten)]
    pub value: ValueArg,
    /// Expected revision: write only if the key was last changed at this revision
    #[arg(long, value_name = "REVISION", conflicts_with = "if_absent")]
    if_match: Option<u64>,
    /// Write only if the key does not exist
    #[arg(long)]
    if_absent: bool,
    /// Time after which the key is deleted, from a second to years
    #[arg(long, value_name = "DURATION", group = "lifetime")]
    expires_in: Option<Span>,
    /// Time at which the key is deleted, such as 2100-01-01T00:00:00Z
    #[arg(long, value_name = "TIME", group = "lifetime")]
    expires_at: Option<Instant>,
    /// Keep the key's current deadline or session; if it has neither, --expires-in or --expires-at applies
    #[arg(long, conflicts_with_all = ["ttl", "session"])]
    keep_expiry: bool,
    /// Time after which the key is deleted, unless its session is renewed; at most 24h, unlike --expires-in
    #[arg(long, value_name = "DURATION", group = "lifetime")]
    ttl: Option<Span>,
    /// Existing session to attach the key to
    #[arg(long, value_name = "ID", group = "lifetime")]
    session: Option<SessionId>,
    #[command(flatten)]
    comment: CommentArg,
}

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("when").required(true).args(["duration", "at", "never"])))]
pub struct KvExpireArgs {
    /// Key to change
    key: OsString,
    /// Time after which the key is deleted, from a second to years
    duration: Option<Span>,
    /// Time at which the key is deleted, such as 2100-01-01T00:00:00Z
    #[arg(long, value_name = "TIME")]
    at: Option<Instant>,
    /// Make the key permanent
    #[arg(long)]
    never: bool,
    /// Expected revision: change the key only if it was last changed at this revision
    #[arg(long, value_name = "REVISION")]
    if_match: Option<u64>,
}

#[derive(Debug, clap::Args)]
#[command(group(clap::ArgGroup::new("what").required(true).args(["key", "prefix"])))]
pub struct KvDeleteArgs {
    /// Key to delete
    key: Option<OsString>,
    /// Prefix of the keys to delete
    #[arg(long, value_name = "PREFIX", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// Expected revision: delete only if the key was last changed at this revision
    #[arg(long, value_name = "REVISION", requires = "key")]
    if_match: Option<u64>,
    #[command(flatten)]
    comment: CommentArg,
}

pub async fn run(connection: &Connection, kv: KvCommand) -> Result<(), Failure> {
    match kv {
        KvCommand::Get(args) => get(connection, args).await,
        KvCommand::Put(args) => put(connection, args).await,
        KvCommand::Expire(args) => expire(connection, args).await,
        KvCommand::Delete(args) => delete(connection, args).await,
        KvCommand::Ls(args) => list::ls(connection, args).await,
        KvCommand::Tree(args) => list::tree(connection, args).await,
        KvCommand::History(args) => versions::history(connection, args).await,
        KvCommand::Diff(args) => versions::diff(connection, args).await,
        KvCommand::Rollback(args) => versions::rollback(connection, args).await,
        KvCommand::Versioning(command) => versioning::run(connection, command).await,
        KvCommand::Watch(args) => watch::run(connection, args).await,
        KvCommand::Edit(args) => edit::run(connection, args).await,
        KvCommand::Import(args) => import::run(connection, args).await,
        KvCommand::Export(args) => export::run(connection, args).await,
    }
}

async fn get(connection: &Connection, args: KvGetArgs) -> Result<(), Failure> {
    let kv = connection.client()?.kv();
    let mut get = kv.get(bytes(&args.key));
    if let Some(revision) = args.revision {
        get = get.revision(revision);
    }

    let found = match (get.info().await, args.revision) {
        // A versioned prefix keeps values for longer than the history.
        (Err(error), Some(revision)) if error.error_code() == Some(ErrorCode::Compacted) => {
            let kept = kv.versions(bytes(&args.key)).list().revision(revision).limit(1).await;
            kept.ok().and_then(|mut kept| kept.items.pop()).ok_or(error)?.entry.map(ListedEntry::from)
        }
        (found, _) => found?,
    };
    let entry = found.ok_or_else(|| not_found(bytes(&args.key)))?;

    let value = entry.value.clone().map_or_default(|value| value.bytes);
    // The default output is the value's bytes, even on a terminal.
    match connection.output().format_or(OutputFormat::Raw) {
        OutputFormat::Raw => output::value(&value),
        _ => connection.output().item(&entry, &fields(&entry)),
    }
}

/// Reports that a key does not exist, and returns the matching exit code.
pub fn not_found(key: &[u8]) -> Failure {
    report!("coracle: key not found key={}", readable(key));
    hint_if_prefix(key);
    Failure::Exit(NOT_FOUND)
}

/// Prints a hint if a key that selects only itself looks like a prefix: `app/` or `app/*`.
fn hint_if_prefix(key: &[u8]) {
    if let Some(prefix) = key.strip_suffix(b"*").or_else(|| key.ends_with(b"/").then_some(key)) {
        let prefix = coracle_client::curl::quote(&readable(prefix));
        report!(
            "coracle: this selects one exact key; for all keys that start with it, give `kv ls`, `kv watch` or `kv delete` the option --prefix {prefix}"
        );
    }
}

fn fields(entry: &ListedEntry) -> Vec<(&'static str, String)> {
    let value = entry.value.as_ref();
    let mut fields = vec![
        ("value", value.map_or_default(|value| readable(&value.bytes))),
        ("key", readable(entry.key.as_bytes())),
        ("content type", value.map_or_default(|value| value.content_type.clone())),
        ("create revision", entry.create_revision.to_string()),
        ("mod revision", entry.mod_revision.to_string()),
        ("version", entry.version.to_string()),
        ("session", entry.session.map_or_default(|session| session.to_string())),
    ];
    fields.extend(entry.expires_at.map(|time| ("expires at", time.to_string())));
    fields
}

async fn put(connection: &Connection, args: KvPutArgs) -> Result<(), Failure> {
    let mut put =
        connection.client()?.kv().put(bytes(&args.key), args.value.read()?).comment(args.comment.text());
    if let Some(revision) = args.if_match {
        put = put.if_match(revision);
    }
    if args.if_absent {
        put = put.if_absent();
    }
    if let Some(ttl) = args.ttl {
        put = put.ttl(ttl.into());
    }
    if let Some(session) = args.session {
        put = put.session_id(session);
    }
    if args.keep_expiry {
        put = put.keep_expiry();
    }

    write(connection, with_deadline(put, args.expires_in, args.expires_at)).await
}

async fn expire(connection: &Connection, args: KvExpireArgs) -> Result<(), Failure> {
    let mut put = connection.client()?.kv().persist(bytes(&args.key));
    if let Some(revision) = args.if_match {
        put = put.if_match(revision);
    }
    write(connection, with_deadline(put, args.duration, args.at)).await
}

fn with_deadline(put: Put, expires_in: Option<Span>, expires_at: Option<Instant>) -> Put {
    match (expires_in, expires_at) {
        (Some(span), _) => put.expires_in(span.into()),
        (None, Some(time)) => put.expires_at(time),
        (None, None) => put,
    }
}

/// Sends a put, and prints its result.
async fn write(connection: &Connection, put: Put) -> Result<(), Failure> {
    let done = put.await?;
    let mut fields = vec![
        ("revision", done.revision.to_string()),
        ("version", done.version.to_string()),
        ("key", readable(done.key.as_bytes())),
    ];
    fields.extend(done.session.map(|session| ("session", session.to_string())));
    connection.output().item(&done, &fields)
}

async fn delete(connection: &Connection, args: KvDeleteArgs) -> Result<(), Failure> {
    let kv = connection.client()?.kv();
    let done = match (args.key, args.prefix) {
        (Some(key), _) => {
            let mut delete = kv.delete(bytes(&key)).comment(args.comment.text());
            if let Some(revision) = args.if_match {
                delete = delete.if_match(revision);
            }
            let done = delete.await?;
            if done.deleted == 0 {
                return Err(not_found(bytes(&key)));
            }
            done
        }
        (None, prefix) => kv.delete_prefix(prefix.unwrap_or_default()).comment(args.comment.text()).await?,
    };
    let fields = [("deleted", done.deleted.to_string()), ("revision", done.revision.to_string())];
    connection.output().item(&done, &fields)
}
