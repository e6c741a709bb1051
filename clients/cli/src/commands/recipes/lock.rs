//! The `lock` command, which holds a lock, optionally while a command runs, and inspects, breaks and transfers locks.

use clap::Subcommand;
use coracle_client::Acquire;
use coracle_client::api::SessionId;

use crate::commands::recipes::claim;
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::curl::CurlRequest;
use crate::support::exit::Failure;
use crate::support::list_args::AttentionListArgs;
use crate::support::output;

const EXAMPLES: &str = "Examples:
  coracle lock deploy -- ./deploy.sh              run the script while holding the lock
  coracle lock deploy --wait 0 -- ./deploy.sh     run it only if the lock is free; otherwise exit with code 4
  coracle lock deploy                             hold the lock until Ctrl-C
  coracle lock a -- sh -c 'coracle lock b --within $CORACLE_LOCK_SESSION -- ./job'
  coracle lock show deploy
  coracle lock hold show -- true                  hold a lock that has the same name as a subcommand

The command runs in its own process group, and gets the variables CORACLE_LOCK_NAME, CORACLE_LOCK_TOKEN and \
CORACLE_LOCK_SESSION. If the lock cannot be renewed, the command gets SIGTERM when only --grace remains of the \
lock's guaranteed validity, and SIGKILL before another client can acquire the lock. The exit code is then 125. \
If the lock is already lost, the command gets SIGKILL immediately.";

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, after_help = EXAMPLES)]
pub struct LockArgs {
    #[command(subcommand)]
    pub action: Option<LockCommand>,
    #[command(flatten)]
    pub hold: LockHoldArgs,
}

#[derive(Debug, Subcommand)]
pub enum LockCommand {
    /// Hold a lock; the same as `coracle lock NAME`
    #[command(after_help = "Example:\n  coracle lock hold ls -- true")]
    Hold(LockHoldArgs),
    /// List locks that have a holder or a waiter
    #[command(after_help = "Examples:\n  coracle lock ls -o ndjson\n  \
                            coracle lock ls --attention      only locks with waiters or an overdue holder\n  \
                            coracle lock ls --contains deploy --count")]
    Ls(AttentionListArgs),
    /// Show a lock's holders and waiters
    #[command(after_help = "Example:\n  coracle lock show deploy")]
    Show {
        /// Name of the lock
        name: String,
    },
    /// Force-release a lock, or end its `min_hold` or `lock_delay` period, so that the next waiter acquires it
    #[command(after_help = "Example:\n  coracle lock break deploy --reason 'ci-7 is stuck'")]
    Break {
        /// Name of the lock
        name: String,
        /// Reason for breaking the lock, which is recorded
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        reason: String,
        /// Greatest fencing token to break; fail if a later holder has acquired the lock
        #[arg(long, value_name = "TOKEN")]
        max_token: Option<u64>,
    },
    /// Transfer a held lock to another session, ahead of the wait queue
    #[command(
        after_help = "Example:\n  coracle lock transfer deploy --from 7587d8aa00000001 --to 7587d8aa00000002"
    )]
    Transfer {
        /// Name of the lock
        name: String,
        /// Session that holds the lock
        #[arg(long, value_name = "SESSION")]
        from: SessionId,
        /// Session that receives the lock
        #[arg(long, value_name = "SESSION")]
        to: SessionId,
    },
}

#[derive(Debug, clap::Args)]
pub struct LockHoldArgs {
    /// Name of the lock: any text up to 512 bytes
    #[arg(required = true)]
    pub name: Option<String>,
    /// Acquire the lock in shared mode, which allows other shared holders
    #[arg(long)]
    pub shared: bool,
    /// Free-form description of this claim, visible to clients that inspect the lock
    #[arg(long, value_name = "TEXT")]
    pub note: Option<String>,
    /// Sessions of all locks that stay held while this one is awaited, so that a deadlock is detected
    #[arg(long, value_name = "SESSION,...", value_delimiter = ',')]
    pub within: Vec<SessionId>,
    #[command(flatten)]
    pub claim: claim::ClaimArgs,
}

