//! The `queue config` command, which shows or replaces a queue's configuration, or changes only its flow control.

use coracle_client::Queue;
use coracle_client::api::queue::{QueueConfigV2, QueueDedup, QueueOrder, QueueV2};
use coracle_client::api::{Code, Limit, Rate};

use crate::support::connection::Connection;
use crate::support::exit::Failure;
use crate::support::input;

pub const EXAMPLES: &str = r#"Examples:
  coracle queue config mail
  coracle queue config mail '{"visibility":"1m","max_deliveries":3}'
  coracle queue config mail --order fair --max-in-flight 20 --rate 100/1m
  coracle queue config gather '{"kind":"barrier","barrier":{"size":10,"strict":true,"finalizer":{}}}'

The options set flow control, and take precedence over JSON. Without JSON, the command reads the other settings and writes them back."#;

#[derive(Debug, clap::Args)]
pub struct QueueConfigArgs {
    /// Name of the queue
    queue: String,
    /// Complete new configuration; omitted settings are reset to their defaults, except those of flow control. `-`
    /// reads standard input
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
    fn apply(&self, config: &mut QueueConfigV2) {
        let order = self.order.map(|order| match order {
            OrderArg::Arrival => QueueOrder::Arrival,
            OrderArg::Fair => QueueOrder::Fair,
        });
        let dedup = self.dedup.map(|dedup| match dedup {
            DedupArg::Window => QueueDedup::Window,
            DedupArg::WhileWaiting => QueueDedup::WhileWaiting,
        });
        config.order = order.or(config.order);
        config.group_concurrency = self.group_concurrency.or(config.group_concurrency);
        config.max_in_flight = self.max_in_flight.or(config.max_in_flight);
        config.dedup = dedup.or(config.dedup);
        if self.rate.is_some() {
            (config.rate, config.burst) = (self.rate, self.burst);
        }
    }
}

pub async fn run(connection: &Connection, args: QueueConfigArgs) -> Result<(), Failure> {
    let queue = connection.client()?.queue(&args.queue);
    let mut config = match &args.json {
        Some(json) => input::json(&input::value(json)?.bytes, "a configuration")?,
        None if args.flow == FlowArgs::default() => {
            let config = full_config(&queue.show_v2().await?);
            return connection.output().item(&config, &[("config", serde_json::to_string(&config)?)]);
        }
        None if connection.curl => {
            return Err(Failure::Usage(
                "there is no curl command that keeps the queue's other settings; also pass the configuration as JSON"
                    .to_owned(),
            ));
        }
        None => other_settings(&queue).await?,
    };
    args.flow.apply(&mut config);
    let configured = queue.set_config(&config).await?;
    connection.output().item(&configured, &[("config", serde_json::to_string(&full_config(&configured))?)])
}

/// Reads the settings that a request would reset by omitting them.
async fn other_settings(queue: &Queue) -> Result<QueueConfigV2, Failure> {
    match queue.show_v2().await {
        Err(error) if error.code() == Some(Code::QueueNotFound) => Ok(QueueConfigV2::default()),
        shown => Ok(shown?.config.into()),
    }
}

/// Returns the configuration that makes another queue like this one. Flow control is absent where it has its default.
fn full_config(queue: &QueueV2) -> QueueConfigV2 {
    let mut config = QueueConfigV2::from(queue.config.clone());
    config.order = queue.order;
    config.group_concurrency = queue.group_concurrency;
    config.max_in_flight = queue.max_in_flight;
    config.rate = queue.rate.map(Limit::At);
    config.burst = queue.burst;
    config.dedup = queue.dedup;
    config
}
