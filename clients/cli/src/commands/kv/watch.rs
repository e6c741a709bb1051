//! The `kv watch` command, and the printing of watch streams that `events` and `election observe` share.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::io::Write as _;

use coracle_client::WatchUpdate;
use coracle_client::api::{Entry, EventInfo, Instant, Span};
use futures::{Stream, StreamExt};
use serde::Serialize;

use crate::commands::events::{event_details, event_subject};
use crate::commands::kv::list::truncate_value;
use crate::commands::kv::watch_exec;
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::name_args::PrefixArg;
use crate::support::output::{self, OutputFormat};

pub const EXAMPLES: &str = "Examples:
  coracle kv watch app/color                       print the value, then each change
  coracle kv watch --prefix app/ --after 41 -o ndjson
  coracle kv watch app/config -- ./reload.sh       run the script at startup and on each change
  coracle kv watch --prefix app/ --settle 1s --min 1 -- coracle kv export ./etc --prefix app/ --delete --min 1

The command gets the value on standard input, and the variables CORACLE_KV_KEY and CORACLE_KV_EXISTS (true or \
false). With --prefix, it gets all entries as JSON, and CORACLE_KV_PREFIX. Only one command runs at a time, \
always with the latest state, so intermediate changes may be skipped. \
A command that fails runs again after 1 s, 2 s, 4 s and so on, up to 30 s, unless --no-retry is given. \
The watch ends if the command cannot be started (exit code 126 or 127).";

#[derive(Debug, clap::Args)]
#[command(
    mut_arg("word", |arg| arg.index(1).value_name("KEY").help("Key to watch")),
    mut_arg("prefix", |arg| arg.help("Prefix of the keys to watch; without a value, KEY is the prefix"))
)]
pub struct KvWatchArgs {
    #[command(flatten)]
    keys: PrefixArg,
    /// Revision after which to start; the current state is not shown first
    #[arg(long, value_name = "REVISION", group = "begin")]
    after: Option<u64>,
    /// Show only new changes, without the current state
    #[arg(long, group = "begin")]
    from_now: bool,
    /// Show the current state first (the default)
    #[arg(long, group = "begin")]
    snapshot: bool,
    /// Time without changes to wait for before each run; continuous changes delay it by at most four times this
    #[arg(long, value_name = "DURATION", default_value = "0s", requires = "command")]
    pub settle: Span,
    /// Minimum number of keys; with fewer, the command does not run
    #[arg(long, value_name = "N", default_value_t = 0, requires = "command")]
    pub min: usize,
    /// Do not repeat a command that exits with a nonzero code; it runs again only after the next change
    #[arg(long, requires = "command")]
    pub no_retry: bool,
    /// Command to run on each change
    #[arg(index = 2, last = true, value_name = "CMD")]
    pub command: Vec<OsString>,
}

pub async fn run(connection: &Connection, mut args: KvWatchArgs) -> Result<(), Failure> {
    // In `kv watch -- -x`, the word after the dashes is the key.
    if args.keys.word.is_none() && args.keys.bytes()?.is_empty() && args.command.len() == 1 {
        args.keys.word = args.command.pop();
        report!(
            "coracle: treating the word after -- as the key; to run a command for all keys, use: kv watch '' --prefix -- CMD"
        );
    }

    let kv = connection.client()?.kv();
    let key = args.keys.bytes()?;
    let is_prefix = args.keys.prefix.is_some();
    let watch = match (is_prefix, key.is_empty()) {
        (true, _) => kv.watch_prefix(key),
        (false, false) => {
            super::hint_if_prefix(key);
            kv.watch(key)
        }
        (false, true) => {
            return Err(Failure::Usage("no key given: specify a key, or --prefix to watch all keys".into()));
        }
    };

    let watch = match (args.after, args.from_now) {
        (Some(revision), _) => watch.start_after(revision),
        (None, true) => watch.start_now(),
        (None, false) => watch.start_with_snapshot(),
    };

    if args.command.is_empty() {
        return print_updates(connection, watch, entry_lines).await;
    }
    if args.min > 1 && !is_prefix {
        return Err(Failure::Usage(format!(
            "one key cannot reach the minimum; use --prefix min={}",
            args.min
        )));
    }
    watch_exec::run_on_each_change(&kv, key, is_prefix, watch, &args).await
}

/// Prints updates until the stream ends or the process is interrupted.
pub async fn print_updates<I: Serialize + Clone>(
    connection: &Connection,
    mut updates: impl Stream<Item = Result<WatchUpdate<I>, coracle_client::Error>> + Unpin,
    lines: impl Fn(&I) -> String,
) -> Result<(), Failure> {
    let json = matches!(connection.output().format(), OutputFormat::Json | OutputFormat::Ndjson);
    while let Some(update) = updates.next().await {
        let mut out = std::io::stdout().lock();
        match update? {
            WatchUpdate::Change { revision, events, .. } if !json => {
                for event in &events {
                    writeln!(out, "{revision}  {}", event_line(event))?;
                }
            }
            WatchUpdate::Snapshot { items, .. } if !json => {
                for item in &items {
                    writeln!(out, "{}", lines(item))?;
                }
            }
            update => {
                output::report_stream_status(&update);
                if let Some(frame) = as_frame(update).filter(|_| json) {
                    output::line(&mut out, &frame)?;
                }
            }
        }
        out.flush()?;
    }
    Ok(())
}

/// A line of JSON output. It has the format of the server's frame.
#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum PrintedFrame<I> {
    Snapshot {
        revision: u64,
        items: Vec<I>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        more: bool,
    },
    Synced {
        revision: u64,
    },
    Change {
        revision: u64,
        time: Instant,
        events: Vec<EventInfo>,
    },
    Progress {
        revision: u64,
    },
    Gap {
        from: u64,
        to: u64,
    },
}

/// Converts an update back to its stream frame. Returns `None` for updates about the connection.
fn as_frame<I>(update: WatchUpdate<I>) -> Option<PrintedFrame<I>> {
    Some(match update {
        WatchUpdate::Snapshot { revision, items, more, .. } => {
            PrintedFrame::Snapshot { revision, items, more }
        }
        WatchUpdate::Synced { revision, .. } => PrintedFrame::Synced { revision },
        WatchUpdate::Change { revision, time, events, .. } => PrintedFrame::Change { revision, time, events },
        WatchUpdate::Progress { revision, .. } => PrintedFrame::Progress { revision },
        WatchUpdate::Gap { from, to, .. } => PrintedFrame::Gap { from, to },
        _ => return None,
    })
}

fn entry_lines(entry: &Entry) -> String {
    let value = entry.value.as_ref().map_or_default(|value| truncate_value(&value.bytes));
    format!("{}  {} = {value}", entry.mod_revision, readable(entry.key.as_bytes()))
}

fn event_line(event: &EventInfo) -> String {
    let mut line = format!("{} {}", event.op, event_subject(event));
    if let Some(value) = &event.value {
        let _ = write!(line, " = {}", truncate_value(&value.bytes));
    }
    for detail in event_details(event) {
        let _ = write!(line, "  {detail}");
    }
    line
}
