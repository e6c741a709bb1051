//! The `queue receive` command. Every output format has all items of a batch or broadcast.

use coracle_client::api::queue::{Message, MessageInfo};
use coracle_client::api::{ErrorCode, Span};
use coracle_client::{Job, Queue, Receive};

use super::apply_if_some;
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::curl::CurlRequest;
use crate::support::exit::{Failure, WAIT_TIMED_OUT};
use crate::support::interrupt::undo_on_signal;
use crate::support::output::{self, Output, OutputFormat};

pub const EXAMPLES: &str = "Examples:
  coracle queue receive mail --wait 20s
  coracle queue receive mail --ack -o raw      print only the value; with --max, one per line

A batch or broadcast of a barrier queue is printed with all of its items. With -o raw, each value is on a line. \
A broadcast is the latest generation, and needs no acknowledgement.";

#[derive(Debug, clap::Args)]
pub struct QueueReceiveArgs {
    /// Name of the queue
    queue: String,
    /// Maximum number of messages to receive
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
    max: u32,
    /// How long to wait for the first message [default: do not wait]
    #[arg(long, value_name = "DURATION")]
    wait: Option<Span>,
    /// Visibility timeout: how long the messages are hidden from other receivers [default: the queue's setting]
    #[arg(long, value_name = "DURATION")]
    visibility: Option<Span>,
    /// Acknowledge the messages after printing them
    #[arg(long)]
    ack: bool,
    /// Name of this receiver, shown on its messages while they are in flight
    #[arg(long, value_name = "TEXT")]
    owner: Option<String>,
}

pub async fn run(connection: &Connection, args: QueueReceiveArgs) -> Result<(), Failure> {
    if connection.curl {
        return CurlRequest::new("POST", &["queues", &args.queue, "receive"])
            .with("max", Some(args.max))
            .with("visibility", args.visibility.filter(|_| !args.ack))
            .with("ack", args.ack.then_some(true))
            .with("owner", args.owner)
            .wait(args.wait)
            .show(connection);
    }

    let client = connection.client()?;
    let queue = client.queue(&args.queue);
    let wait = args.wait.unwrap_or_default().into();
    let mut receive = queue.receive().max(args.max).wait(wait);
    if let Some(visibility) = args.visibility {
        receive = receive.visibility(visibility.into());
    }
    let receive = apply_if_some(receive, args.owner, Receive::<Queue>::owner);

    let jobs = match undo_on_signal(&client, receive).await? {
        // A broadcast has no deliveries, so the server rejects their parameters.
        Err(rejected) if rejected.error_code() == Some(ErrorCode::UnknownParameter) => {
            let items = match undo_on_signal(&client, queue.receive_broadcast(0, wait)).await? {
                Err(error) if error.error_code() == Some(ErrorCode::QueueKindMismatch) => Err(rejected),
                received => received.map(|found| found.unwrap_or_default().items),
            };
            return print(connection.output(), &items?, args.max);
        }
        jobs => jobs?,
    };

    print(connection.output(), &jobs.iter().map(with_topic).collect::<Vec<_>>(), args.max)?;
    if args.ack {
        let receipts = jobs.iter().map(|job| job.receipt().to_owned()).collect();
        queue.ack_all(receipts).await?;
    }
    Ok(())
}

/// Prints the messages, and fails if there are none.
fn print(output: Output, received: &[MessageInfo], max: u32) -> Result<(), Failure> {
    if received.is_empty() {
        report!("coracle: no message is available");
        return Err(Failure::Exit(WAIT_TIMED_OUT));
    }

    let messages = received.iter().map(|info| &info.message);
    match output.format() {
        // Print only the bodies, as they were sent. The other formats include the receipts.
        OutputFormat::Raw if messages.clone().any(is_whole_generation) => {
            let items = messages.flat_map(|it| it.items.as_deref().unwrap_or(std::slice::from_ref(it)));
            output::items(items.map(|item| &*item.value.bytes))
        }
        OutputFormat::Raw => output::messages(messages.map(|message| &*message.value.bytes), max),
        OutputFormat::Table => {
            let rows: Vec<&Message> =
                messages.flat_map(|it| std::iter::once(it).chain(it.items.iter().flatten())).collect();
            output.list(&rows, &["RECEIPT", "TRIES", "VALUE"], |message| {
                let receipt = message.receipt.clone().unwrap_or_default();
                vec![receipt, message.deliveries.to_string(), readable(&message.value.bytes)]
            })
        }
        OutputFormat::Json | OutputFormat::Ndjson => output.list(received, &[], |_| Vec::new()),
    }
}

/// Whether the message is a batch, or an item of a broadcast, which has no receipt.
fn is_whole_generation(message: &Message) -> bool {
    message.items.is_some() || message.receipt.is_none()
}

fn with_topic(job: &Job) -> MessageInfo {
    let mut info = MessageInfo::from(job.message().clone());
    info.topic = job.topic().map(str::to_owned);
    info.seq = job.seq();
    info.topic_dead = job.topic_dead().cloned();
    info.traceparent = job.traceparent().map(str::to_owned);
    info
}
