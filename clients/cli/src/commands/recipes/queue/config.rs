//! The `queue config` command, which shows or changes a queue's settings.

use std::collections::BTreeMap;

use coracle_client::api::queue::{QueueDedup, QueueFlow, QueueOrder, QueueSpec};
use coracle_client::api::{Limit, Rate};
use serde_json::value::RawValue;

use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::input;

pub const EXAMPLES: &str = r#"Examples:
  coracle queue config mail
  coracle queue config mail '{"visibility":"1m","max_deliveries":3}'
  coracle queue config mail '{"retention":null}'
  coracle queue config mail --order fair --max-in-flight 20 --rate 100/1m
  coracle queue config gather '{"kind":"barrier","barrier":{"size":10,"strict":true,"finalizer":{}}}'

The options set flow control, and take precedence over JSON. Settings that you do not specify keep their values."#;

type Fields = BTreeMap<String, Box<RawValue>>;

#[derive(Debug, clap::Args)]
pub struct QueueConfigArgs {
    /// Name of the queue
    queue: String,
    /// Settings to change, as a JSON object; null returns a setting to its default. `-` reads standard input
    json: Option<String>,
    /// Reset the settings that you do not specify to their defaults; a paused queue stays paused
    #[arg(long)]
    reset: bool,
    #[command(flatten)]
    flow: FlowArgs,
}

#[derive(Debug, clap::Args)]
struct FlowArgs {
    /// Order among message groups
    #[arg(long, value_enum)]
    order: Option<OrderArg>,
    /// Maximum number of messages of one group in flight; 0 for no limit
    #[arg(long, value_name = "N")]
    group_concurrency: Option<u32>,
    /// Maximum number of messages in flight across all receivers; 0 for no limit
    #[arg(long, value_name = "N")]
    max_in_flight: Option<u32>,
    /// Rate of deliveries across all receivers, such as 100/1m, or `unlimited`
    #[arg(long, value_name = "COUNT/PERIOD")]
    rate: Option<Limit<Rate>>,
    /// Number of deliveries that an idle queue can make at once [default: the count of --rate]
    #[arg(long, value_name = "N", requires = "rate")]
    burst: Option<u64>,
    /// How long a deduplication ID lasts
    #[arg(long, value_enum)]
    dedup: Option<DedupArg>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum OrderArg {
    /// The oldest message first
    Arrival,
    /// Groups take turns
    Fair,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum DedupArg {
    /// For the queue's deduplication window
    Window,
    /// Until the message is first delivered
    #[value(alias = "while_waiting")]
    WhileWaiting,
}

impl FlowArgs {
    fn to_flow(&self) -> QueueFlow {
        let mut flow = QueueFlow::default();
        flow.order = self.order.map(|order| match order {
            OrderArg::Arrival => QueueOrder::Arrival,
            OrderArg::Fair => QueueOrder::Fair,
        });
        flow.dedup = self.dedup.map(|dedup| match dedup {
            DedupArg::Window => QueueDedup::Window,
            DedupArg::WhileWaiting => QueueDedup::WhileWaiting,
        });
        flow.group_concurrency = self.group_concurrency;
        flow.max_in_flight = self.max_in_flight;
        flow.rate = self.rate;
        flow.burst = self.burst;
        flow
    }
}

pub async fn run(connection: &Connection, args: QueueConfigArgs) -> Result<(), Failure> {
    let queue = connection.client()?.queue(&args.queue);
    let reset: &[&str] = if args.reset { &["all"] } else { &[] };
    let flow = args.flow.to_flow();

    let configured = if args.json.is_some() || args.reset {
        let mut fields = args.json.as_deref().map(parse_settings).transpose()?.unwrap_or_default();
        fields.extend(serde_json::from_str::<Fields>(&serde_json::to_string(&flow)?)?);
        queue.set_config_json(reset, &fields).await?
    } else if flow == QueueFlow::default() {
        let config = queue.info().await?.full_config();
        return connection.output().item(&config, &[("config", serde_json::to_string(&config)?)]);
    } else {
        queue.set_flow(&flow).await?
    };

    connection.output().item(&configured, &[("config", serde_json::to_string(&configured.full_config())?)])
}

/// Validates a JSON argument, and returns exactly the settings that it names.
fn parse_settings(json: &str) -> Result<Fields, Failure> {
    let bytes = input::value(json)?.bytes;
    let fields: Fields = input::json(&bytes, "a configuration")?;
    // Not all fields of the typed form can be null.
    if fields.values().all(|value| value.get() != "null") {
        input::json::<QueueSpec>(&bytes, "a configuration")?;
    }
    Ok(fields)
}
