//! The `queue` command, which sends, receives and acknowledges messages, and manages queues. `queue work` is in the
//! `worker` submodule.

mod worker;

use clap::Subcommand;
use coracle_client::api::queue::{Message, MessageState, OnBreak, QueueConfig};
use coracle_client::api::{SettledMany, Span};
use coracle_client::{Fence, Nack, SendMessage};

use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::curl::CurlRequest;
use crate::support::exit::{Failure, WAIT_TIMED_OUT};
use crate::support::input;
use crate::support::name_args::PrefixArg;
use crate::support::output::{self, OutputFormat};
use crate::support::value_arg::{ValueArg, parse_header};

#[derive(Debug, Subcommand)]
pub enum QueueCommand {
    /// Send a message
    #[command(
        after_help = "Examples:\n  coracle queue send mail hello\n  coracle queue send mail < letter.txt\n  \
                            coracle queue send mail hello --group ann --delay 5m --dedup-id 7\n  \
                            coracle queue send gather part --id part-7 --wait 10m      send to a barrier queue, wait for its release"
    )]
    Send(QueueSendArgs),
    /// Receive messages, each with a receipt for acknowledging it
    #[command(after_help = "Examples:\n  coracle queue receive mail --wait 20s\n  \
                            coracle queue receive mail --ack -o raw      print only the value; with --max, one per line")]
    Receive(QueueReceiveArgs),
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
    /// List messages without receiving them
    #[command(
        after_help = "Examples:\n  coracle queue peek mail\n  coracle queue peek mail --state in-flight --limit 10"
    )]
    Peek(QueuePeekArgs),
    /// Delete one message, in any state
    #[command(visible_alias = "rm", after_help = "Example:\n  coracle queue delete-message mail 812-0")]
    DeleteMessage {
        /// Name of the queue
        queue: String,
        /// ID of the message
        id: String,
    },
    /// List queues
    #[command(after_help = "Example:\n  coracle queue ls mail.")]
    Ls(PrefixArg),
    /// Show a queue's status and message counts
    #[command(after_help = "Example:\n  coracle queue show mail")]
    Show {
        /// Name of the queue
        queue: String,
    },
    /// Show a queue's configuration, or replace it with JSON
    #[command(after_help = "Examples:\n  coracle queue config mail\n  \
                            coracle queue config mail '{\"visibility\":\"1m\",\"max_deliveries\":3}'\n  \
                            coracle queue config gather '{\"kind\":\"barrier\",\"barrier\":{\"size\":10,\"strict\":true,\"finalizer\":{}}}'")]
    Config {
        /// Name of the queue
        queue: String,
        /// Complete new configuration; omitted settings are reset to their defaults. `-` reads standard input
        json: Option<String>,
    },
    /// Delete a queue, including its configuration and messages
    #[command(after_help = "Example:\n  coracle queue delete mail")]
    Delete {
        /// Name of the queue
        queue: String,
    },
    /// Remove all messages that are not in flight
    #[command(after_help = "Example:\n  coracle queue purge mail")]
    Purge {
        /// Name of the queue
        queue: String,
    },
    /// Requeue dead letters
    #[command(
        after_help = "Examples:\n  coracle queue redrive mail.dead\n  coracle queue redrive mail.dead --to mail2"
    )]
    Redrive {
        /// Name of the queue
        queue: String,
        /// Queue to move the messages to [default: the queue in which they failed]
        #[arg(long, value_name = "QUEUE")]
        to: Option<String>,
    },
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
    /// Release the current generation of a barrier queue, or send it a signal
    #[command(after_help = "Examples:\n  coracle queue open gather\n  coracle queue open gather --signal go")]
    Open {
        /// Name of the queue
        queue: String,
        /// Signal to send, instead of releasing the generation directly
        #[arg(long, value_name = "NAME")]
        signal: Option<String>,
        /// Claim that the queue's guard requires, such as locks/boss
        #[arg(long, value_name = "CLAIM", requires = "fence")]
        held: Option<String>,
        /// Fencing token of the --held claim
        // This cannot be called --token, which is the global option for a bearer token.
        #[arg(id = "fence", long, value_name = "TOKEN", requires = "held")]
        token: Option<u64>,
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
    },
    /// Run a command for each message, with the message on its standard input
    #[command(after_help = worker::EXAMPLES)]
    Work(worker::QueueWorkArgs),
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum OnBreakArg {
    /// Move them to the next generation
    CarryOver,
    /// Make them dead letters
    DeadLetter,
    /// Delete them
    Drop,
}

