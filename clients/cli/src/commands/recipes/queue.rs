//! The `queue` command, which sends, receives and acknowledges messages, and manages queues. The commands that only
//! read are in the `inspect` submodule, and `queue work` is in `worker`. `bulk` has those that act on many messages.

mod bulk;
mod cancel;
mod config;
mod inspect;
mod receive;
mod report;
mod selector;
pub(super) mod worker;

use clap::Subcommand;
use coracle_client::api::queue::{OnBreak, Send};
use coracle_client::api::{ReceiptResults, Span, Value};
use coracle_client::{Dismissal, Fence, Nack, SendMessage};

use super::dismiss::DismissArgs;
use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::lines;
use crate::support::list_args::AttentionListArgs;
use crate::support::value_arg::{ValueArg, parse_header, parse_headers};

#[derive(Debug, Subcommand)]
pub enum QueueCommand {
    /// Send a message, or one per line of input
    #[command(
        after_help = "Examples:\n  coracle queue send mail hello\n  coracle queue send mail < letter.txt\n  \
                            coracle queue send mail --lines < addresses.txt\n  \
                            coracle queue send mail hello --group ann --delay 5m --dedup-id 7\n  \
                            coracle queue send gather part --id part-7 --generation 812 --wait 10m      send to a barrier queue, wait for its release"
    )]
    Send(QueueSendArgs),
    /// Receive messages, each with a receipt for acknowledging it
    #[command(after_help = receive::EXAMPLES)]
    Receive(receive::QueueReceiveArgs),
    /// Acknowledge messages, so that they are not delivered again
    #[command(after_help = "Example:\n  coracle queue ack mail r1:812-0.830")]
    Ack {
        /// Name of the queue
        queue: String,
        /// Receipts of the deliveries, from `receive`
        #[arg(required = true)]
        receipts: Vec<String>,
    },
    /// Requeue messages that could not be processed
    #[command(
        after_help = "Example:\n  coracle queue nack mail r1:812-0.830 --delay 1m --reason 'mail host is down'"
    )]
    Nack(QueueNackArgs),
    /// List or search messages without receiving them
    #[command(
        after_help = "Examples:\n  coracle queue peek mail\n  coracle queue peek mail --state in-flight --limit 10\n  \
                      coracle queue peek mail --state dead --contains timeout"
    )]
    Peek(inspect::QueuePeekArgs),
    /// Delete one message, in any state
    #[command(visible_alias = "rm", after_help = "Example:\n  coracle queue delete-message mail 812-0")]
    DeleteMessage {
        /// Name of the queue
        queue: String,
        /// ID of the message
        id: String,
    },
    /// Cancel the messages with a deduplication ID that wait for delivery or for a retry
    #[command(after_help = cancel::EXAMPLES)]
    Cancel(cancel::QueueCancelArgs),
    /// List queues
    #[command(after_help = "Examples:\n  coracle queue ls mail.\n  \
                            coracle queue ls --attention      only queues that have a problem or are paused")]
    Ls(AttentionListArgs),
    /// Show a queue's status, message counts and totals
    #[command(after_help = "Example:\n  coracle queue show mail")]
    Show {
        /// Name of the queue
        queue: String,
    },
    /// Show a queue's configuration, replace it with JSON, or change its flow control
    #[command(after_help = config::EXAMPLES)]
    Config(config::QueueConfigArgs),
    /// Delete a queue, including its configuration and messages
    #[command(after_help = "Example:\n  coracle queue delete mail")]
    Delete {
        /// Name of the queue
        queue: String,
    },
    /// Dismiss the problem about a queue's lost messages
    #[command(
        after_help = "Examples:\n  coracle queue dismiss mail\n  coracle queue dismiss --prefix reply-"
    )]
    Dismiss(DismissArgs),
    /// Remove all or the selected messages, except those in flight
    #[command(
        after_help = "Examples:\n  coracle queue purge mail\n  coracle queue purge mail --group ann --dry-run"
    )]
    Purge(bulk::PurgeArgs),
    /// Requeue all or the selected dead letters
    #[command(
        after_help = "Examples:\n  coracle queue redrive mail.dead\n  coracle queue redrive mail.dead --to mail2\n  \
                      coracle queue redrive mail --group ann\n  coracle queue redrive mail --id 812-0 --id 815-0"
    )]
    Redrive(bulk::RedriveArgs),
    /// End the delay or retry backoff of messages, so that they can run now
    #[command(
        visible_alias = "run-now",
        after_help = "Examples:\n  coracle queue expedite mail 812-0\n  coracle queue expedite mail --waiting-for retry\n  \
                      coracle queue expedite mail --all"
    )]
    Expedite(bulk::ExpediteArgs),
    /// Stop delivering messages until `queue resume`
    #[command(after_help = "Example:\n  coracle queue pause mail")]
    Pause {
        /// Name of the queue
        queue: String,
    },
    /// Resume delivering messages
    #[command(after_help = "Example:\n  coracle queue resume mail")]
    Resume {
        /// Name of the queue
        queue: String,
    },
    /// Release a barrier queue's current generation (--now), send it a signal (--signal), or else resume delivery
    #[command(
        after_help = "Examples:\n  coracle queue open gather --now\n  coracle queue open gather --signal go\n  \
                      coracle queue open gather --now --held locks/boss --fence 7"
    )]
    Open {
        /// Name of the queue
        queue: String,
        /// Release the current generation, regardless of its conditions
        #[arg(long, conflicts_with = "signal")]
        now: bool,
        /// Signal to send to the current generation
        #[arg(long, value_name = "NAME")]
        signal: Option<String>,
        #[command(flatten)]
        guard: GuardArgs,
    },
    /// Break the current generation of a barrier queue, without releasing it
    #[command(after_help = "Example:\n  coracle queue break gather --reason 'wrong batch' --items drop")]
    Break {
        /// Name of the queue
        queue: String,
        /// Reason for breaking the generation
        #[arg(long, value_name = "TEXT")]
        reason: String,
        /// What to do with the generation's items [default: as configured for the queue]
        #[arg(long, value_enum)]
        items: Option<OnBreakArg>,
        #[command(flatten)]
        guard: GuardArgs,
    },
    /// Run a command for each message, with the message on its standard input
    #[command(after_help = worker::EXAMPLES)]
    Work(worker::QueueWorkArgs),
}

