//! The `queue ls`, `queue show` and `queue peek` commands, which read queues and messages without changing them.

use coracle_client::MessageSearch;
use coracle_client::api::queue::{MessageInfo, QueueInfo, Totals, WaitingFor};

use super::report::QueueReport;
use super::selector::{MessageStateArg, SelectorArgs, with_state};
use super::{apply_if_some, bulk};
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::list_args::AttentionListArgs;
use crate::support::output::json_name;

/// The number of bytes of a value that a table shows, unless `--preview` is given.
const TABLE_VALUE_BYTES: usize = 60;

#[derive(Debug, clap::Args)]
pub struct QueuePeekArgs {
    /// Name of the queue
    queue: String,
    /// State of the messages to list
    #[arg(long, value_enum)]
    state: Option<MessageStateArg>,
    /// ID of the message, or the ID that a dead letter had in its original queue
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    #[command(flatten)]
    selector: SelectorArgs,
    /// Print only the number of messages, and their largest groups
    #[arg(long, conflicts_with_all = ["id", "preview", "limit"])]
    count: bool,
    /// Maximum number of bytes to fetch and show of each value
    #[arg(long, value_name = "BYTES")]
    preview: Option<u64>,
    /// Maximum number of messages to list
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1000))]
    limit: u64,
}

pub async fn peek(connection: &Connection, args: QueuePeekArgs) -> Result<(), Failure> {
    let mut search = args.selector.apply(connection.client()?.queue(&args.queue).search());
    search = apply_if_some(search, args.state, with_state);
    if args.count {
        return bulk::print_count(connection, &search.count().await?);
    }

    search = apply_if_some(search.limit(args.limit), args.id, MessageSearch::id);
    search = apply_if_some(search, args.preview, MessageSearch::preview);
    let value_bytes = if args.preview.is_some() { usize::MAX } else { TABLE_VALUE_BYTES };
    let messages = search.await?;

    let optional: Vec<_> = OPTIONAL_COLUMNS.iter().filter(|it| messages.iter().any(it.is_needed)).collect();
    let mut header = vec!["ID", "STATE", "TRIES", "SENT", "GROUP", "OWNER", "REASON"];
    header.extend(optional.iter().map(|column| column.title));
    header.push("VALUE");
    connection.output().list(&messages, &header, |found| message_row(found, &optional, value_bytes))
}

/// A column that a table has only if one of its messages needs it.
struct OptionalColumn {
    title: &'static str,
    is_needed: fn(&MessageInfo) -> bool,
    cell: fn(&MessageInfo) -> Option<String>,
}

const OPTIONAL_COLUMNS: &[OptionalColumn] = &[
    OptionalColumn {
        title: "WAITING FOR",
        is_needed: |found| found.waiting_for.is_some_and(is_flow_limit),
        cell: |found| found.waiting_for.map(json_name),
    },
    OptionalColumn {
        title: "DEDUP ID",
        is_needed: |found| found.dedup_id.is_some(),
        cell: |found| found.dedup_id.as_ref().map(|id| readable(id.as_bytes())),
    },
    OptionalColumn {
        title: "TRACE",
        is_needed: |found| found.traceparent.is_some(),
        cell: |found| Some(found.traceparent.as_ref()?.split('-').nth(1)?.to_owned()),
    },
    OptionalColumn {
        title: "TOPIC",
        is_needed: |found| found.topic.is_some(),
        cell: |found| found.topic.as_ref().map(|topic| readable(topic.as_bytes())),
    },
];

/// Whether the reason is a limit of flow control. Tables show `waiting_for` only then, so that scripts can rely on
/// the output for other queues.
fn is_flow_limit(reason: WaitingFor) -> bool {
    matches!(reason, WaitingFor::MaxInFlight | WaitingFor::Rate)
}

/// Builds a message's table row. A dead letter shows the deliveries, group and reason from its original queue.
fn message_row(found: &MessageInfo, optional: &[&OptionalColumn], value_bytes: usize) -> Vec<String> {
    let message = &found.message;
    let dead = found.message.dead.as_ref();
    let text = |text: Option<&String>| text.map_or_default(|text| readable(text.as_bytes()));
    let reason = dead.map(|dead| &dead.reason).or(found.topic_dead.as_ref().map(|dead| &dead.reason));
    let mut row = vec![
        message.id.clone(),
        message.state.map_or_default(|state| format!("{state:?}").to_lowercase()),
        dead.map_or(message.deliveries, |dead| dead.deliveries).to_string(),
        message.sent.to_string(),
        text(message.group.as_ref().or(dead.and_then(|dead| dead.group.as_ref()))),
        text(found.owner.as_ref()),
        text(message.reason.as_ref().or(reason)),
    ];
    row.extend(optional.iter().map(|column| (column.cell)(found).unwrap_or_default()));
    row.push(readable(&message.value.bytes[..message.value.bytes.len().min(value_bytes)]));
    row
}