#[derive(Debug, clap::Args)]
pub struct QueueSendArgs {
    /// Name of the queue
    queue: String,
    #[command(flatten)]
    pub value: ValueArg,
    /// Message group; at most one message of a group is in flight at a time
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
    /// Deduplication ID; sends with the same ID within the queue's deduplication window count as one message
    #[arg(long, value_name = "ID")]
    dedup_id: Option<String>,
    /// Item ID in a barrier queue; each ID counts once per generation
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// How long to wait until the barrier queue releases this item's generation
    #[arg(long, value_name = "DURATION")]
    wait: Option<Span>,
    /// Header to attach to the message; can be repeated
    #[arg(long = "header", value_name = "NAME=VALUE")]
    headers: Vec<String>,
}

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

#[derive(Debug, clap::Args)]
pub struct QueuePeekArgs {
    /// Name of the queue
    queue: String,
    /// State of the messages to list
    #[arg(long, value_enum)]
    state: Option<MessageStateArg>,
    /// Maximum number of messages to list
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=1000))]
    limit: u64,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum MessageStateArg {
    /// Available for delivery
    Ready,
    /// Waiting behind another message of the same group
    Blocked,
    /// Waiting for a delay to end
    Delayed,
    /// Delivered, but not yet acknowledged
    InFlight,
    /// Waiting for the release of a barrier queue
    Held,
}

impl From<MessageStateArg> for MessageState {
    fn from(state: MessageStateArg) -> Self {
        match state {
            MessageStateArg::Ready => Self::Ready,
            MessageStateArg::Blocked => Self::Blocked,
            MessageStateArg::Delayed => Self::Delayed,
            MessageStateArg::InFlight => Self::InFlight,
            MessageStateArg::Held => Self::Held,
        }
    }
}

