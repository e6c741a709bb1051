//! The `queue purge`, `queue expedite` and `queue redrive` commands. Each counts its messages, and then acts on those.

use coracle_client::api::queue::{Count, MessageCount, MessageState, SkipReason};
use coracle_client::{Error, MessageSearch};

use super::apply_if_some;
use super::selector::{MessageStateArg, SelectorArgs, with_state};
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::exit::{CONDITION_FAILED, Failure, NOT_FOUND};

const DEAD_LETTER_SUFFIX: &str = ".dead";

#[derive(Debug, clap::Args)]
pub struct BulkArgs {
    /// Name of the queue
    queue: String,
    #[command(flatten)]
    selector: SelectorArgs,
    /// Print the number of messages that would be affected, and change nothing
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, clap::Args)]
pub struct PurgeArgs {
    #[command(flatten)]
    bulk: BulkArgs,
    /// State of the messages
    #[arg(long, value_enum)]
    state: Option<MessageStateArg>,
}

#[derive(Debug, clap::Args)]
pub struct ExpediteArgs {
    #[command(flatten)]
    bulk: BulkArgs,
    /// ID of the message, from `peek --state delayed`
    #[arg(required_unless_present_any = ["all", "selector"], conflicts_with_all = ["all", "selector", "dry_run"])]
    id: Option<String>,
    /// Expedite all delayed messages, including those that were sent with --delay
    #[arg(long)]
    all: bool,
}

#[derive(Debug, clap::Args)]
pub struct RedriveArgs {
    #[command(flatten)]
    bulk: BulkArgs,
    /// Queue to move the messages to [default: the queue in which they failed]
    #[arg(long, value_name = "QUEUE")]
    to: Option<String>,
    /// ID of a dead letter to move, from `peek --state dead`; can be repeated [default: all dead letters]
    #[arg(long = "id", value_name = "ID", conflicts_with_all = ["selector", "dry_run"])]
    ids: Vec<String>,
}

pub async fn purge(connection: &Connection, PurgeArgs { bulk, state }: PurgeArgs) -> Result<(), Failure> {
    let narrow = |search| apply_if_some(search, state, with_state);
    bulk.run(connection, "purged", narrow, async |search| search.purge().await).await
}

pub async fn expedite(
    connection: &Connection,
    ExpediteArgs { bulk, id, .. }: ExpediteArgs,
) -> Result<(), Failure> {
    let Some(id) = id else {
        let narrow = |search: MessageSearch| search.state(MessageState::Delayed);
        return bulk.run(connection, "expedited", narrow, async |search| search.expedite().await).await;
    };

    let done = connection.client()?.queue(&bulk.queue).expedite(&id).await?;
    connection.output().item(&done, &[("expedited", done.count.to_string())])?;
    if done.count == 0 {
        report!(
            "coracle: no delayed message has this ID; `queue peek` shows what a message waits for id={id}"
        );
        return Err(Failure::Exit(NOT_FOUND));
    }
    Ok(())
}

pub async fn redrive(
    connection: &Connection,
    RedriveArgs { bulk, to, ids }: RedriveArgs,
) -> Result<(), Failure> {
    if !ids.is_empty() {
        return redrive_ids(connection, &bulk.queue, &ids, to.as_deref()).await;
    }

    let holds_dead_letters = bulk.queue.ends_with(DEAD_LETTER_SUFFIX);
    let narrow = |search: MessageSearch| if holds_dead_letters { search } else { search.dead() };
    bulk.run(connection, "redriven", narrow, async |search| search.redrive(to.as_deref()).await).await
}

impl BulkArgs {
    /// `narrow` adds the command's own conditions, and `verb` says what `act` does to a message.
    async fn run(
        self,
        connection: &Connection,
        verb: &str,
        narrow: impl FnOnce(MessageSearch) -> MessageSearch,
        act: impl AsyncFnOnce(MessageSearch) -> Result<Count, Error>,
    ) -> Result<(), Failure> {
        let search = narrow(self.selector.apply(connection.client()?.queue(&self.queue).search()));
        let counted = search.count().await?;
        if self.dry_run {
            return print_count(connection, &counted);
        }

        let in_flight = if counted.in_flight > 0 { ", except while they are in flight" } else { "" };
        report!("coracle: the selected messages will be {verb}{in_flight} count={}", counted.count);
        let done = act(search.until(counted.revision)).await?;
        connection.output().item(&done, &[(verb, done.count.to_string())])
    }
}

pub fn print_count(connection: &Connection, counted: &MessageCount) -> Result<(), Failure> {
    let mut fields = vec![
        ("count", counted.count.to_string()),
        ("in flight", counted.in_flight.to_string()),
        ("revision", counted.revision.to_string()),
    ];
    fields.extend(group_fields(counted));
    connection.output().item(counted, &fields)
}

/// Returns a table row for each of the largest groups.
pub fn group_fields(counted: &MessageCount) -> impl Iterator<Item = (&'static str, String)> {
    let bound = if counted.scanned < 10_000 { "" } else { "at least " };
    let describe = move |name: &str, count| format!("{} with {bound}{count}", readable(name.as_bytes()));
    counted.groups.iter().map(move |group| ("group", describe(&group.name, group.count)))
}

/// Redrives the given dead letters, and fails if any of them was not moved.
async fn redrive_ids(
    connection: &Connection,
    queue: &str,
    ids: &[String],
    to: Option<&str>,
) -> Result<(), Failure> {
    let done = connection.client()?.queue(queue).redrive_ids(ids, to).await?;
    connection.output().item(&done, &[("redriven", done.count.to_string())])?;

    for skipped in &done.skipped {
        let why = match skipped.reason {
            SkipReason::NotFound => "there is no such dead letter; `queue peek --state dead` lists their IDs",
            SkipReason::NotReady => "it is not ready in the dead-letter queue; try again later",
            SkipReason::NoOrigin => "it was sent directly to the dead-letter queue; add --to",
            _ => "the server gave an unknown reason; upgrade this program",
        };
        report!("coracle: a message was not redriven: {why} id={}", skipped.id);
    }

    match done.skipped.first() {
        None => Ok(()),
        Some(first) if first.reason == SkipReason::NotFound => Err(Failure::Exit(NOT_FOUND)),
        Some(_) => Err(Failure::Exit(CONDITION_FAILED)),
    }
}