pub async fn run(connection: &Connection, lock: LockArgs) -> Result<(), Failure> {
    match lock.action {
        None => {
            lock.hold.claim.warn_if_guessed("lock", lock.hold.name.as_deref().unwrap_or_default());
            hold(connection, lock.hold).await
        }
        Some(LockCommand::Hold(args)) => hold(connection, args).await,
        Some(LockCommand::Ls(args)) => list(connection, &args).await,
        Some(LockCommand::Show { name }) => show(connection, &name).await,
        Some(LockCommand::Break { name, reason, max_token }) => {
            let locks = connection.client()?.locks();
            let broken = match max_token {
                Some(max_token) => locks.break_holds_up_to(&name, &reason, max_token).await?,
                None => locks.break_holds(&name, &reason).await?,
            };

            if broken.broken.is_empty() {
                report!("coracle: the lock had no holder; its min_hold or lock_delay period was ended");
            }
            connection.output().item(&broken, &[("broken", broken.broken.len().to_string())])
        }
        Some(LockCommand::Transfer { name, from, to }) => {
            let done = connection.client()?.locks().transfer(&name, from, to).await?;
            let fields = [("token", done.token.to_string()), ("valid for", done.valid_for.to_string())];
            connection.output().item(&done, &fields)
        }
    }
}

async fn hold(connection: &Connection, args: LockHoldArgs) -> Result<(), Failure> {
    let name = args.name.unwrap_or_default();
    if connection.curl {
        let within: Vec<_> = args.within.iter().map(ToString::to_string).collect();
        let request = CurlRequest::new("POST", &["locks", &name, "acquire"])
            .with("mode", args.shared.then_some("shared"))
            .with("within", (!within.is_empty()).then(|| within.join(",")))
            .with("note", args.note);
        return claim::print_curl(connection, request, args.claim);
    }
    let mut lock = args.within.into_iter().fold(connection.client()?.lock(&name), Acquire::within_session);
    if args.shared {
        lock = lock.shared();
    }
    if let Some(note) = args.note {
        lock = lock.note(note);
    }
    claim::hold(connection, lock, args.claim.of("locks", &name)).await
}

fn warn_if_unavailable(lock: &coracle_client::api::Lock) {
    if let Some(until) = lock.closed_until {
        let name = readable(lock.name.as_bytes());
        report!(
            "coracle: {name} cannot be acquired until {until}; `coracle lock break {}` makes it available now",
            coracle_client::curl::quote(&name)
        );
    }
}

async fn list(connection: &Connection, args: &AttentionListArgs) -> Result<(), Failure> {
    let Some(locks) = args.fetch(connection, connection.client()?.locks().query()).await? else {
        return Ok(());
    };
    locks.iter().for_each(warn_if_unavailable);

    connection.output().list(&locks, &["LOCK", "HOLDERS", "WAITING", "TOKEN", "OWNER", "SINCE"], |lock| {
        let first = lock.holders.first();
        vec![
            readable(lock.name.as_bytes()),
            lock.holders.len().to_string(),
            lock.waiters.len().to_string(),
            first.map_or_default(|holder| holder.token.to_string()),
            first.and_then(|holder| holder.owner.as_deref()).map_or_default(|o| readable(o.as_bytes())),
            first.map_or_default(|holder| holder.since.to_string()),
        ]
    })
}

async fn show(connection: &Connection, name: &str) -> Result<(), Failure> {
    let lock = connection.client()?.locks().show(name).await?;
    warn_if_unavailable(&lock);

    let output = connection.output();
    if output.format() != output::OutputFormat::Table {
        let token = lock.holders.first().map_or_default(|holder| holder.token.to_string());
        return output.item(&lock, &[("token", token)]);
    }

    let holders = lock
        .holders
        .iter()
        .map(|h| (String::from("holder"), &h.owner, h.mode, h.session, h.since, Some(h.token), &h.note));
    let waiters = lock
        .waiters
        .iter()
        .map(|w| (format!("waiter {}", w.position), &w.owner, w.mode, w.session, w.since, None, &w.note));
    let rows: Vec<_> = holders.chain(waiters).collect();

    output.list(
        &rows,
        &["ROLE", "TOKEN", "MODE", "SESSION", "SINCE", "OWNER", "NOTE"],
        |(role, owner, mode, session, since, token, note)| {
            vec![
                role.clone(),
                token.map_or_default(|token| token.to_string()),
                mode.as_str().to_owned(),
                session.to_string(),
                since.to_string(),
                owner.as_deref().map_or_default(|owner| readable(owner.as_bytes())),
                note.as_deref().map_or_default(|note| readable(note.as_bytes())),
            ]
        },
    )
}
