//! The `topic` command, which publishes and streams messages, and manages topics. Durable subscriptions are in the
//! `subscription` submodule.

mod forwarding;
mod patterns;
mod subscription;

use std::io::Write;

use clap::Subcommand;
use coracle_client::api::{
    ByteSize, Instant, Overflow, PublishItem, Span, Topic as TopicInfo, TopicConfig, TopicMessage, Value,
};
use coracle_client::{Dismissal, MessageUpdate, Messages, Subscribe};
use futures::StreamExt;

use super::dismiss::DismissArgs;
use crate::commands::kv::list::truncate_value;
use crate::commands::recipes::topic::subscription::SubscriptionCommand;
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::lines;
use crate::support::list_args::AttentionListArgs;
use crate::support::output::{self, OutputFormat};
use crate::support::value_arg::{ValueArg, parse_header, parse_headers};

#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// Publish a message, or one per line of input
    #[command(after_help = "Examples:\n  coracle topic pub orders.paid 4711\n  \
                            coracle topic pub orders.paid --lines < orders.ndjson\n  \
                            coracle topic pub settings red --about color      publish with the message key color\n  \
                            coracle topic pub orders.paid < order.json --content-type application/json")]
    Pub(TopicPubArgs),
    /// Stream the messages of a topic or pattern
    #[command(
        after_help = "Examples:\n  coracle topic sub orders.paid\n  coracle topic sub 'orders.*' --from first\n  \
                            coracle topic sub orders.paid --after 41 -o ndjson\n  coracle topic sub orders.paid -o raw      print only the bodies"
    )]
    Sub(TopicSubArgs),
    /// List topics, and patterns that have subscriptions
    #[command(after_help = "Examples:\n  coracle topic ls orders.\n  \
                            coracle topic ls --attention      only those with a subscription that lags or has dead letters")]
    Ls(AttentionListArgs),
    /// Show a topic's message counts and retention limits
    #[command(after_help = "Example:\n  coracle topic show orders.paid")]
    Show {
        /// Name of the topic
        topic: String,
    },
    /// Show or change a topic's retention limits; limits that you do not specify are kept
    #[command(
        after_help = "Examples:\n  coracle topic config orders.paid --max-age 1h --max-messages 10000\n  \
                            coracle topic config settings --max-per-key 1      keep only the latest message for each key"
    )]
    Config(TopicConfigArgs),
    /// Dismiss the problem about a subscription's lost messages
    #[command(after_help = "Example:\n  coracle topic dismiss orders --subscription billing")]
    Dismiss {
        #[command(flatten)]
        problems: DismissArgs,
        /// Subscription of the named topic or pattern
        #[arg(long, value_name = "NAME", conflicts_with_all = ["prefix", "unlisted"])]
        subscription: Option<String>,
    },
    /// Delete a topic, including its messages, limits and subscriptions
    #[command(after_help = "Example:\n  coracle topic delete orders.paid")]
    Delete {
        /// Name of the topic
        topic: String,
    },
    /// Manage and receive from durable subscriptions, which redeliver each message until it is acknowledged
    #[command(subcommand)]
    Subscription(SubscriptionCommand),
}

#[derive(Debug, clap::Args)]
pub struct TopicPubArgs {
    /// Name of the topic
    topic: String,
    #[command(flatten)]
    pub value: ValueArg,
    /// Publish each line of standard input or --file as a message, in batches; blank lines are skipped
    #[arg(long, conflicts_with_all = ["content", "expect_last_seq"])]
    lines: bool,
    /// Message key, used by --max-per-key retention and by subscription filters
    #[arg(long, value_name = "KEY")]
    about: Option<String>,
    /// Time after which the message is deleted
    #[arg(long, value_name = "DURATION")]
    ttl: Option<Span>,
    /// Expected last sequence number: publish only if it matches. 0 means that nothing has been published to the topic
    #[arg(long, value_name = "SEQ")]
    expect_last_seq: Option<u64>,
    /// Header to attach to the message; can be repeated
    #[arg(long = "header", value_name = "NAME=VALUE")]
    headers: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct TopicSubArgs {
    /// Topic name, or a pattern in which `*` matches one dot-separated part and `>` matches the rest
    topic: String,
    /// Where to start: new, first, last, or a time
    #[arg(long, value_name = "START", default_value = "new", conflicts_with = "after")]
    from: TopicStartArg,
    /// Position after which to start: a sequence number for a topic, or a revision for a pattern
    #[arg(long, value_name = "POSITION")]
    after: Option<u64>,
}

#[derive(Debug, Clone)]
enum TopicStartArg {
    New,
    First,
    Last,
    Time(Instant),
}

impl std::str::FromStr for TopicStartArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(match text {
            "new" => Self::New,
            "first" => Self::First,
            "last" => Self::Last,
            _ => Self::Time(
                text.parse()
                    .map_err(|_| "expected new, first, last, or a time such as 2026-11-22T05:40:11Z")?,
            ),
        })
    }
}

