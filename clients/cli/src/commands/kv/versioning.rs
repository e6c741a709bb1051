//! The `kv versioning` command, which manages versioned prefixes and purges their versions.

use std::ffi::OsString;

use clap::Subcommand;
use coracle_client::api::{Deleted, Span, VersionPolicy};

use crate::commands::kv::versions::ScopeArgs;
use crate::support::bytes_arg::{bytes, readable};
use crate::support::connection::Connection;
use crate::support::exit::{Failure, NOT_FOUND};

const SET_EXAMPLES: &str = "Examples:
  coracle kv versioning set config/
  coracle kv versioning set config/ --keep 100 --keep-deleted 90d

Settings that you do not specify are kept. Lowering one removes the excess versions. Versioned prefixes must not overlap.";

const PURGE_EXAMPLES: &str = "Examples:
  coracle kv versioning purge config/password
  coracle kv versioning purge --prefix config/old/

To remove a secret, overwrite or delete its key first, and run `coracle compact --keep 0` after the purge. \
Until the compaction, the old value stays in the history. Backups from before the purge keep it.";

#[derive(Debug, Subcommand)]
pub enum VersioningCommand {
    /// Keep the last versions of each key under a prefix, or change how many
    #[command(after_help = SET_EXAMPLES)]
    Set(VersioningSetArgs),
    /// List the versioned prefixes
    #[command(visible_alias = "list", after_help = "Example:\n  coracle kv versioning ls")]
    Ls,
    /// Stop keeping versions under a prefix, and remove them; the keys stay
    #[command(visible_alias = "rm", after_help = "Example:\n  coracle kv versioning delete config/")]
    Delete {
        /// Versioned prefix
        prefix: OsString,
    },
    /// Remove all versions of a key or a prefix except the current ones
    #[command(after_help = PURGE_EXAMPLES)]
    Purge(ScopeArgs),
}

#[derive(Debug, clap::Args)]
pub struct VersioningSetArgs {
    /// Prefix whose keys keep versions
    prefix: OsString,
    /// Number of versions per key, including the current one [default for a new prefix: 20]
    #[arg(long, value_name = "N")]
    keep: Option<u64>,
    /// Time for which a deleted key keeps its versions [default for a new prefix: 30d]
    #[arg(long, value_name = "DURATION")]
    keep_deleted: Option<Span>,
}

pub async fn run(connection: &Connection, command: VersioningCommand) -> Result<(), Failure> {
    let kv = connection.client()?.kv();
    match command {
        VersioningCommand::Set(args) => set(connection, args).await,
        VersioningCommand::Ls => {
            let header = ["PREFIX", "KEEP", "KEEP DELETED", "COMPLETE SINCE"];
            let row = |policy: &VersionPolicy| fields(policy).map(|(_, value)| value).into();
            connection.output().list(&kv.version_policies().await?, &header, row)
        }
        VersioningCommand::Delete { prefix } => {
            let done = kv.delete_version_policy(bytes(&prefix)).await?;
            if done.deleted == 0 {
                let message = format!("versioned prefix not found prefix={}", readable(bytes(&prefix)));
                return Err(Failure::Coded(NOT_FOUND, message));
            }
            print_deleted(connection, &done)
        }
        VersioningCommand::Purge(scope) => {
            let versions = scope.versions(connection)?;
            let purged = versions.purge().await?;
            if purged.deleted == 0 {
                scope.require_known(&versions).await?;
            }
            print_deleted(connection, &purged)
        }
    }
}

async fn set(connection: &Connection, args: VersioningSetArgs) -> Result<(), Failure> {
    let kv = connection.client()?.kv();
    let prefix = bytes(&args.prefix);

    let mut set = kv.set_version_policy(prefix);
    if let Some(keep) = args.keep {
        set = set.keep(keep);
    }
    if let Some(time) = args.keep_deleted {
        set = set.keep_deleted(time.into());
    }

    let policy = set.await?;
    connection.output().item(&policy, &fields(&policy))
}

fn fields(policy: &VersionPolicy) -> [(&'static str, String); 4] {
    [
        ("prefix", readable(policy.prefix.as_bytes())),
        ("keep", policy.keep.to_string()),
        ("keep deleted", policy.keep_deleted.to_string()),
        ("complete since", policy.complete_since.to_string()),
    ]
}

fn print_deleted(connection: &Connection, done: &Deleted) -> Result<(), Failure> {
    let fields = [("deleted", done.deleted.to_string()), ("revision", done.revision.to_string())];
    connection.output().item(done, &fields)
}