pub async fn run(connection: &Connection, queue: QueueCommand) -> Result<(), Failure> {
    let named = |name: &str| connection.client().map(|client| client.queue(name));
    let output = connection.output();
    match queue {
        QueueCommand::Send(args) => send(connection, args).await,
        QueueCommand::Receive(args) => receive(connection, args).await,
        QueueCommand::Ack { queue, receipts } => {
            print_settled(connection, &named(&queue)?.ack(receipts).await?)
        }
        QueueCommand::Nack(args) => {
            let QueueNackArgs { queue, receipts, how } = args;
            print_settled(connection, &named(&queue)?.nack(receipts, &how.into()).await?)
        }
        QueueCommand::Peek(args) => {
            let messages = named(&args.queue)?.peek(args.state.map(Into::into), args.limit).await?;
            output.list(&messages, &["ID", "STATE", "TRIES", "SENT", "GROUP", "VALUE"], message_row)
        }
        QueueCommand::DeleteMessage { queue, id } => {
            let done = named(&queue)?.remove(&id).await?;
            output.item(&done, &[("deleted", done.deleted.to_string())])
        }
        QueueCommand::Ls(prefix) => list(connection, prefix.text()?).await,
        QueueCommand::Show { queue } => show(connection, &queue).await,
        QueueCommand::Config { queue, json: None } => {
            let queue_info = named(&queue)?.show().await?;
            output.item(&queue_info.config, &[("config", serde_json::to_string(&queue_info.config)?)])
        }
        QueueCommand::Config { queue, json: Some(json) } => {
            let config: QueueConfig = input::json(&input::value(&json)?.bytes, "a configuration")?;
            let queue_info = named(&queue)?.configure(&config).await?;
            output.item(&queue_info, &[("config", serde_json::to_string(&queue_info.config)?)])
        }
        QueueCommand::Delete { queue } => {
            let done = named(&queue)?.delete().await?;
            output.item(&done, &[("deleted", done.deleted.to_string())])
        }
        QueueCommand::Purge { queue } => {
            let done = named(&queue)?.purge().await?;
            output.item(&done, &[("purged", done.count.to_string())])
        }
        QueueCommand::Redrive { queue, to } => {
            let done = named(&queue)?.redrive(to.as_deref()).await?;
            output.item(&done, &[("redriven", done.count.to_string())])
        }
        QueueCommand::Pause { queue } => print_control_result(connection, named(&queue)?.close().await?),
        QueueCommand::Resume { queue } => print_control_result(connection, named(&queue)?.open().await?),
        QueueCommand::Open { queue, signal, held, token } => {
            let fence = held.zip(token).map(|(held, token)| Fence::new(held, token));
            let queue = named(&queue)?;
            let done = match signal {
                Some(signal) => queue.signal(&signal, fence.as_ref()).await?,
                None => queue.open_with(fence.as_ref()).await?,
            };
            print_control_result(connection, done)
        }
        QueueCommand::Break { queue, reason, items } => {
            let items = items.map(|items| match items {
                OnBreakArg::CarryOver => OnBreak::CarryOver,
                OnBreakArg::DeadLetter => OnBreak::DeadLetter,
                OnBreakArg::Drop => OnBreak::Drop,
            });
            print_control_result(connection, named(&queue)?.break_generation(&reason, items).await?)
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
    message = apply_if_some(message, args.dedup_id, SendMessage::dedup_id);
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

/// Applies an optional argument to the message builder, if it was given.
fn apply_if_some<T>(
    send: SendMessage,
    given: Option<T>,
    apply: fn(SendMessage, T) -> SendMessage,
) -> SendMessage {
    match given {
        Some(given) => apply(send, given),
        None => send,
    }
}

async fn receive(connection: &Connection, args: QueueReceiveArgs) -> Result<(), Failure> {
    if connection.curl {
        return CurlRequest::new("POST", &["queues", &args.queue, "receive"])
            .with("max", Some(args.max))
            .with("visibility", args.visibility.filter(|_| !args.ack))
            .with("ack", args.ack.then_some(true))
            .wait(args.wait)
            .show(connection);
    }
    let queue = connection.client()?.queue(&args.queue);
    let mut receive = queue.receive().max(args.max).wait(args.wait.unwrap_or_default().into());
    if let Some(visibility) = args.visibility {
        receive = receive.visibility(visibility.into());
    }
    let jobs = receive.await?;
    if jobs.is_empty() {
        report!("coracle: no message is available");
        return Err(Failure::Exit(WAIT_TIMED_OUT));
    }
    let messages: Vec<Message> = jobs.iter().map(|job| job.message().clone()).collect();
    let output = connection.output();
    if output.format() == OutputFormat::Raw {
        // Print only the bodies, as they were sent. The other formats include the receipts.
        output::messages(messages.iter().map(|message| &*message.value.bytes), args.max)?;
    } else {
        output.list(&messages, &["RECEIPT", "TRIES", "VALUE"], |message| {
            let receipt = message.receipt.clone().unwrap_or_default();
            vec![receipt, message.deliveries.to_string(), readable(&message.value.bytes)]
        })?;
    }
    if args.ack {
        let receipts = jobs.iter().map(|job| job.receipt().to_owned()).collect();
        queue.ack(receipts).await?;
    }
    Ok(())
}

/// Prints the outcome of an `ack` or `nack` for each receipt.
pub fn print_settled(connection: &Connection, settled: &SettledMany) -> Result<(), Failure> {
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

fn message_row(message: &Message) -> Vec<String> {
    let state = message.state.map(|state| format!("{state:?}").to_lowercase()).unwrap_or_default();
    vec![
        message.id.clone(),
        state,
        message.deliveries.to_string(),
        message.sent.to_string(),
        message.group.as_deref().map(|group| readable(group.as_bytes())).unwrap_or_default(),
        readable(&message.value.bytes[..message.value.bytes.len().min(60)]),
    ]
}

async fn list(connection: &Connection, prefix: &str) -> Result<(), Failure> {
    let queues = connection.client()?.queues().list(prefix).await?;
    let header = ["QUEUE", "KIND", "READY", "DELAYED", "IN FLIGHT", "DEAD", "WAITING", "OLDEST", "DROPPED"];
    connection.output().list(&queues, &header, |queue| {
        vec![
            readable(queue.name.as_bytes()),
            format!("{:?}", queue.config.kind).to_lowercase(),
            (queue.ready + queue.blocked + queue.held).to_string(),
            queue.delayed.to_string(),
            queue.in_flight.to_string(),
            queue.dead.to_string(),
            queue.waiting.to_string(),
            queue.oldest_age.map(|age| age.to_string()).unwrap_or_default(),
            queue.dropped.unwrap_or(0).to_string(),
        ]
    })
}

async fn show(connection: &Connection, name: &str) -> Result<(), Failure> {
    let queue = connection.client()?.queue(name).show().await?;
    let mut fields = vec![
        ("queue", readable(queue.name.as_bytes())),
        ("kind", format!("{:?}", queue.config.kind).to_lowercase()),
        ("ready", queue.ready.to_string()),
        ("blocked", queue.blocked.to_string()),
        ("delayed", queue.delayed.to_string()),
        ("in flight", queue.in_flight.to_string()),
        ("dead", queue.dead.to_string()),
        ("waiting", queue.waiting.to_string()),
        ("oldest", queue.oldest_age.map(|age| age.to_string()).unwrap_or_default()),
    ];
    fields
        .extend(queue.dropped.map(|count| ("dropped", format!("{count} (past their ttl or the retention)"))));
    if queue.config.paused {
        fields.push(("paused", "yes".to_owned()));
    }
    if let Some(filling) = &queue.filling {
        let progress = filling.progress.clone().unwrap_or_else(|| filling.items.to_string());
        fields.push(("filling", format!("generation {} has {progress}", filling.generation)));
        let missing = filling.missing.iter().flatten().map(|id| readable(id.as_bytes()));
        fields.extend(missing.map(|id| ("missing", id)));
    }
    if let Some(draining) = &queue.draining {
        let (generation, left, size) = (draining.generation, draining.left, draining.size);
        fields.push(("draining", format!("generation {generation} has {left} of {size} left")));
    }
    connection.output().item(&queue, &fields)
}