pub async fn list(connection: &Connection, args: AttentionListArgs) -> Result<(), Failure> {
    let header = [
        "QUEUE",
        "KIND",
        "READY",
        "DELAYED",
        "IN FLIGHT",
        "DEAD",
        "WAITING",
        "OLDEST",
        "DROPPED",
        "BLOCKED",
        "HELD",
    ];
    args.print(connection, connection.client()?.all_queues().query(), &header, |queue| {
        vec![
            readable(queue.name.as_bytes()),
            format!("{:?}", queue.full_config().kind).to_lowercase(),
            queue.ready.to_string(),
            queue.delayed.to_string(),
            queue.in_flight.to_string(),
            queue.dead.to_string(),
            queue.waiting.to_string(),
            queue.oldest_age.map_or_default(|age| age.to_string()),
            queue.dropped.unwrap_or(0).to_string(),
            queue.blocked.to_string(),
            queue.held.to_string(),
        ]
    })
    .await
}

pub async fn show(connection: &Connection, name: &str) -> Result<(), Failure> {
    let report = QueueReport::read(&connection.client()?.queue(name)).await?;
    let queue = &report.queue;

    let mut fields = vec![
        ("queue", readable(queue.name.as_bytes())),
        ("kind", format!("{:?}", queue.full_config().kind).to_lowercase()),
        ("ready", queue.ready.to_string()),
        ("blocked", queue.blocked.to_string()),
        ("delayed", queue.delayed.to_string()),
        ("in flight", queue.in_flight.to_string()),
        ("dead", queue.dead.to_string()),
        ("waiting", queue.waiting.to_string()),
        ("oldest", queue.oldest_age.map_or_default(|age| age.to_string())),
    ];
    fields
        .extend(queue.dropped.map(|count| ("dropped", format!("{count} (past their ttl or the retention)"))));
    fields.extend(
        queue.overdue_since.map(|since| ("overdue", format!("a message is in flight since {since}"))),
    );
    if let Some(Totals { sent, acked, failed, dead, since, .. }) = queue.totals {
        fields.push((
            "totals",
            format!("{sent} sent, {acked} acked, {failed} failed, {dead} dead since {since}"),
        ));
    }
    fields.extend(report.fields());

    if queue.full_config().paused {
        fields.push(("paused", "yes".to_owned()));
    }
    fields.extend(queue.ttl.map(|ttl| ("ttl", ttl.to_string())));
    fields.extend(flow_fields(queue));

    if let Some(filling) = &queue.filling {
        let progress = filling.progress.clone().unwrap_or_else(|| filling.items.to_string());
        fields.push(("filling", format!("generation {} has {progress}", filling.generation)));
        let missing = filling.missing.iter().flatten().map(|id| readable(id.as_bytes()));
        fields.extend(missing.map(|id| ("missing", id)));
    }
    if let Some(draining) = &queue.draining {
        let generation = draining.generation;
        let left = draining.left;
        let size = draining.size;
        fields.push(("draining", format!("generation {generation} has {left} of {size} left")));
    }

    connection.output().item(&report, &fields)
}

/// Returns the settings of flow control that differ from their defaults, and what keeps the ready messages waiting.
fn flow_fields(queue: &QueueInfo) -> impl Iterator<Item = (&'static str, String)> {
    let limit = |limit: u32| if limit == 0 { "unlimited".to_owned() } else { limit.to_string() };
    let fields = [
        ("order", queue.order.map(json_name)),
        ("group concurrency", queue.group_concurrency.map(limit)),
        ("max in flight", queue.max_in_flight.map(limit)),
        ("rate", queue.rate.map(|rate| rate.to_string())),
        ("burst", queue.burst.map(|burst| burst.to_string())),
        ("dedup", queue.dedup.map(json_name)),
        ("waiting for", queue.waiting_for.filter(|reason| is_flow_limit(*reason)).map(json_name)),
        ("next delivery", queue.next_delivery.map(|time| time.to_string())),
    ];
    fields.into_iter().filter_map(|(name, value)| Some((name, value?)))
}
