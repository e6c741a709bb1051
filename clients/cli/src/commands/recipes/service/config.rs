//! The `service config` command, which shows and changes a service's settings.

use coracle_client::api::{DefaultStrategy, Ratio, ServiceSpec, Span};

use crate::support::connection::Connection;
use crate::support::exit::Failure;

#[derive(Debug, clap::Args)]
pub struct ServiceConfigArgs {
    /// Name of the service
    pub name: String,
    /// Protection threshold from 0 to 1. If a smaller fraction of the instances is healthy, callers get the
    /// unhealthy instances too
    #[arg(long, value_name = "FRACTION")]
    pub protect: Option<Ratio>,
    /// How long an expired instance is shown as critical before it is deregistered
    #[arg(long, value_name = "DURATION")]
    pub deregister_after: Option<Span>,
    /// Time over which a new instance ramps up to its full share of the traffic
    #[arg(long, value_name = "DURATION")]
    pub slow_start: Option<Span>,
    /// Number of consecutive reported errors that eject an instance; 0 disables ejection
    #[arg(long, value_name = "N")]
    pub eject_errors: Option<u16>,
    /// How long an instance stays ejected
    #[arg(long, value_name = "DURATION")]
    pub eject_for: Option<Span>,
    /// Strategy of picks that name none, also in the client libraries
    #[arg(long, value_enum)]
    pub strategy: Option<StrategyArg>,
    /// Reset the settings that you do not specify to their defaults
    #[arg(long)]
    reset: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
#[value(rename_all = "snake_case")]
pub enum StrategyArg {
    /// Each instance in turn
    RoundRobin,
    /// An instance at random
    Random,
    /// In proportion to the weights
    Weighted,
}

pub async fn configure(connection: &Connection, args: ServiceConfigArgs) -> Result<(), Failure> {
    let mut config = ServiceSpec::default();
    config.protect = args.protect;
    config.deregister_after = args.deregister_after;
    config.eject_errors = args.eject_errors;
    config.eject_for = args.eject_for;
    config.slow_start = args.slow_start;
    config.strategy = args.strategy.map(|strategy| match strategy {
        StrategyArg::RoundRobin => DefaultStrategy::RoundRobin,
        StrategyArg::Random => DefaultStrategy::Random,
        StrategyArg::Weighted => DefaultStrategy::Weighted,
    });

    let service = connection.client()?.service(args.name);
    let changed = match (config == ServiceSpec::default(), args.reset) {
        (true, true) => return show(connection, &service.reset().await?, None),
        (true, false) => {
            let config = service.instances().await?.config;
            return show(connection, &config.clone().unwrap_or_default(), config);
        }
        (false, true) => service.reset_config(&["all"], &config).await?,
        (false, false) => service.set_config(&config).await?,
    };
    show(connection, &changed, changed.config.clone())
}

fn show(
    connection: &Connection,
    json: &impl serde::Serialize,
    config: Option<ServiceSpec>,
) -> Result<(), Failure> {
    let Some(config) = config else {
        return connection.output().item(json, &[("settings", "default".to_owned())]);
    };
    let text = |span: Option<Span>| span.map_or_default(|span| span.to_string());
    let mut fields = vec![
        ("protect", config.protect.unwrap_or_default().to_string()),
        ("deregister after", text(config.deregister_after)),
        ("slow start", text(config.slow_start)),
        ("eject errors", config.eject_errors.unwrap_or_default().to_string()),
        ("eject for", text(config.eject_for)),
    ];
    fields.extend(config.strategy.map(|strategy| ("strategy", strategy.as_str().to_owned())));
    connection.output().item(json, &fields)
}
