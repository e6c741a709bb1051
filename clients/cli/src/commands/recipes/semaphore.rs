//! The `semaphore` command, which holds permits, optionally while a command runs, and manages semaphores.

use clap::Subcommand;
use coracle_client::api::SessionId;

use crate::commands::recipes::claim;
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::curl::CurlRequest;
use crate::support::exit::Failure;
use crate::support::list_args::AttentionListArgs;

const EXAMPLES: &str = "Examples:
  coracle semaphore gpu --limit 4 -- ./train.sh           run at most four at a time
  coracle semaphore gpu --permits 2 --wait 0 -- ./big.sh  exit with code 4 unless two permits are free
  coracle semaphore show gpu
  coracle semaphore hold show --limit 1 -- true           use a semaphore with the same name as a subcommand

The command gets the variables CORACLE_SEMAPHORE_NAME, CORACLE_SEMAPHORE_TOKEN and CORACLE_SEMAPHORE_SESSION. \
As with `coracle lock`, it is stopped before another client can acquire its permits.";

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, after_help = EXAMPLES)]
pub struct SemaphoreArgs {
    #[command(subcommand)]
    pub action: Option<SemaphoreCommand>,
    #[command(flatten)]
    pub hold: SemaphoreHoldArgs,
}

#[derive(Debug, Subcommand)]
pub enum SemaphoreCommand {
    /// Hold permits; the same as `coracle semaphore NAME`
    #[command(after_help = "Example:\n  coracle semaphore hold ls --limit 2 -- true")]
    Hold(SemaphoreHoldArgs),
    /// List semaphores
    #[command(after_help = "Examples:\n  coracle semaphore ls -o ndjson\n  \
                            coracle semaphore ls --attention      only semaphores with waiters")]
    Ls(AttentionListArgs),
    /// Show a semaphore's limit, holders and waiters
    #[command(after_help = "Example:\n  coracle semaphore show gpu")]
    Show {
        /// Name of the semaphore
        name: String,
    },
    /// Set a semaphore's limit; lowering it does not revoke permits that are held
    #[command(after_help = "Example:\n  coracle semaphore limit gpu 8")]
    Limit {
        /// Name of the semaphore
        name: String,
        /// New total number of permits
        limit: u64,
    },
    /// Force-release all permits, so that the next waiters acquire them
    #[command(after_help = "Example:\n  coracle semaphore break gpu --reason 'the host is gone'")]
    Break {
        /// Name of the semaphore
        name: String,
        /// Reason for breaking the semaphore, which is recorded
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        reason: String,
    },
    /// Transfer held permits to another session
    #[command(
        after_help = "Example:\n  coracle semaphore transfer gpu --from 7587d8aa00000001 --to 7587d8aa00000002"
    )]
    Transfer {
        /// Name of the semaphore
        name: String,
        /// Session that holds the permits
        #[arg(long, value_name = "SESSION")]
        from: SessionId,
        /// Session that receives the permits
        #[arg(long, value_name = "SESSION")]
        to: SessionId,
    },
}

#[derive(Debug, clap::Args)]
pub struct SemaphoreHoldArgs {
    /// Name of the semaphore: any text up to 512 bytes
    #[arg(required = true)]
    pub name: Option<String>,
    /// Total number of permits; creates the semaphore if it does not exist
    #[arg(long, value_name = "N")]
    pub limit: Option<u64>,
    /// Number of permits to acquire, all at once
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub permits: u64,
    /// Free-form description of this claim, visible to clients that inspect the semaphore
    #[arg(long, value_name = "TEXT")]
    pub note: Option<String>,
    #[command(flatten)]
    pub claim: claim::ClaimArgs,
}

pub async fn run(connection: &Connection, semaphore: SemaphoreArgs) -> Result<(), Failure> {
    match semaphore.action {
        None => {
            semaphore
                .hold
                .claim
                .warn_if_guessed("semaphore", semaphore.hold.name.as_deref().unwrap_or_default());
            hold(connection, semaphore.hold).await
        }
        Some(SemaphoreCommand::Hold(args)) => hold(connection, args).await,
        Some(SemaphoreCommand::Ls(args)) => {
            let query = connection.client()?.semaphores().query();
            args.print(
                connection,
                query,
                &["SEMAPHORE", "LIMIT", "FREE", "HOLDERS", "WAITING"],
                |semaphore| {
                    vec![
                        readable(semaphore.name.as_bytes()),
                        semaphore.limit.to_string(),
                        semaphore.free.to_string(),
                        semaphore.holders.len().to_string(),
                        semaphore.waiting.unwrap_or(semaphore.waiters.len() as u64).to_string(),
                    ]
                },
            )
            .await
        }
        Some(SemaphoreCommand::Show { name }) => show(connection, &name).await,
        Some(SemaphoreCommand::Limit { name, limit }) => {
            let set = connection.client()?.semaphores().set_limit(&name, limit).await?;
            connection
                .output()
                .item(&set, &[("limit", set.limit.to_string()), ("free", set.free.to_string())])
        }
        Some(SemaphoreCommand::Break { name, reason }) => {
            let broken = connection.client()?.semaphores().break_holds(&name, &reason).await?;
            connection.output().item(&broken, &[("broken", broken.broken.len().to_string())])
        }
        Some(SemaphoreCommand::Transfer { name, from, to }) => {
            let done = connection.client()?.semaphores().transfer(&name, from, to).await?;
            connection.output().item(&done, &[("token", done.token.to_string())])
        }
    }
}

async fn hold(connection: &Connection, args: SemaphoreHoldArgs) -> Result<(), Failure> {
    let name = args.name.unwrap_or_default();
    if connection.curl {
        let request = CurlRequest::new("POST", &["semaphores", &name, "acquire"])
            .with("limit", args.limit)
            .with("permits", Some(args.permits))
            .with("note", args.note);
        return claim::print_curl(connection, request, args.claim);
    }
    let mut acquire = connection.client()?.semaphore(&name).permits(args.permits);
    if let Some(limit) = args.limit {
        acquire = acquire.limit(limit);
    }
    if let Some(note) = args.note {
        acquire = acquire.note(note);
    }
    claim::hold(connection, acquire, args.claim.of("semaphores", &name)).await
}

async fn show(connection: &Connection, name: &str) -> Result<(), Failure> {
    let semaphore = connection.client()?.semaphores().show(name).await?;
    let mut fields = vec![("limit", semaphore.limit.to_string()), ("free", semaphore.free.to_string())];
    let who = |owner: &Option<String>, session: SessionId| match owner {
        Some(owner) => readable(owner.as_bytes()),
        None => session.to_string(),
    };
    fields.extend(semaphore.holders.iter().map(|holder| {
        let who = who(&holder.owner, holder.session);
        let token = holder.token;
        ("holder", format!("{who} permits={} token={token}", holder.permits))
    }));
    fields.extend(semaphore.waiters.iter().map(|waiter| {
        let who = who(&waiter.owner, waiter.session);
        ("waiter", format!("{who} permits={} position={}", waiter.permits, waiter.position))
    }));
    connection.output().item(&semaphore, &fields)
}
