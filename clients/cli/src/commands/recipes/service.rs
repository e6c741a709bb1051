//! The `service` command, which registers, lists, picks, watches and drains service instances.

mod check;
mod config;
mod dns;
mod exec;
mod filter;
mod overrides;

use std::ffi::OsString;

use clap::Subcommand;
use coracle_client::api::{self, InstanceInfo, Span};
use coracle_client::{Coracle, Dismissal, Pick};

use self::check::{CheckedInstance, HealthCheckArgs};
use self::filter::{InstanceFilterArgs, report_no_match};
use super::dismiss::DismissArgs;
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::curl::CurlRequest;
use crate::support::exit::{Failure, exit_code};
use crate::support::list_args::AttentionListArgs;
use crate::support::output::OutputFormat;

#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// Register an instance while a command runs or until interrupted
    #[command(after_help = REGISTER)]
    Register(ServiceRegisterArgs),
    /// Deregister an instance immediately
    #[command(after_help = "Example:\n  coracle service deregister web web-1")]
    Deregister {
        /// Name of the service
        name: String,
        /// ID of the instance
        id: String,
    },
    /// List services
    #[command(after_help = "Examples:\n  coracle service ls\n  \
                            coracle service ls --attention      only services with an unhealthy instance, or with none")]
    Ls(AttentionListArgs),
    /// Show the instances of a service
    #[command(
        after_help = "Examples:\n  coracle service show web\n  coracle service show web --tag blue --healthy"
    )]
    Show {
        /// Name of the service
        name: String,
        #[command(flatten)]
        filter: InstanceFilterArgs,
    },
    /// Pick an instance to call, and print its host:port
    #[command(after_help = PICK)]
    Pick(PickArgs),
    /// Watch a service's instances, and optionally run a command on each change
    #[command(after_help = WATCH)]
    Watch(ServiceWatchArgs),
    /// Stop picking an instance, and deregister it after a deadline
    #[command(after_help = "Example:\n  coracle service drain web web-1 --deadline 1m")]
    Drain {
        /// Name of the service
        name: String,
        /// ID of the instance
        id: String,
        /// Time after which the instance is deregistered
        #[arg(long, value_name = "DURATION", default_value = "30s")]
        deadline: Span,
    },
    /// Take an instance out of rotation, whatever it reports, until it is enabled or deregistered
    #[command(after_help = "Example:\n  coracle service disable web web-1 --note 'new disk'")]
    Disable(overrides::DisableArgs),
    /// Put an instance back into rotation
    #[command(after_help = "Example:\n  coracle service enable web web-1")]
    Enable(overrides::InstanceArgs),
    /// Override the weight that an instance reports, until it is reset or the instance is deregistered
    #[command(
        after_help = "Examples:\n  coracle service weight web web-1 10\n  coracle service weight web web-1 --reset"
    )]
    Weight(overrides::WeightArgs),
    /// Dismiss the problem about a service whose last instance expired
    #[command(after_help = "Example:\n  coracle service dismiss web")]
    Dismiss(DismissArgs),
    /// Show or change a service's settings; settings that you do not specify are kept
    #[command(after_help = "Example:\n  coracle service config web --protect 0.5 --deregister-after 5m")]
    Config(config::ServiceConfigArgs),
}

const REGISTER: &str = "Examples:
  coracle service register web --port 8080 -- ./serve --port 8080
  coracle service register web --address 10.0.0.7 --port 8080 --id web-1 --tag blue --meta owner=ann
  coracle service register web --port 8080 --check http://localhost:8080/health -- ./serve --port 8080
  coracle service register db --address db.example --port 5432 --check-command 'pg_isready -h db.example'
  coracle service register db --address db.example --port 5432 --permanent

The command runs in its own process group, and gets the variables CORACLE_SERVICE_NAME and CORACLE_SERVICE_ID. \
When it exits, the instance is deregistered and its exit code is returned. On a stop signal, the instance is \
deregistered before the command gets the signal. A registration that is lost is restored automatically. If no \
node responds within 3 s, the command starts anyway, and is registered as soon as one does.

If another process registers the same ID, this one registers again once that instance is gone. With --id and \
no command, it exits with code 125 instead.

With a health check, the instance is not picked until the first success. Three consecutive failures make it \
critical, and two consecutive successes restore it. `service show` gives the reason, such as the last line of \
a check command's output. A failing check never stops the command.

Without --address, the instance also gets this machine's IP address as the metadata dns_ip, which DNS serves in \
place of the host name. To choose another, pass --meta dns_ip=IP.";