// The options that satisfy the `guard` of a barrier queue.
#[derive(Debug, clap::Args)]
pub struct GuardArgs {
    /// Claim that the queue's guard requires, such as locks/boss
    #[arg(long, value_name = "CLAIM", requires = "fence")]
    held: Option<String>,
    /// Fencing token of the --held claim
    // This cannot be called --token, which is the global option for a bearer token.
    #[arg(long, value_name = "TOKEN", requires = "held")]
    fence: Option<u64>,
}

impl GuardArgs {
    fn into_fence(self) -> Option<Fence> {
        self.held.zip(self.fence).map(|(held, token)| Fence::new(held, token))
    }
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum OnBreakArg {
    /// Move them to the next generation; those that were sent with --generation become dead letters
    CarryOver,
    /// Make them dead letters
    DeadLetter,
    /// Delete them
    Drop,
}

impl From<OnBreakArg> for OnBreak {
    fn from(items: OnBreakArg) -> Self {
        match items {
            OnBreakArg::CarryOver => Self::CarryOver,
            OnBreakArg::DeadLetter => Self::DeadLetter,
            OnBreakArg::Drop => Self::Drop,
        }
    }
}

#[derive(Debug, clap::Args)]
pub struct QueueSendArgs {
    /// Name of the queue
    queue: String,
    #[command(flatten)]
    pub value: ValueArg,
    /// Send each line of standard input or --file as a message, in batches; blank lines are skipped
    #[arg(long, conflicts_with_all = ["content", "dedup_id", "replace", "id", "generation", "wait"])]
    lines: bool,
    /// Message group; by default, one message of a group is in flight at a time
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Priority from 0 to 9, in queues of kind priority; higher priorities are delivered first
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(0..=9))]
    priority: Option<u8>,
    /// Time before the message can be delivered
    #[arg(long, value_name = "DURATION")]
    delay: Option<Span>,
    /// Time after which the message is no longer delivered
    #[arg(long, value_name = "DURATION")]
    ttl: Option<Span>,
    /// Deduplication ID. Sends with the same ID count as one message, by default for 5 minutes; see the queue's
    /// `dedup` and `dedup_window`
    #[arg(long, value_name = "ID")]
    dedup_id: Option<String>,
    /// Replace the messages with the same --dedup-id that wait for delivery or for a retry
    #[arg(long, requires = "dedup_id")]
    replace: bool,
    /// Item ID in a barrier queue; each ID counts once per generation
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Generation of a barrier queue that the item belongs to. The item never enters another generation, so with
    /// --id it is safe to resend
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    generation: Option<u64>,
    /// How long to wait until the barrier queue releases this item's generation
    #[arg(long, value_name = "DURATION")]
    wait: Option<Span>,
    /// Header to attach to the message; can be repeated
    #[arg(long = "header", value_name = "NAME=VALUE")]
    headers: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct QueueNackArgs {
    /// Name of the queue
    queue: String,
    /// Receipts of the deliveries, from `receive`
    #[arg(required = true)]
    receipts: Vec<String>,
    #[command(flatten)]
    how: NackOptionArgs,
}

