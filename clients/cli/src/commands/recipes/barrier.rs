//! The `barrier` command, which creates, enters and inspects barriers.

mod enter;

use std::time::Duration;

use clap::Subcommand;
use coracle_client::api::{Barrier as BarrierInfo, BarrierConfig, BarrierKind, ErrorCode, Span};
use coracle_client::{Barrier, Coracle};

use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::curl::CurlRequest;
use crate::support::exit::{CONDITION_FAILED, Failure, WAIT_TIMED_OUT};
use crate::support::list_args::ListArgs;
use crate::support::name_args::NameOrPrefixArg;

#[derive(Debug, Subcommand)]
pub enum BarrierCommand {
    /// Create a barrier
    #[command(after_help = "Examples:\n  coracle barrier create step --parties 3 --breaks-after 10m\n  \
                            coracle barrier create start --members api,db,web\n  \
                            coracle barrier create job --kind double --parties 5 --at-least\n  \
                            coracle barrier create go --kind gate")]
    Create(BarrierCreateArgs),
    /// Arrive at a barrier, and wait until all participants have arrived, optionally to run a command
    #[command(after_help = enter::EXAMPLES)]
    Enter(enter::BarrierEnterArgs),
    /// Leave a double barrier, and wait until all participants have left; fail if one of them has failed or crashed
    #[command(after_help = "Example:\n  coracle barrier leave job w1 --wait 10m")]
    Leave {
        /// Name of the barrier
        name: String,
        /// ID of this participant
        id: String,
        /// How long to wait for the other participants [default: no limit]
        #[arg(long, value_name = "DURATION")]
        wait: Option<Span>,
        /// Also fail if this participant was only waiting to enter
        #[arg(long)]
        strict: bool,
        /// Report that this participant has not finished its work, and do not wait
        #[arg(long, conflicts_with_all = ["wait", "strict"])]
        failed: bool,
    },
    /// List barriers
    #[command(after_help = "Example:\n  coracle barrier ls -o ndjson")]
    Ls(ListArgs),
    /// Show a barrier, including the participants that have arrived and those that are missing
    #[command(after_help = "Example:\n  coracle barrier show step")]
    Show {
        /// Name of the barrier
        name: String,
    },
    /// Open a gate barrier, which releases its waiters
    #[command(after_help = "Example:\n  coracle barrier open go")]
    Open {
        /// Name of the barrier
        name: String,
    },
    /// Close a gate barrier
    #[command(after_help = "Example:\n  coracle barrier close go")]
    Close {
        /// Name of the barrier
        name: String,
    },
    /// Wait until a gate barrier is open
    #[command(after_help = "Example:\n  coracle barrier await go --wait 1h")]
    Await {
        /// Name of the barrier
        name: String,
        /// How long to wait; 0 checks once [default: no limit]
        #[arg(long, value_name = "DURATION")]
        wait: Option<Span>,
    },
    /// Delete a barrier; its waiters fail with `barrier_broken`
    #[command(
        visible_alias = "rm",
        after_help = "Examples:\n  coracle barrier delete step\n  coracle barrier delete --prefix build-"
    )]
    Delete(NameOrPrefixArg),
}

