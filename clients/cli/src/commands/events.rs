//! The `events` command, which streams the changes of all resource types.

use crate::commands::kv::watch::print_updates;
use crate::support::connection::Connection;
use crate::support::exit::Failure;

/// Stream the changes of all resource types
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  coracle events\n  coracle events --family locks -o ndjson")]
pub struct EventsArgs {
    /// Resource type to include, such as kv, sessions or locks [default: all]
    #[arg(long, value_name = "TYPE")]
    family: Option<String>,
    /// Prefix of the names and keys to include
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Revision after which to start [default: only new changes]
    #[arg(long, value_name = "REVISION")]
    after: Option<u64>,
}

pub async fn run(connection: &Connection, args: EventsArgs) -> Result<(), Failure> {
    let mut events = connection.client()?.events(args.family.as_deref());
    if let Some(prefix) = args.prefix {
        events = events.filter("prefix", prefix);
    }
    let watch = match args.after {
        Some(revision) => events.after(revision),
        None => events.from_now(),
    };
    print_updates(connection, watch, ToString::to_string).await
}