// The options of `nack`, shared by queues and subscriptions.
#[derive(Debug, clap::Args)]
pub struct NackOptionArgs {
    /// Time before the message is delivered again [default: the queue's setting]
    #[arg(long, value_name = "DURATION")]
    delay: Option<Span>,
    /// Do not count this delivery as a failed attempt
    #[arg(long)]
    uncounted: bool,
    /// Make the message a dead letter immediately, without further retries
    #[arg(long)]
    fatal: bool,
    /// Free-form description of the failure
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

impl From<NackOptionArgs> for Nack {
    fn from(how: NackOptionArgs) -> Self {
        let NackOptionArgs { delay, uncounted, fatal, reason } = how;
        Self { delay: delay.map(Into::into), uncounted, fatal, reason }
    }
}

pub async fn run(connection: &Connection, queue: QueueCommand) -> Result<(), Failure> {
    let named = |name: &str| connection.client().map(|client| client.queue(name));
    let output = connection.output();

    match queue {
        QueueCommand::Send(args) if args.lines => send_lines(connection, &args).await,
        QueueCommand::Send(args) => send(connection, args).await,
        QueueCommand::Receive(args) => receive::run(connection, args).await,
        QueueCommand::Ack { queue, receipts } => {
            print_settled(connection, &named(&queue)?.ack_all(receipts).await?)
        }
        QueueCommand::Nack(args) => {
            let QueueNackArgs { queue, receipts, how } = args;
            print_settled(connection, &named(&queue)?.nack_all(receipts, &how.into()).await?)
        }
        QueueCommand::Peek(args) => inspect::peek(connection, args).await,
        QueueCommand::DeleteMessage { queue, id } => {
            let done = named(&queue)?.remove(&id).await?;
            output.item(&done, &[("deleted", done.deleted.to_string())])
        }
        QueueCommand::Cancel(args) => cancel::run(connection, args).await,
        QueueCommand::Ls(args) => inspect::list(connection, args).await,
        QueueCommand::Show { queue } => inspect::show(connection, &queue).await,
        QueueCommand::Config(args) => config::run(connection, args).await,
        QueueCommand::Delete { queue } => {
            let done = named(&queue)?.delete().await?;
            output.item(&done, &[("deleted", done.deleted.to_string())])
        }
        QueueCommand::Dismiss(args) => {
            args.run(connection, "queues", |name| Ok(Dismissal::queue(name))).await
        }
        QueueCommand::Purge(args) => bulk::purge(connection, args).await,
        QueueCommand::Redrive(args) => bulk::redrive(connection, args).await,
        QueueCommand::Expedite(args) => bulk::expedite(connection, args).await,
        QueueCommand::Pause { queue } => print_control_result(connection, named(&queue)?.close().await?),
        QueueCommand::Resume { queue } => print_control_result(connection, named(&queue)?.open().await?),
        QueueCommand::Open { queue, now, signal, guard } => {
            let queue = named(&queue)?;
            let fence = guard.into_fence();
            let done = match signal {
                Some(signal) => queue.signal(&signal, fence.as_ref()).await?,
                None if now => queue.release(fence.as_ref()).await?,
                None => queue.open_with(fence.as_ref()).await?,
            };
            print_control_result(connection, done)
        }
        QueueCommand::Break { queue, reason, items, guard } => {
            let items = items.map(OnBreak::from);
            let queue = named(&queue)?;
            let fence = guard.into_fence();
            print_control_result(
                connection,
                queue.break_generation_with(&reason, items, fence.as_ref()).await?,
            )
        }
        QueueCommand::Work(work) => worker::run(connection, work).await,
    }
}

async fn send(connection: &Connection, args: QueueSendArgs) -> Result<(), Failure> {
    let mut message = connection.client()?.queue(&args.queue).send(args.value.read()?);
    message = apply_if_some(message, args.group, SendMessage::group);
    message = apply_if_some(message, args.priority, SendMessage::priority);
    message = apply_if_some(message, args.delay.map(Into::into), SendMessage::delay);
    message = apply_if_some(message, args.ttl.map(Into::into), SendMessage::ttl);
    let with_dedup_id = if args.replace { SendMessage::replace } else { SendMessage::dedup_id };
    message = apply_if_some(message, args.dedup_id, with_dedup_id);
    message = apply_if_some(message, args.generation, SendMessage::generation);
    message = apply_if_some(message, args.id, SendMessage::id);
    message = apply_if_some(message, args.wait.map(Into::into), SendMessage::wait);
    for text in &args.headers {
        let (name, value) = parse_header(text)?;
        message = message.header(name, value);
    }

    let sent = message.await?;
    let mut fields = vec![("id", sent.id.clone()), ("revision", sent.revision.to_string())];
    if sent.duplicate {
        fields.push(("duplicate", "of an earlier one".to_owned()));
    }
    let numbers = [("generation", sent.generation), ("ordinal", sent.ordinal), ("size", sent.size)];
    fields.extend(numbers.into_iter().filter_map(|(name, number)| Some((name, number?.to_string()))));
    fields.extend(sent.receipt.clone().map(|receipt| ("receipt", receipt)));
    connection.output().item(&sent, &fields)
}

async fn send_lines(connection: &Connection, args: &QueueSendArgs) -> Result<(), Failure> {
    let queue = connection.client()?.queue(&args.queue);
    let headers = parse_headers(&args.headers)?;
    let message = |value: Value| Send {
        group: args.group.clone(),
        priority: args.priority,
        delay: args.delay,
        ttl: args.ttl,
        headers: headers.clone(),
        ..Send::from(value)
    };

    let send_batch =
        async |values: Vec<Value>| queue.send_all(values.into_iter().map(message).collect()).await.map(drop);
    lines::send(connection, &args.value, send_batch).await
}

/// Applies an optional argument to a request builder, if it was given.
fn apply_if_some<B, T>(builder: B, given: Option<T>, apply: fn(B, T) -> B) -> B {
    match given {
        Some(given) => apply(builder, given),
        None => builder,
    }
}

/// Prints the outcome of an `ack` or `nack` for each receipt.
pub fn print_settled(connection: &Connection, settled: &ReceiptResults) -> Result<(), Failure> {
    connection.output().list(&settled.items, &["RECEIPT", "OK"], |item| {
        vec![item.receipt.clone(), if item.ok { "yes" } else { "stale" }.to_owned()]
    })
}

fn print_control_result(
    connection: &Connection,
    done: coracle_client::api::queue::Controlled,
) -> Result<(), Failure> {
    let mut fields = vec![("paused", done.paused.to_string())];
    fields.extend(done.generation.map(|generation| ("generation", generation.to_string())));
    fields.extend(done.released.map(|released| ("released", released.to_string())));
    fields.extend(done.count.map(|count| ("items", count.to_string())));
    connection.output().item(&done, &fields)
}
