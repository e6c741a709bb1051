//! The `topic subscription` command, which manages durable subscriptions and receives their messages.

use std::collections::BTreeMap;
use std::slice;

use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use coracle_client::api::{SessionId, Span, SubscriptionInfo, SubscriptionMode, SubscriptionSpec};

use super::forwarding::{SubscriptionReport, read_queues};
use crate::commands::kv::list::truncate_value;
use crate::commands::recipes::queue::{NackOptionArgs, print_settled};
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::curl::CurlRequest;
use crate::support::exit::{Failure, WAIT_TIMED_OUT};
use crate::support::interrupt::undo_on_signal;
use crate::support::output::{self, OutputFormat, json_name};

#[derive(Debug, Subcommand)]
pub enum SubscriptionCommand {
    /// Create a subscription, or change the specified settings; an existing subscription keeps its position
    #[command(
        after_help = "Examples:\n  coracle topic subscription set 'orders.*' billing --forward-to billing\n  \
                            coracle topic subscription set orders.paid mailer --from first\n  \
                            coracle topic subscription set 'orders.*' ship --exclusive --visibility 1m"
    )]
    Set(SubscriptionSetArgs),
    /// List the subscriptions of a topic and of the patterns that match it, or those of one pattern
    #[command(after_help = "Example:\n  coracle topic subscription ls orders.paid")]
    Ls {
        /// Name of the topic, or a pattern
        topic: String,
        /// Leave out the subscriptions of matching patterns; implied by -o raw, which prints only names
        #[arg(long)]
        exact: bool,
    },
    /// Show a subscription's status and lag
    #[command(after_help = "Example:\n  coracle topic subscription show orders.paid mailer")]
    Show {
        /// Name of the topic, or a pattern
        topic: String,
        /// Name of the subscription
        name: String,
    },
    /// Delete a subscription
    #[command(after_help = "Example:\n  coracle topic subscription delete orders.paid mailer")]
    Delete {
        /// Name of the topic, or a pattern
        topic: String,
        /// Name of the subscription
        name: String,
    },
    /// Receive messages, each with a receipt for acknowledging it
    #[command(
        after_help = "Examples:\n  coracle topic subscription receive orders.paid mailer --wait 20s\n  \
                            coracle topic subscription receive orders.paid mailer --ack -o raw      print only the bodies"
    )]
    Receive(SubscriptionReceiveArgs),
    /// Acknowledge messages, so that they are not delivered again
    #[command(after_help = "Example:\n  coracle topic subscription ack orders.paid mailer r1:goMYKQEBGCo")]
    Ack {
        /// Name of the topic, or a pattern
        topic: String,
        /// Name of the subscription
        name: String,
        /// Receipts of the deliveries, from `receive`
        #[arg(required = true)]
        receipts: Vec<String>,
    },
    /// Requeue messages that could not be processed
    #[command(
        after_help = "Example:\n  coracle topic subscription nack orders.paid mailer r1:goMYKQEBGCo --delay 1m"
    )]
    Nack(SubscriptionNackArgs),
    /// Move a subscription to another position, discarding its outstanding deliveries
    #[command(after_help = "Examples:\n  coracle topic subscription seek orders.paid mailer first\n  \
                            coracle topic subscription seek orders.paid mailer 2026-11-22T05:40:11Z")]
    Seek {
        /// Name of the topic, or a pattern
        topic: String,
        /// Name of the subscription
        name: String,
        /// New position: new, first, last, a sequence number, or a time
        to: String,
    },
}

#[derive(Debug, clap::Args)]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag of the command line")]
pub struct SubscriptionSetArgs {
    /// Name of the topic, or a pattern
    topic: String,
    /// Name of the subscription
    name: String,
    /// Starting position of a new subscription: new, first, last, a sequence number, or a time
    #[arg(long, value_name = "POSITION")]
    from: Option<String>,
    /// Queue that gets each matching message exactly once, with its key as the group; process them with `queue work`
    #[arg(long, value_name = "QUEUE", value_parser = NonEmptyStringValueParser::new())]
    forward_to: Option<String>,
    /// Stop forwarding, and keep later messages for receivers
    #[arg(long, conflicts_with = "forward_to")]
    no_forward: bool,
    /// Allow only one session at a time to receive
    #[arg(long)]
    exclusive: bool,
    /// Allow any number of concurrent receivers (the default)
    #[arg(long, conflicts_with = "exclusive")]
    shared: bool,
    /// Pattern that a message's key must match to be delivered
    #[arg(long, value_name = "PATTERN")]
    filter: Option<String>,
    /// Visibility timeout: how long a delivery may remain unacknowledged [default: 30s]
    #[arg(long, value_name = "DURATION")]
    visibility: Option<Span>,
    /// Number of deliveries after which a message becomes a dead letter [default: 5]
    #[arg(long, value_name = "N")]
    max_deliveries: Option<u64>,
    /// Topic to which dead letters are published
    #[arg(long, value_name = "TOPIC")]
    dead_letter: Option<String>,
    /// Reset the settings that you do not specify to their defaults, except --forward-to
    #[arg(long)]
    reset: bool,
}

