//! The `queue cancel` command, which deletes waiting messages by their deduplication ID and reports what remains.

use crate::support::connection::Connection;
use crate::support::exit::{CONDITION_FAILED, Failure, NOT_FOUND};

pub const EXAMPLES: &str = "Examples:
  coracle queue cancel mail reminder-7
  coracle queue cancel mail reminder-7 --ensure && echo 'it will not run'

A message that is in flight is not canceled, and counts in `remaining`. A dead letter does not count, although a redrive \
runs it. Without --ensure, the exit code is 3 if \
nothing was canceled, and otherwise 0.";

#[derive(Debug, clap::Args)]
pub struct QueueCancelArgs {
    /// Name of the queue
    queue: String,
    /// The --dedup-id with which the messages were sent
    dedup_id: String,
    /// Exit with 0 if no message with the ID is left, even if none was canceled, and with 4 if one may still run
    #[arg(long)]
    ensure: bool,
}

pub async fn run(connection: &Connection, args: QueueCancelArgs) -> Result<(), Failure> {
    let QueueCancelArgs { queue, dedup_id, ensure } = args;
    let done = connection.client()?.queue(queue).cancel_waiting(&dedup_id).await?;

    let mut fields = vec![("deleted", done.deleted.to_string())];
    fields.extend(done.remaining.map(|count| ("remaining", count.to_string())));
    if done.deleted > 0 || done.remaining.is_some() {
        connection.output().item(&done, &fields)?;
    }

    match done.remaining {
        Some(count @ 1..) => {
            report!("coracle: a message with this ID may still run remaining={count} dedup_id={dedup_id:?}");
        }
        _ if done.deleted == 0 && !ensure => {
            report!("coracle: no waiting message has this ID dedup_id={dedup_id:?}");
        }
        _ => {}
    }

    if ensure && done.remaining != Some(0) {
        Err(Failure::Exit(CONDITION_FAILED))
    } else if !ensure && done.deleted == 0 {
        Err(Failure::Exit(NOT_FOUND))
    } else {
        Ok(())
    }
}
