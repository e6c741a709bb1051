//! The `elect` command, which campaigns and leads while a command runs, and the `election` command, which inspects
//! elections and changes their leaders.

use std::io::IsTerminal;

use clap::Subcommand;
use coracle_client::Coracle;
use coracle_client::api::{Election as ElectionInfo, SessionId};
use futures::StreamExt;

use crate::commands::kv::watch::print_updates;
use crate::commands::recipes::claim;
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::curl::CurlRequest;
use crate::support::exit::Failure;
use crate::support::input;
use crate::support::list_args::AttentionListArgs;
use crate::support::output::{self, OutputFormat};

const EXAMPLES: &str = "Examples:
  coracle elect cron -- ./cron.sh                    run the script on only one of the machines that run this
  coracle elect cron --value 10.0.0.7:80             lead until Ctrl-C, and publish an address
  coracle elect cron --priority 10 --wait 0 -- true  run only if there is no leader; otherwise exit with code 4

The command gets the variables CORACLE_ELECTION_NAME, CORACLE_ELECTION_TOKEN and CORACLE_ELECTION_SESSION. As \
with `coracle lock`, it is stopped before another candidate can become the leader.";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct ElectArgs {
    /// Name of the election: any text up to 512 bytes
    name: String,
    /// Value to publish as the leader; `-` reads standard input [default: host name and process ID]
    #[arg(long, value_name = "TEXT")]
    value: Option<String>,
    /// Priority of this candidate; higher priorities are elected first
    #[arg(long, value_name = "0-255", default_value_t = 0)]
    priority: u8,
    /// Campaign again after losing the leadership, instead of exiting with code 125
    #[arg(long)]
    rejoin: bool,
    #[command(flatten)]
    claim: claim::ClaimArgs,
}

#[derive(Debug, Subcommand)]
pub enum ElectionCommand {
    /// List elections that have a leader
    #[command(after_help = "Example:\n  coracle election ls")]
    Ls(AttentionListArgs),
    /// Show an election's leader, its value, and the other candidates
    #[command(
        after_help = "Examples:\n  coracle election show cron\n  coracle election show cron -o raw    print only the leader's value"
    )]
    Show {
        /// Name of the election
        name: String,
    },
    /// Stream the changes of an election
    #[command(after_help = "Example:\n  coracle election observe cron")]
    Observe {
        /// Name of the election
        name: String,
    },
    /// Make a session step down as the leader, or withdraw as a candidate
    #[command(after_help = "Example:\n  coracle election resign cron --session 7587d8aa00000001 --rejoin")]
    Resign {
        /// Name of the election
        name: String,
        /// Session that resigns
        #[arg(long, value_name = "ID")]
        session: SessionId,
        /// Campaign again, behind all other candidates of the same priority
        #[arg(long)]
        rejoin: bool,
    },
    /// Transfer leadership to another session
    #[command(
        after_help = "Example:\n  coracle election transfer cron --from 7587d8aa00000001 --to 7587d8aa00000002"
    )]
    Transfer {
        /// Name of the election
        name: String,
        /// Session of the current leader
        #[arg(long, value_name = "SESSION")]
        from: SessionId,
        /// Session that becomes the leader
        #[arg(long, value_name = "SESSION")]
        to: SessionId,
    },
}

pub async fn elect(connection: &Connection, args: ElectArgs) -> Result<(), Failure> {
    args.claim.warn_if_guessed("elect", &args.name);
    let value = input::value(&args.value.unwrap_or_else(claim::default_owner))?;

    if connection.curl {
        if args.rejoin {
            report!("coracle: the printed command does not campaign again");
        }
        let request = CurlRequest::new("POST", &["elections", &args.name, "campaign"])
            .with("priority", Some(args.priority))
            .body(value);
        return claim::print_curl(connection, request, args.claim);
    }

    let options = args.claim.of("elections", &args.name);
    let campaign = connection.client()?.election(args.name).campaign(value).priority(args.priority);
    if args.rejoin {
        claim::hold_repeatedly(connection, campaign, options).await
    } else {
        claim::hold(connection, campaign, options).await
    }
}

pub async fn run(connection: &Connection, election: ElectionCommand) -> Result<(), Failure> {
    let client = connection.client()?;
    let output = connection.output();

    match election {
        ElectionCommand::Ls(args) => list(connection, &client, &args).await,
        ElectionCommand::Show { name } => {
            let seen = client.election(name).show().await?;
            let is_raw = output.format() == OutputFormat::Raw && !std::io::stdout().is_terminal();
            match seen.leader.as_ref().map(|leader| &*leader.value.bytes) {
                // Printable text is output as a line, like any raw output. Other values are piped unescaped.
                Some(says) if is_raw && readable(says).as_bytes() != says => output::value(says),
                _ => output.item(&seen, &fields(&seen)),
            }
        }
        ElectionCommand::Observe { name } => {
            let updates = client.election(name).observe().start_with_snapshot();
            print_updates(connection, updates.boxed(), |seen| {
                fields(seen)
                    .iter()
                    .map(|(name, value)| format!("{name}={value}"))
                    .collect::<Vec<_>>()
                    .join("  ")
            })
            .await
        }
        ElectionCommand::Resign { name, session, rejoin } => {
            let done = client.election(name).resign(session, rejoin).await?;
            let leader = done.leader.map_or_else(|| "nobody".to_owned(), |leader| leader.to_string());
            output.item(&done, &[("leader", leader)])
        }
        ElectionCommand::Transfer { name, from, to } => {
            let done = client.election(name).transfer(from, to).await?;
            output.item(&done, &[("token", done.token.to_string())])
        }
    }
}

async fn list(connection: &Connection, client: &Coracle, args: &AttentionListArgs) -> Result<(), Failure> {
    let query = client.elections().query();
    let header = ["ELECTION", "LEADER", "TOKEN", "SAYS", "CANDIDATES"];
    args.print(connection, query, &header, |election| {
        let leader = election.leader.as_ref();
        vec![
            readable(election.name.as_bytes()),
            leader.map_or_default(|leader| leader.session.to_string()),
            leader.map_or_default(|leader| leader.token.to_string()),
            leader.map_or_default(|leader| readable(&leader.value.bytes)),
            election.waiting.unwrap_or(election.candidates.len() as u64).to_string(),
        ]
    })
    .await
}

fn fields(election: &ElectionInfo) -> Vec<(&'static str, String)> {
    let mut fields = match &election.leader {
        None => vec![("leader", "nobody".to_owned())],
        Some(leader) => vec![
            ("says", readable(&leader.value.bytes)),
            ("leader", leader.session.to_string()),
            ("token", leader.token.to_string()),
            ("since", leader.since.to_string()),
        ],
    };
    fields.extend(election.candidates.iter().map(|candidate| {
        let who = candidate.owner.as_deref().map(|owner| readable(owner.as_bytes()));
        let who = who.unwrap_or_else(|| candidate.session.to_string());
        ("candidate", format!("{who} priority={} position={}", candidate.priority, candidate.position))
    }));
    fields
}