#[derive(Debug, clap::Args)]
pub struct TopicConfigArgs {
    /// Name of the topic
    topic: String,
    /// Age at which messages are removed, even if a subscription still needs them; 0 means no limit [default: handled
    /// messages are removed after 24h]
    #[arg(long, value_name = "DURATION")]
    max_age: Option<Span>,
    /// Maximum total size of bodies, keys and headers, plus 256 bytes per message; 0 means no limit [default:
    /// handled messages are removed beyond 64MiB]
    #[arg(long, value_name = "SIZE")]
    max_bytes: Option<ByteSize>,
    /// Maximum number of retained messages; 0 means no limit
    #[arg(long, value_name = "N")]
    max_messages: Option<u64>,
    /// Number of newest messages to retain for each key; 0 means no limit
    #[arg(long, value_name = "N")]
    max_per_key: Option<u64>,
    /// Reject new messages when the topic is full of messages that a subscription still needs
    #[arg(long)]
    reject: bool,
    /// With --reject, whether handled messages also stay and count towards the limits [default: false]
    #[arg(long, value_name = "BOOL")]
    keep_handled: Option<bool>,
    /// Drop the oldest messages when the topic is full (the default)
    #[arg(long, conflicts_with = "reject")]
    drop_oldest: bool,
    /// Reset the settings that you do not specify to their defaults
    #[arg(long)]
    reset: bool,
}

pub async fn run(connection: &Connection, topic: TopicCommand) -> Result<(), Failure> {
    let named = |name: &str| connection.client().map(|client| client.topic(name));
    let output = connection.output();

    match topic {
        TopicCommand::Pub(args) if args.lines => publish_lines(connection, &args).await,
        TopicCommand::Pub(args) => publish(connection, args).await,
        TopicCommand::Sub(args) => {
            let subscribe = named(&args.topic)?.subscribe();
            print(connection, start_stream(subscribe, &args)).await
        }
        TopicCommand::Ls(args) => {
            let query = connection.client()?.topics().query();
            let header = ["TOPIC", "MESSAGES", "BYTES", "LAST SEQ", "SUBSCRIPTIONS"];
            args.print(connection, query, &header, |topic| {
                vec![
                    readable(topic.name.as_bytes()),
                    topic.messages.to_string(),
                    topic.bytes.to_string(),
                    topic.last_seq.to_string(),
                    all_subscriptions(topic),
                ]
            })
            .await
        }
        TopicCommand::Show { topic } => print_topic(connection, &named(&topic)?.show().await?),
        TopicCommand::Config(args) => configure(connection, args).await,
        TopicCommand::Dismiss { problems, subscription } => {
            let missing = || Failure::Usage("name the subscription with --subscription".to_owned());
            let named = |topic: &str| Ok(Dismissal::subscription(topic, &subscription.ok_or_else(missing)?));
            problems.run(connection, "topics", named).await
        }
        TopicCommand::Delete { topic } => {
            let done = named(&topic)?.delete().await?;
            output.item(&done, &[("messages", done.messages.to_string())])
        }
        TopicCommand::Subscription(subscription) => subscription::run(connection, subscription).await,
    }
}

async fn configure(connection: &Connection, args: TopicConfigArgs) -> Result<(), Failure> {
    let config = TopicConfig {
        max_age: args.max_age,
        max_bytes: args.max_bytes.map(|size| size.0),
        max_messages: args.max_messages,
        max_per_key: args.max_per_key,
        overflow: args
            .reject
            .then_some(Overflow::Reject)
            .or(args.drop_oldest.then_some(Overflow::DropOldest)),
        keep_handled: args.keep_handled,
    };

    let topic = connection.client()?.topic(args.topic);
    let topic_info = if args.reset {
        topic.reset_config(&["all"], &config).await?
    } else if config == TopicConfig::default() {
        topic.show().await?
    } else {
        topic.configure(&config).await?
    };
    print_topic(connection, &topic_info)
}

async fn publish(connection: &Connection, args: TopicPubArgs) -> Result<(), Failure> {
    let mut message = connection.client()?.topic(&args.topic).publish(args.value.read()?);
    if let Some(key) = args.about {
        message = message.key(key);
    }
    if let Some(ttl) = args.ttl {
        message = message.ttl(ttl.into());
    }
    if let Some(seq) = args.expect_last_seq {
        message = message.expect_last_seq(seq);
    }
    for text in &args.headers {
        let (name, value) = parse_header(text)?;
        message = message.header(name, value);
    }
    let done = message.await?;
    connection.output().item(&done, &[("seq", done.seq.to_string()), ("revision", done.revision.to_string())])
}

