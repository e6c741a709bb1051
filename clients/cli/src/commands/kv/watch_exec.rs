//! Runs the command of `kv watch -- CMD`. The watch only triggers a read, and the command gets the result of that read.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use coracle_client::api::Entry;
use coracle_client::{Error, Kv, WatchUpdate, Watcher};

use super::watch::KvWatchArgs;
use crate::supervisor::SupervisedCommand;
use crate::support::connection::retry_while_unavailable;
use crate::support::exit::{Failure, NO_SUCH_COMMAND, NOT_EXECUTABLE};
use crate::support::output;
use crate::support::reload::Reloads;
use crate::support::settle::{MinimumItems, next_settled};

pub async fn run_on_each_change(
    kv: &Kv,
    key: &[u8],
    is_prefix: bool,
    mut watch: Watcher<Entry>,
    args: &KvWatchArgs,
) -> Result<(), Failure> {
    let mut reloads = Reloads::new(!args.no_retry);
    let mut read_at = 0;
    let mut minimum = MinimumItems::new("keys", args.min);

    while next_settled(&mut watch, args.settle, reloads.retry_at(), |update| {
        Ok(needs_read(&update?, read_at))
    })
    .await?
    {
        let (entries, revision) = retry_while_unavailable(|| read(kv, key, is_prefix)).await?;
        read_at = revision;

        let is_due = reloads.is_due(&entries);
        if minimum.admits(entries.len()) && is_due {
            let code = execute(OsStr::from_bytes(key), is_prefix, &entries, &args.command).await?;
            reloads.record(entries, code);
        }
    }
    Ok(())
}

/// Returns whether an update can make the entries that were read at `read_at` out of date.
fn needs_read(update: &WatchUpdate<Entry>, read_at: u64) -> bool {
    output::report_stream_status(update);
    match update {
        WatchUpdate::Snapshot { more, .. } => !more,
        WatchUpdate::Change { revision, .. } => *revision > read_at,
        _ => false,
    }
}

/// Reads the current entries. Also returns a revision up to which they reflect all changes.
async fn read(kv: &Kv, key: &[u8], is_prefix: bool) -> Result<(Vec<Entry>, u64), Error> {
    if is_prefix {
        let list = kv.list(key).limit(1000).read_all().await?;
        return Ok((list.items.into_iter().map(Entry::from).collect(), list.revision));
    }
    let entry = kv.get(key).await?;
    let revision = entry.as_ref().map_or(0, |entry| entry.mod_revision);
    Ok((entry.into_iter().collect(), revision))
}

/// Runs the command, and returns its exit code. Fails if it cannot be started.
async fn execute(key: &OsStr, is_prefix: bool, entries: &[Entry], argv: &[OsString]) -> Result<u8, Failure> {
    let mut input = Vec::new();
    if is_prefix {
        output::line(&mut input, &entries)?;
    } else if let [Entry { value: Some(value), .. }] = entries {
        input.extend_from_slice(&value.bytes);
    }
    let end = SupervisedCommand::new(argv)
        .env(if is_prefix { "CORACLE_KV_PREFIX" } else { "CORACLE_KV_KEY" }, key)
        .env("CORACLE_KV_EXISTS", (!entries.is_empty()).to_string())
        .input(input)
        .run()
        .await?;
    match end.code() {
        code @ (NOT_EXECUTABLE | NO_SUCH_COMMAND) => Err(Failure::Exit(code)),
        code => Ok(code),
    }
}