#[derive(Debug, clap::Args)]
pub struct SubscriptionReceiveArgs {
    /// Name of the topic, or a pattern
    topic: String,
    /// Name of the subscription
    name: String,
    /// Maximum number of messages to receive
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
    max: u32,
    /// How long to wait for the first message [default: do not wait]
    #[arg(long, value_name = "DURATION")]
    wait: Option<Span>,
    /// Visibility timeout: how long the messages are hidden from other receivers [default: the subscription's setting]
    #[arg(long, value_name = "DURATION")]
    visibility: Option<Span>,
    /// Session to attach the deliveries to; required for an exclusive subscription
    #[arg(long, value_name = "ID")]
    session: Option<SessionId>,
    /// Acknowledge the messages after printing them
    #[arg(long)]
    ack: bool,
}

#[derive(Debug, clap::Args)]
pub struct SubscriptionNackArgs {
    /// Name of the topic, or a pattern
    topic: String,
    /// Name of the subscription
    name: String,
    /// Receipts of the deliveries, from `receive`
    #[arg(required = true)]
    receipts: Vec<String>,
    #[command(flatten)]
    how: NackOptionArgs,
}

pub async fn run(connection: &Connection, subscription: SubscriptionCommand) -> Result<(), Failure> {
    let named =
        |topic: &str, name: &str| connection.client().map(|client| client.topic(topic).subscription(name));

    match subscription {
        SubscriptionCommand::Set(args) => set(connection, args).await,
        SubscriptionCommand::Ls { topic, exact } => list(connection, &topic, exact).await,
        SubscriptionCommand::Show { topic, name } => {
            print_subscription(connection, named(&topic, &name)?.info().await?).await
        }
        SubscriptionCommand::Delete { topic, name } => {
            let done = named(&topic, &name)?.delete().await?;
            connection.output().item(&done, &[("deleted", done.deleted.to_string())])
        }
        SubscriptionCommand::Receive(args) => receive(connection, args).await,
        SubscriptionCommand::Ack { topic, name, receipts } => {
            print_settled(connection, &named(&topic, &name)?.ack_all(receipts).await?)
        }
        SubscriptionCommand::Nack(args) => {
            let SubscriptionNackArgs { topic, name, receipts, how } = args;
            print_settled(connection, &named(&topic, &name)?.nack_all(receipts, &how.into()).await?)
        }
        SubscriptionCommand::Seek { topic, name, to } => {
            print_subscription(connection, named(&topic, &name)?.seek_to(to).await?).await
        }
    }
}

async fn list(connection: &Connection, topic: &str, is_exact: bool) -> Result<(), Failure> {
    let client = connection.client()?;
    let mut subscriptions = client.topic(topic).list_subscriptions().await?;
    let prints_only_names = connection.output().format() == OutputFormat::Raw;
    // Scripts use a bare name together with `topic`, which does not address a pattern's subscription.
    if !is_exact && !prints_only_names {
        subscriptions.extend(super::patterns::subscriptions(&client, topic).await?);
    }

    let has_patterns = subscriptions.iter().any(|it| it.topic != topic);
    let has_forwarding = subscriptions.iter().any(|it| it.forward_to.is_some());
    let mut header = vec!["NAME", "MODE", "LAG", "IN FLIGHT", "RETURNED", "DEAD"];
    header.extend(has_patterns.then_some("TOPIC"));
    if has_forwarding {
        header.extend(["FORWARD TO", "HELD BACK", "QUEUED"]);
    }

    let queues = if prints_only_names { BTreeMap::new() } else { read_queues(&client, &subscriptions).await };
    let reports: Vec<_> = subscriptions.into_iter().map(|it| SubscriptionReport::new(it, &queues)).collect();

    connection.output().list(&reports, &header, |report| {
        let it = &report.subscription;
        let mut row = vec![
            readable(it.name.as_bytes()),
            mode(it.mode).to_owned(),
            lag(it),
            report.count(it.in_flight, |queue| queue.in_flight),
            it.returned.to_string(),
            report.count(it.dead, |queue| queue.dead),
        ];
        row.extend(has_patterns.then(|| readable(it.topic.as_bytes())));
        if let Some(queue) = &it.forward_to {
            row.push(readable(queue.as_bytes()));
            row.push(it.held_back.map_or_default(json_name));
            row.push(report.count(0, |queue| queue.queued));
        }
        row
    })
}

