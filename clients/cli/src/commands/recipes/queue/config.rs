//! The `queue config` command, which shows or replaces a queue's configuration, or changes only its flow control.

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
  coracle queue config mail --order fair --max-in-flight 20 --rate 100/1m
  coracle queue config gather '{"kind":"barrier","barrier":{"size":10,"strict":true,"finalizer":{}}}'

The options set flow control, and take precedence over JSON. Without JSON, the other settings stay as they are."#;

#[derive(Debug, clap::Args)]
pub struct QueueConfigArgs {
    /// Name of the queue
    queue: String,
    /// Complete new configuration; omitted settings are reset to their defaults, except `paused` and those of
    /// flow control. `-` reads standard input
    json: Option<String>,
    #[command(flatten)]
    flow: FlowArgs,
}

#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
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
    /// Returns `flow` with the settings that the options name.
    fn over(&self, mut flow: QueueFlow) -> QueueFlow {
        let order = self.order.map(|order| match order {
            OrderArg::Arrival => QueueOrder::Arrival,
            OrderArg::Fair => QueueOrder::Fair,
        });
        let dedup = self.dedup.map(|dedup| match dedup {
            DedupArg::Window => QueueDedup::Window,
            DedupArg::WhileWaiting => QueueDedup::WhileWaiting,
        });
        flow.order = order.or(flow.order);
        flow.group_concurrency = self.group_concurrency.or(flow.group_concurrency);
        flow.max_in_flight = self.max_in_flight.or(flow.max_in_flight);
        flow.dedup = dedup.or(flow.dedup);
        if self.rate.is_some() {
            flow.rate = self.rate;
            flow.burst = self.burst;
        }
        flow
    }
}

pub async fn run(connection: &Connection, args: QueueConfigArgs) -> Result<(), Failure> {
    let queue = connection.client()?.queue(&args.queue);
    let configured = match &args.json {
        Some(json) => {
            let bytes = input::value(json)?.bytes;
            let mut config: QueueSpec = input::json(&bytes, "a configuration")?;
            let fields: BTreeMap<String, Box<RawValue>> = input::json(&bytes, "a configuration")?;
            config.set_flow(args.flow.over(config.flow()));
            if fields.contains_key("paused") {
                queue.set_config(&config).await?
            } else {
                queue.declare(&config).await?
            }
        }
        None if args.flow == FlowArgs::default() => {
            let config = queue.info().await?.full_config();
            return connection.output().item(&config, &[("config", serde_json::to_string(&config)?)]);
        }
        None => queue.set_flow(&args.flow.over(QueueFlow::default())).await?,
    };

    connection.output().item(&configured, &[("config", serde_json::to_string(&configured.full_config())?)])
}