async fn publish_lines(connection: &Connection, args: &TopicPubArgs) -> Result<(), Failure> {
    let topic = connection.client()?.topic(&args.topic);
    let headers = parse_headers(&args.headers)?;
    let message = |value: Value| PublishItem {
        key: args.about.clone(),
        ttl: args.ttl,
        headers: headers.clone(),
        value,
    };

    let send_batch = async |values: Vec<Value>| {
        topic.publish_all(values.into_iter().map(message).collect()).await.map(drop)
    };
    lines::send(connection, &args.value, send_batch).await
}

fn start_stream(subscribe: Subscribe, args: &TopicSubArgs) -> Messages {
    match (args.after, &args.from) {
        (Some(position), _) => subscribe.after(position),
        (None, TopicStartArg::New) => subscribe.from_now(),
        (None, TopicStartArg::First) => subscribe.from_first(),
        (None, TopicStartArg::Last) => subscribe.from_last(),
        (None, TopicStartArg::Time(time)) => subscribe.at(*time),
    }
}

/// Prints messages until the stream ends or the process is interrupted.
async fn print(connection: &Connection, mut updates: Messages) -> Result<(), Failure> {
    let format = connection.output().format();

    while let Some(update) = updates.next().await {
        match update? {
            MessageUpdate::Messages { messages, .. } => {
                let mut out = std::io::stdout().lock();
                for message in &messages {
                    write(&mut out, format, message)?;
                }
                out.flush()?;
            }
            MessageUpdate::Gap { from, to } if from > to => {
                report!(
                    "coracle: the cluster was restored or recreated, and has no messages after {to} up to {from}"
                );
            }
            MessageUpdate::Gap { from, to } => {
                report!(
                    "coracle: messages after {from} up to {to} are no longer retained; continuing with the oldest retained message"
                );
            }
            MessageUpdate::Lagged => {
                report!("coracle: this client is reading the stream too slowly; resuming");
            }
            MessageUpdate::Bye { .. } => {
                report!("coracle: the node closed the stream; resuming on another node");
            }
            MessageUpdate::Reconnecting { detail } => report!("coracle: reconnecting: {detail}"),
            _ => {}
        }
    }
    Ok(())
}

/// Writes one message in `format`.
pub fn write(out: &mut impl Write, format: OutputFormat, message: &TopicMessage) -> Result<(), Failure> {
    match format {
        OutputFormat::Json | OutputFormat::Ndjson => output::line(out, message)?,
        OutputFormat::Raw => {
            out.write_all(&message.value.bytes)?;
            out.write_all(b"\n")?;
        }
        OutputFormat::Table => {
            let TopicMessage { topic, seq, revision, value, .. } = message;
            let key = message.key.as_deref().map(|key| format!("{} = ", readable(key.as_bytes())));
            let topic = readable(topic.as_bytes());
            let value = truncate_value(&value.bytes);
            write!(out, "{revision}  {topic} {seq}  {}{value}", key.unwrap_or_default())?;

            if let Some(dead) = &message.dead {
                let subscription = readable(dead.subscription.as_bytes());
                write!(out, "  (failed in {subscription}: {})", readable(dead.reason.as_bytes()))?;
            }
            writeln!(out)?;
        }
    }
    Ok(())
}

fn describe_limit<T: Default + PartialEq + ToString>(limit: Option<T>, default: &str) -> String {
    match limit {
        None => format!("default ({default}, never removes a message that is still needed)"),
        Some(limit) if limit == T::default() => "no bound".to_owned(),
        Some(limit) => limit.to_string(),
    }
}

/// Counts the topic's own subscriptions, and those of the patterns that match it.
fn all_subscriptions(topic: &TopicInfo) -> String {
    (topic.subscriptions + topic.pattern_subscriptions.unwrap_or(0)).to_string()
}

fn print_topic(connection: &Connection, topic: &TopicInfo) -> Result<(), Failure> {
    let mut fields = vec![
        ("topic", readable(topic.name.as_bytes())),
        ("messages", topic.messages.to_string()),
        ("bytes", topic.bytes.to_string()),
        ("last seq", topic.last_seq.to_string()),
    ];
    fields.extend(topic.first_seq.map(|seq| ("first seq", seq.to_string())));
    fields.extend(topic.first_time.map(|time| ("oldest", time.to_string())));
    fields.push(("subscriptions", all_subscriptions(topic)));

    if let Some(config) = &topic.config {
        // A table of latest values has no default age.
        let max_age = config.max_age.or(config.max_per_key.map(|_| Span::ZERO));
        fields.push(("max age", describe_limit(max_age, "24h")));
        fields.push(("max bytes", describe_limit(config.max_bytes, "64MiB")));
        fields.extend(config.max_messages.map(|most| ("max messages", most.to_string())));
        fields.extend(config.max_per_key.map(|most| ("max per key", most.to_string())));
        if config.overflow == Some(Overflow::Reject) {
            fields.push(("overflow", "reject".to_owned()));
        }
        fields.extend(config.keep_handled.map(|keeps| ("keep handled", keeps.to_string())));
    }

    connection.output().item(topic, &fields)
}