async fn set(connection: &Connection, args: SubscriptionSetArgs) -> Result<(), Failure> {
    let mut config = SubscriptionSpec::default();
    config.from = args.from;
    config.mode = args
        .exclusive
        .then_some(SubscriptionMode::Exclusive)
        .or(args.shared.then_some(SubscriptionMode::Shared));
    config.filter = args.filter;
    config.visibility = args.visibility;
    config.max_deliveries = args.max_deliveries;
    config.dead_letter = args.dead_letter;
    config.forward_to = args.forward_to.or(args.no_forward.then(String::new));

    let it = connection.client()?.topic(&args.topic).subscription(&args.name);
    let reset: &[&str] =
        if args.reset { &["mode", "filter", "visibility", "max_deliveries", "dead_letter"] } else { &[] };
    print_subscription(connection, it.reset_config(reset, &config).await?).await
}

async fn receive(connection: &Connection, args: SubscriptionReceiveArgs) -> Result<(), Failure> {
    if connection.curl {
        return CurlRequest::new("POST", &["topics", &args.topic, "subscriptions", &args.name, "receive"])
            .with("session", args.session)
            .with("max", Some(args.max))
            .with("visibility", args.visibility.filter(|_| !args.ack))
            .with("ack", args.ack.then_some(true))
            .wait(args.wait)
            .show(connection);
    }

    let client = connection.client()?;
    let subscription = client.topic(&args.topic).subscription(&args.name);
    let mut receive = subscription.receive().max(args.max).wait(args.wait.unwrap_or_default().into());
    if let Some(visibility) = args.visibility {
        receive = receive.visibility(visibility.into());
    }
    if let Some(session) = args.session {
        receive = receive.session(session);
    }

    let received = undo_on_signal(&client, receive.batch()).await??;
    let deliveries: Vec<_> = received.items.into_iter().map(|item| item.delivery).collect();
    if let Some(gap) = received.gap {
        report!("coracle: messages after {} up to {} are no longer retained", gap.from, gap.to);
    }
    if deliveries.is_empty() {
        report!("coracle: no message is available");
        return Err(Failure::Exit(WAIT_TIMED_OUT));
    }

    let output = connection.output();
    if output.format() == OutputFormat::Raw {
        // Print only the bodies, as they were published. The other formats include the receipts.
        output::messages(deliveries.iter().map(|it| &*it.message.value.bytes), args.max)?;
    } else {
        output.list(&deliveries, &["RECEIPT", "TOPIC", "SEQ", "TRIES", "VALUE"], |delivery| {
            vec![
                delivery.receipt.clone(),
                readable(delivery.message.topic.as_bytes()),
                delivery.message.seq.to_string(),
                delivery.deliveries.to_string(),
                truncate_value(&delivery.message.value.bytes),
            ]
        })?;
    }

    if args.ack {
        subscription.ack_all(deliveries.into_iter().map(|delivery| delivery.receipt).collect()).await?;
    }
    Ok(())
}

async fn print_subscription(connection: &Connection, subscription: SubscriptionInfo) -> Result<(), Failure> {
    let queues = read_queues(&connection.client()?, slice::from_ref(&subscription)).await;
    let report = SubscriptionReport::new(subscription, &queues);
    let it = &report.subscription;

    let mut fields = vec![
        ("subscription", readable(it.name.as_bytes())),
        ("topic", readable(it.topic.as_bytes())),
        ("mode", mode(it.mode).to_owned()),
        ("lag", lag(it)),
    ];
    fields.extend(it.oldest.map(|time| ("oldest", time.to_string())));

    if let Some(queue) = &it.forward_to {
        fields.extend([
            ("forward to", readable(queue.as_bytes())),
            ("delivered", it.delivered.to_string()),
            ("queued", report.count(0, |queue| queue.queued)),
            ("in flight", report.count(0, |queue| queue.in_flight)),
            ("dead", report.count(0, |queue| queue.dead)),
        ]);
    } else {
        fields.extend([
            ("in flight", it.in_flight.to_string()),
            ("returned", it.returned.to_string()),
            ("delivered", it.delivered.to_string()),
            ("acknowledged", it.acked.to_string()),
            ("dead", format!("{} to {}", it.dead, readable(it.dead_letter.as_bytes()))),
            ("visibility", it.visibility.to_string()),
        ]);
    }

    fields.push(("gaps", it.gaps.to_string()));
    fields.extend(it.lost.map(|count| ("lost", count.to_string())));
    fields.extend(it.held_back.map(|reason| ("held back", json_name(reason))));
    fields.extend(it.filter.as_ref().map(|filter| ("filter", readable(filter.as_bytes()))));
    fields.extend(it.consumer.map(|session| ("consumer", session.to_string())));
    fields.extend(it.busy_consumers.iter().flatten().map(|name| ("busy", readable(name.as_bytes()))));
    fields.extend(it.last_read.map(|time| ("last read", time.to_string())));

    connection.output().item(&report, &fields)
}

fn lag(it: &SubscriptionInfo) -> String {
    if it.lag_is_more { format!("{} or more", it.lag) } else { it.lag.to_string() }
}

fn mode(mode: SubscriptionMode) -> &'static str {
    match mode {
        SubscriptionMode::Shared => "shared",
        SubscriptionMode::Exclusive => "exclusive",
    }
}
