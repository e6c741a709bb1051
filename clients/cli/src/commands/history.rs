//! The `history` command, which lists past events.

use coracle_client::api::{HistoryEvent, Instant};

use crate::commands::events::{ObjectFilterArgs, event_details, event_subject};
use crate::commands::kv::list::truncate_value;
use crate::support::connection::Connection;
use crate::support::exit::Failure;

const EXAMPLES: &str = "Examples:
  coracle history --family locks --name deploy               who held this lock
  coracle history --family locks --name deploy --until 2026-11-22T03:12Z
                                                             who held it at that time
  coracle history --family queues --name mail --item 812-0   what happened to this message
  coracle history --principal user:ann --op put,delete

The history covers 24 hours or 2GiB by default, whichever is less; see --history-age of `coracle serve`.";

/// List past events, newest first
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct HistoryArgs {
    #[command(flatten)]
    objects: ObjectFilterArgs,
    /// Message, instance, member or subscription whose events to include, or the group or deduplication ID of messages
    #[arg(long, value_name = "ITEM")]
    item: Option<String>,
    /// Operations to include, separated by commas, such as acquired or broken [default: all]
    #[arg(long, value_name = "OP", value_delimiter = ',')]
    op: Vec<String>,
    /// User or token whose changes to include, such as user:ann or token:ci
    #[arg(long, value_name = "PRINCIPAL")]
    principal: Option<String>,
    /// Time of the newest events to include, such as 2026-11-22T03:12Z or '2026-11-22 04:12 +01:00' [default: now]
    #[arg(long, value_name = "TIME", value_parser = Instant::parse_input)]
    until: Option<Instant>,
    /// Maximum number of events
    #[arg(long, value_name = "N", default_value = "100")]
    limit: std::num::NonZeroUsize,
}

pub async fn run(connection: &Connection, args: HistoryArgs) -> Result<(), Failure> {
    let ops: Vec<_> = args.op.iter().map(String::as_str).collect();
    let mut search = connection.client()?.history().families(&args.objects.families()).ops(&ops);
    if let Some(prefix) = &args.objects.prefix {
        search = search.prefix(prefix);
    }
    if let Some(name) = &args.objects.name {
        search = search.name(name);
    }
    if let Some(item) = &args.item {
        search = search.item(item);
    }
    if let Some(principal) = &args.principal {
        search = search.principal(principal);
    }
    if let Some(until) = args.until {
        search = search.until(until);
    }

    let history = search.limit(args.limit.get()).await?;
    connection.output().list(&history.items, &["REVISION", "TIME", "OP", "OBJECT", "DETAILS"], row)?;

    if history.next_cursor.is_some() {
        report!("coracle: stopped at {} events; raise --limit to search older ones", args.limit);
    } else if history.compact_revision > 0 {
        let since = history.since.map_or_default(|since| format!(", before {since},"));
        report!(
            "coracle: the events up to revision {}{since} are no longer retained",
            history.compact_revision
        );
    }
    Ok(())
}

fn row(HistoryEvent { revision, time, event, .. }: &HistoryEvent) -> Vec<String> {
    let value = event.value.iter().map(|value| format!("value={}", truncate_value(&value.bytes)));
    let details: Vec<_> = value.chain(event_details(event)).collect();
    vec![revision.to_string(), time.to_string(), event.op.clone(), event_subject(event), details.join("  ")]
}