const PERMANENT: &str = "a permanent instance keeps its status until `coracle service deregister`, even if its process \
    dies; `coracle service register NAME --port PORT -- CMD` registers one that ends with its process";

const PICK: &str = "Examples:
  curl http://$(coracle service pick web)/
  coracle service pick web --strategy sticky --for ann
  coracle service pick web --zone east -n 3 -o json";

const WATCH: &str = "Examples:
  coracle service watch web                        print one line of JSON on each change
  coracle service watch web -- ./reload.sh         run the script at startup and on each change
  coracle service watch web --settle 1s --min 1 -- ./reload.sh

The command gets the instances as JSON on standard input, and the variables CORACLE_SERVICE_NAME and \
CORACLE_SERVICE_ADDRESSES (host:port, separated by spaces). Only one command runs at a time, always with the \
latest state, so intermediate changes may be skipped. \
A command that fails runs again after 1 s, 2 s, 4 s and so on, up to 30 s, unless --no-retry is given.";

#[derive(Debug, clap::Args)]
pub struct ServiceRegisterArgs {
    /// Name of the service
    pub name: String,
    /// Host name or IP address at which callers reach the instance [default: this machine's host name]
    #[arg(long, value_name = "HOST")]
    pub address: Option<String>,
    /// Port at which callers reach the instance
    #[arg(long)]
    pub port: Option<u16>,
    /// Instance ID, unique within the service [default: address and port; without a port, address and process ID,
    /// or only the address with --permanent]
    #[arg(long)]
    pub id: Option<String>,
    /// How long the instance stays registered if this process dies without deregistering it
    #[arg(long, value_name = "DURATION", default_value = "15s")]
    pub ttl: Span,
    /// Keep the instance registered after this process exits, until it is deregistered explicitly
    #[arg(long, conflicts_with_all = ["ttl", "command"])]
    pub permanent: bool,
    /// URL scheme of the instance, such as http or https
    #[arg(long)]
    pub scheme: Option<String>,
    /// Software version of the instance
    #[arg(long, value_name = "VERSION")]
    pub release: Option<String>,
    /// Zone of the instance, which `service pick --zone` can prefer
    #[arg(long)]
    pub zone: Option<String>,
    /// Relative share of the traffic, from 0 to 1000 [default: 100]
    #[arg(long)]
    pub weight: Option<u16>,
    /// Tag to attach to the instance; can be repeated
    #[arg(long = "tag", value_name = "TAG")]
    pub tags: Vec<String>,
    /// Metadata to attach to the instance; can be repeated
    #[arg(long = "meta", value_name = "NAME=VALUE", value_parser = parse_pair)]
    pub meta: Vec<(String, String)>,
    /// Delay between deregistering and passing a stop signal to the command, so that callers can switch away
    #[arg(long, value_name = "DURATION", default_value = "0s", requires = "command")]
    pub linger: Span,
    #[command(flatten)]
    pub check: HealthCheckArgs,
    /// Command that runs the instance; without one, the instance stays registered until interrupted
    #[arg(last = true, value_name = "CMD")]
    pub command: Vec<OsString>,
}