#[derive(Debug, clap::Args)]
pub struct BarrierCreateArgs {
    /// Name of the barrier
    pub name: String,
    /// Kind of barrier
    #[arg(long, value_enum, default_value_t = BarrierKindArg::Cyclic)]
    pub kind: BarrierKindArg,
    /// Number of participants that must arrive
    #[arg(long, value_name = "N")]
    pub parties: Option<u64>,
    /// IDs of the only participants that may arrive, separated by commas
    #[arg(long, value_delimiter = ',', value_name = "IDS")]
    pub members: Vec<String>,
    /// Let participants that arrive after all are inside join them (double barriers only)
    #[arg(long)]
    pub at_least: bool,
    /// Time after the first arrival at which the barrier breaks (cyclic barriers only)
    // This cannot be called --timeout, which is the global request timeout.
    #[arg(long, value_name = "DURATION")]
    pub breaks_after: Option<Span>,
    /// Time after its last use at which the barrier is deleted [default: never]
    #[arg(long, value_name = "DURATION")]
    pub ttl: Option<Span>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum BarrierKindArg {
    /// Blocks waiters until it is opened
    Gate,
    /// Releases the participants when all have arrived, then starts the next round
    Cyclic,
    /// Makes the participants start together and finish together
    Double,
}

pub async fn run(connection: &Connection, barrier: BarrierCommand) -> Result<(), Failure> {
    let client = connection.client()?;
    match barrier {
        BarrierCommand::Await { name, wait } if connection.curl => {
            CurlRequest::new("POST", &["barriers", &name, "await"]).wait_or_longest(wait).show(connection)
        }
        BarrierCommand::Leave { name, id, failed: true, .. } => {
            let leaving = client.barrier(name).leave_failed(&id).await?;
            connection.output().item(&leaving, &[("inside", leaving.inside.to_string())])
        }
        BarrierCommand::Leave { name, id, wait, strict, .. } if connection.curl => {
            let request = CurlRequest::new("POST", &["barriers", &name, "leave"]);
            request
                .with("id", Some(id))
                .with("strict", strict.then_some(true))
                .wait_or_longest(wait)
                .show(connection)
        }
        BarrierCommand::Create(args) => create(connection, &client, args).await,
        BarrierCommand::Enter(args) => enter::run(connection, args).await,
        BarrierCommand::Leave { name, id, wait, strict, .. } => {
            leave(connection, &client.barrier(name), &id, wait, strict).await
        }
        BarrierCommand::Ls(args) => list(connection, &client, &args).await,
        BarrierCommand::Show { name } => print_barrier(connection, &client.barrier(name).show().await?),
        BarrierCommand::Open { name } => print_gate(connection, client.barrier(name).open().await?.open),
        BarrierCommand::Close { name } => print_gate(connection, client.barrier(name).close().await?.open),
        BarrierCommand::Await { name, wait } => wait_open(connection, &client.barrier(name), wait).await,
        BarrierCommand::Delete(NameOrPrefixArg { name, prefix }) => {
            let deleted = match name {
                Some(name) => client.barrier(name).delete().await?,
                None => client.barriers().delete_prefix(&prefix.unwrap_or_default()).await?,
            };
            connection.output().item(&deleted, &[("deleted", deleted.deleted.to_string())])
        }
    }
}

async fn create(connection: &Connection, client: &Coracle, args: BarrierCreateArgs) -> Result<(), Failure> {
    let BarrierCreateArgs { name, kind, parties, members, at_least, breaks_after: timeout, ttl } = args;
    let kind = match kind {
        BarrierKindArg::Gate => BarrierKind::Gate,
        BarrierKindArg::Cyclic => BarrierKind::Cyclic,
        BarrierKindArg::Double => BarrierKind::Double,
    };
    let exact = at_least.then_some(false);
    let config = BarrierConfig { kind, parties, exact, timeout, members };

    let barrier = client.barrier(name);
    let barrier = if let Some(ttl) = ttl { barrier.ttl(ttl.into()) } else { barrier };
    print_barrier(connection, &barrier.create(&config).await?)
}

async fn leave(
    connection: &Connection,
    barrier: &Barrier,
    id: &str,
    wait: Option<Span>,
    is_strict: bool,
) -> Result<(), Failure> {
    let wait = wait.map_or(Duration::MAX, Duration::from);
    let leaving =
        if is_strict { barrier.leave_strict(id, wait).await } else { barrier.leave(id, wait).await }?;

    connection.output().item(&leaving, &[("inside", leaving.inside.to_string())])?;
    if leaving.inside > 0 { Err(Failure::Exit(WAIT_TIMED_OUT)) } else { Ok(()) }
}

async fn list(connection: &Connection, client: &Coracle, args: &ListArgs) -> Result<(), Failure> {
    let query = client.barriers().query();
    let header = ["BARRIER", "KIND", "OPEN", "PARTIES", "WAITING", "INSIDE"];
    args.print(connection, query, &header, |barrier| {
        vec![
            readable(barrier.name.as_bytes()),
            format!("{:?}", barrier.kind).to_lowercase(),
            barrier.open.map_or_default(|open| open.to_string()),
            barrier.parties.map_or_default(|parties| parties.to_string()),
            barrier.waiting.to_string(),
            barrier.inside.to_string(),
        ]
    })
    .await
}

async fn wait_open(connection: &Connection, barrier: &Barrier, wait: Option<Span>) -> Result<(), Failure> {
    let wait = wait.map_or(Duration::MAX, Duration::from);
    match barrier.wait_open(wait).await {
        Ok(now) => print_gate(connection, now.open),
        Err(error)
            if error.error_code() == Some(ErrorCode::BarrierWaiting)
                || (error.error_code() == Some(ErrorCode::BarrierNotFound) && !wait.is_zero()) =>
        {
            report!("coracle: {error}");
            Err(Failure::Exit(if wait.is_zero() { CONDITION_FAILED } else { WAIT_TIMED_OUT }))
        }
        Err(error) => Err(error.into()),
    }
}

fn print_gate(connection: &Connection, open: bool) -> Result<(), Failure> {
    let now = serde_json::json!({ "open": open });
    connection.output().item(&now, &[("open", open.to_string())])
}

fn print_barrier(connection: &Connection, barrier: &BarrierInfo) -> Result<(), Failure> {
    let names = |names: &mut dyn Iterator<Item = &String>| {
        names.map(|id| readable(id.as_bytes())).collect::<Vec<_>>().join(" ")
    };
    let there = |inside: bool| {
        names(&mut barrier.present.iter().filter(|party| party.inside == inside).map(|party| &party.id))
    };
    let mut fields = vec![("generation", barrier.generation.to_string())];
    if let Some(open) = barrier.open {
        fields.push(("open", open.to_string()));
    } else {
        fields.push(("parties", barrier.parties.unwrap_or_default().to_string()));
        fields.push(("waiting", format!("{} {}", barrier.waiting, there(false)).trim_end().to_owned()));
        fields.push(("inside", format!("{} {}", barrier.inside, there(true)).trim_end().to_owned()));
        fields.push(("missing", names(&mut barrier.missing.iter())));
    }
    connection.output().item(barrier, &fields)
}