#[derive(Debug, clap::Args)]
pub struct PickArgs {
    /// Name of the service
    pub name: String,
    /// Load balancing strategy [default: the service's strategy; without one, `weighted` if the weights
    /// differ, and otherwise `round_robin`]
    #[arg(long, value_enum)]
    pub strategy: Option<PickStrategyArg>,
    /// Key for --strategy sticky; the same key picks the same instance
    #[arg(long = "for", value_name = "KEY")]
    pub key: Option<String>,
    /// Maximum number of distinct instances to pick
    #[arg(short, value_name = "N", default_value_t = 1)]
    pub n: u64,
    #[command(flatten)]
    pub filter: InstanceFilterArgs,
    /// ID of an instance to exclude; can be repeated
    #[arg(long, value_name = "ID")]
    pub exclude: Vec<String>,
    /// How long to wait for an instance to become available
    #[arg(long, value_name = "DURATION")]
    pub wait: Option<Span>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
#[value(rename_all = "snake_case")]
pub enum PickStrategyArg {
    /// Each instance in turn
    RoundRobin,
    /// An instance at random
    Random,
    /// In proportion to the weights
    Weighted,
    /// The less loaded of two instances
    Least,
    /// The same instance for the same --for KEY
    Sticky,
}

#[derive(Debug, clap::Args)]
pub struct ServiceWatchArgs {
    /// Name of the service
    pub name: String,
    #[command(flatten)]
    pub filter: InstanceFilterArgs,
    /// Include all instances, not only those that can be picked; implied by --status
    #[arg(long, conflicts_with = "healthy")]
    pub all: bool,
    /// Time without changes to wait for before each update; continuous changes delay it by at most four times this
    #[arg(long, value_name = "DURATION", default_value = "0s")]
    pub settle: Span,
    /// Minimum number of instances; with fewer, nothing is printed and the command does not run
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub min: usize,
    /// Do not repeat a command that exits with a nonzero code; it runs again only after the next change
    #[arg(long, requires = "command")]
    pub no_retry: bool,
    /// Command to run on each change
    #[arg(last = true, value_name = "CMD")]
    pub command: Vec<OsString>,
}

fn parse_pair(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as owner=ann")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub async fn run(connection: &Connection, service: ServiceCommand) -> Result<(), Failure> {
    match service {
        ServiceCommand::Register(args) => register(connection, args).await,
        ServiceCommand::Deregister { name, id } => {
            let done = connection.client()?.service(name).deregister(&id).await?;
            connection.output().item(&done, &[("deregistered", done.deleted.to_string())])
        }
        ServiceCommand::Ls(args) => list(connection, &args).await,
        ServiceCommand::Show { name, filter } => {
            let service_info =
                connection.client()?.service(name).instances_matching(&filter.to_filter()).await?;
            if service_info.items.is_empty() && filter.is_set() {
                report_no_match(service_info.warning.as_deref());
            }
            if service_info.degraded {
                report!(
                    "coracle: too few instances are healthy, so callers also get unhealthy ones healthy={}",
                    service_info.healthy
                );
            }
            if service_info.items.iter().any(|it| it.liveness == api::Liveness::Permanent) {
                report!("coracle: {PERMANENT}");
            }
            service_info.kept_overrides.iter().for_each(overrides::report_kept);
            connection.output().list(&service_info.items, &HEADER, row)
        }
        ServiceCommand::Pick(args) => pick(connection, args).await,
        ServiceCommand::Watch(args) => {
            let service = connection.client()?.service(args.name.clone());
            exec::watch(service, &args).await
        }
        ServiceCommand::Drain { name, id, deadline } => {
            let draining = connection.client()?.service(name).drain_instance(&id, deadline.into()).await?;
            let leaves = draining.leaves.map_or_default(|at| at.to_string());
            connection.output().item(&draining, &[("leaves", leaves)])
        }
        ServiceCommand::Disable(args) => overrides::disable(connection, args).await,
        ServiceCommand::Enable(args) => overrides::enable(connection, args).await,
        ServiceCommand::Weight(args) => overrides::weight(connection, args).await,
        ServiceCommand::Dismiss(args) => {
            args.run(connection, "services", |name| Ok(Dismissal::service(name))).await
        }
        ServiceCommand::Config(args) => config::configure(connection, args).await,
    }
}

async fn register(connection: &Connection, args: ServiceRegisterArgs) -> Result<(), Failure> {
    let client = connection.client()?;
    let host = || rustix::system::uname().nodename().to_string_lossy().into_owned();
    let address = args.address.clone().unwrap_or_else(host);
    let id = args.id.clone().unwrap_or_else(|| match args.port {
        None if !args.permanent => format!("{address}/{}", std::process::id()),
        port => api::authority(&address, port),
    });

    let check = args.check.build(&CheckedInstance {
        service: &args.name,
        id: &id,
        address: &address,
        port: args.port,
    })?;

    let mut registration = api::InstanceSpec::default();
    registration.address = address;
    registration.port = args.port;
    registration.scheme = args.scheme;
    registration.version = args.release;
    registration.zone = args.zone;
    registration.weight = args.weight;
    registration.tags = args.tags;
    registration.meta = args.meta.into_iter().collect();

    dns::warn_about_names(&args.name, &registration);
    if args.address.is_none() {
        dns::add_own_ip(&mut registration).await;
    }

    if args.permanent {
        let instance = client.service(args.name).put_instance(&id, &registration, None).await?;
        report!("coracle: {PERMANENT}");
        return connection.output().item(&instance, &[("id", instance.id.clone())]);
    }

    if connection.curl {
        if check.is_some() {
            report!("coracle: the printed command does not run the health check");
        }
        let request = CurlRequest::new("PUT", &["services", &args.name, "instances", &id]);
        return request.hold_while_connected(Some(args.ttl)).json(&registration)?.show(connection);
    }

    let instance = coracle_client::Instance::from_spec(registration).id(id.clone()).ttl(args.ttl.into());
    let instance = check.into_iter().fold(instance, coracle_client::Instance::check);
    // A command keeps running, so its registration keeps trying. Without one, exiting lets a supervisor notice.
    let instance =
        if args.command.is_empty() { instance.give_up_after(connection.rotation_grace()) } else { instance };
    let instance = if args.command.is_empty() && args.id.is_some() { instance } else { instance.stand_by() };

    let service = client.service(args.name.clone());
    exec::register(&service, &args.name, &id, instance, &args.command, args.linger.into()).await
}

async fn list(connection: &Connection, args: &AttentionListArgs) -> Result<(), Failure> {
    let query = connection.client()?.services().search();
    let header = ["SERVICE", "INSTANCES", "HEALTHY", "EJECTED", "PERMANENT"];
    args.print(connection, query, &header, |service| {
        vec![
            readable(service.name.as_bytes()),
            service.instances.to_string(),
            service.healthy.to_string(),
            service.ejected.to_string(),
            service.permanent.unwrap_or(0).to_string(),
        ]
    })
    .await
}

const HEADER: [&str; 9] = ["ID", "ADDRESS", "STATUS", "ZONE", "WEIGHT", "LOAD", "LIVENESS", "TAGS", "NOTE"];

fn row(instance: &InstanceInfo) -> Vec<String> {
    let status = match (instance.own_status, instance.ejected_until) {
        (Some(own), _) => format!("{} (otherwise {})", instance.status.as_str(), own.as_str()),
        (None, Some(until)) => format!("{} (ejected until {until})", instance.status.as_str()),
        (None, None) => instance.status.as_str().to_owned(),
    };
    let weight = match instance.own_weight {
        Some(own) => format!("{} (otherwise {own})", instance.weight),
        None => instance.weight.to_string(),
    };

    vec![
        readable(instance.id.as_bytes()),
        instance.authority(),
        status,
        instance.zone.as_deref().map_or_default(|zone| readable(zone.as_bytes())),
        weight,
        instance.load.map_or_default(|load| load.to_string()),
        match (instance.liveness, instance.ttl) {
            (api::Liveness::Ttl, Some(ttl)) => format!("ttl {ttl}"),
            (api::Liveness::Permanent, _) => "permanent".to_owned(),
            _ => "session".to_owned(),
        },
        instance.tags.join(","),
        instance.note.as_deref().map_or_default(|note| readable(note.as_bytes())),
    ]
}

async fn pick(connection: &Connection, args: PickArgs) -> Result<(), Failure> {
    if (args.strategy == Some(PickStrategyArg::Sticky)) != args.key.is_some() {
        return Err(Failure::Usage("--for and --strategy sticky must be used together".to_owned()));
    }
    let picked = build_pick(&connection.client()?, &args).up_to(args.n).await.map_err(with_hint)?;
    if let Some(warning) = &picked.warning {
        report!("coracle: {warning}");
    }
    if picked.degraded {
        report!("coracle: too few instances are healthy, so the pick may be an unhealthy one");
    }
    match connection.output().format_or(OutputFormat::Raw) {
        OutputFormat::Raw => picked.items.iter().for_each(|instance| println!("{}", instance.authority())),
        _ => return connection.output().list(&picked.items, &HEADER, row),
    }
    Ok(())
}

/// Adds the server's hint, if any, to the message of a failed pick.
fn with_hint(error: coracle_client::Error) -> Failure {
    match error.problem().and_then(|problem| problem.extra.get("hint")?.as_str()) {
        Some(hint) => Failure::Coded(exit_code(&error), format!("{error}\ncoracle: {hint}")),
        None => error.into(),
    }
}

fn build_pick(client: &Coracle, args: &PickArgs) -> Pick {
    let pick = client.service(args.name.clone()).pick();
    let pick = match args.strategy {
        None => pick,
        Some(PickStrategyArg::RoundRobin) => pick.round_robin(),
        Some(PickStrategyArg::Random) => pick.random(),
        Some(PickStrategyArg::Weighted) => pick.weighted(),
        Some(PickStrategyArg::Least) => pick.least(),
        Some(PickStrategyArg::Sticky) => pick.sticky(args.key.as_deref().unwrap_or_default()),
    };
    let pick = pick.matching(&args.filter.to_filter());
    let pick = args.exclude.iter().fold(pick, |pick, id| pick.exclude(id));
    args.wait.iter().fold(pick, |pick, wait| pick.wait((*wait).into()))
}
