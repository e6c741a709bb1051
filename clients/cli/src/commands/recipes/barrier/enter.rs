//! The `barrier enter` command, which arrives at a barrier, and optionally runs a command inside it.
//!
//! A waiting party is attached to a private session, which the server renews during the wait. Nothing renews that
//! session afterwards, so a party that is inside a double barrier enters again, which only changes its session.

use std::ffi::OsString;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use coracle_client::api::{Entered, SessionId, Span};
use coracle_client::{Barrier, Coracle, Error, Session};
use futures::StreamExt as _;

use crate::commands::recipes::claim::{grace_period, report_rejected_renewal};
use crate::supervisor::{Background, CommandExit, RunLease, Signals, SupervisedCommand};
use crate::support::connection::Connection;
use crate::support::curl::CurlRequest;
use crate::support::exit::{CLAIM_LOST, Failure, INTERRUPTED, WAIT_TIMED_OUT};
use crate::support::interrupt::undo_on_signal;

const DEFAULT_TTL: Span = Span::from_millis_saturating(15_000);

pub const EXAMPLES: &str = "Examples:
  coracle barrier enter step w1 --wait 10m
  coracle barrier enter job w1 -- ./work.sh    run the script, then leave and wait for the others
  coracle barrier enter step w1 --durable      the arrival counts even if this process exits

A participant that is interrupted while it waits withdraws, which breaks a cyclic barrier for the others. Without a \
command, a participant stays inside a double barrier until `coracle barrier leave`.

The command gets the variables CORACLE_BARRIER_NAME, CORACLE_BARRIER_ID, CORACLE_BARRIER_GENERATION and \
CORACLE_BARRIER_INDEX. In a double barrier, it is stopped with all its subprocesses before the participant's session \
can expire, and the exit code is then 125. If it fails or is interrupted, the participant is removed without waiting for \
the others.";

#[derive(Debug, clap::Args)]
pub struct BarrierEnterArgs {
    /// Name of the barrier
    pub name: String,
    /// ID of this participant
    pub id: String,
    /// How long to wait, for entering and again for leaving; with 0, arrive only if this is the last participant
    /// [default: no limit]
    #[arg(long, value_name = "DURATION")]
    pub wait: Option<Span>,
    /// How long the arrival remains valid after this process dies. At a double barrier without a command, an explicit
    /// --ttl also limits how long the participant stays inside after this process has exited [default: 15s]
    #[arg(long, value_name = "DURATION", conflicts_with_all = ["session", "durable"])]
    pub ttl: Option<Span>,
    /// Existing session to attach the arrival to
    #[arg(long, value_name = "SESSION", conflicts_with = "durable")]
    pub session: Option<SessionId>,
    /// Keep the arrival until the barrier releases it, even if this process is interrupted or dies
    #[arg(long)]
    pub durable: bool,
    /// Command to run once all participants have arrived
    #[arg(last = true, value_name = "CMD", conflicts_with_all = ["session", "durable"])]
    pub command: Vec<OsString>,
}

impl BarrierEnterArgs {
    fn wait(&self) -> Duration {
        self.wait.map_or(Duration::MAX, Duration::from)
    }

    /// The TTL of the arrival's own session, if it has one.
    fn private_ttl(&self) -> Option<Span> {
        (self.session.is_none() && !self.durable).then(|| self.ttl.unwrap_or(DEFAULT_TTL))
    }
}

pub async fn run(connection: &Connection, args: BarrierEnterArgs) -> Result<(), Failure> {
    if connection.curl {
        // curl cannot detach the party after the wait, so it gets a session only on request.
        return CurlRequest::new("POST", &["barriers", &args.name, "enter"])
            .with("id", Some(args.id))
            .with("session", args.session)
            .with("ttl", args.ttl)
            .wait_or_longest(args.wait)
            .show(connection);
    }

    let client = connection.client()?;
    let barrier = client.barrier(&args.name);
    let arrival = arrive(&client, &barrier, &args);
    let arrived = if args.durable { arrival.await } else { undo_on_signal(&client, arrival).await? };
    let (entered, session) = arrived?;

    if args.command.is_empty() {
        let index = entered.index.map_or_default(|index| index.to_string());
        let fields = [("generation", entered.generation.to_string()), ("index", index)];
        return connection.output().item(&entered, &fields);
    }

    let command = SupervisedCommand::new(&args.command)
        .env("CORACLE_BARRIER_NAME", &args.name)
        .env("CORACLE_BARRIER_ID", &args.id)
        .env("CORACLE_BARRIER_GENERATION", entered.generation.to_string())
        .env("CORACLE_BARRIER_INDEX", entered.index.map_or_default(|index| index.to_string()));
    let Some(session) = session else {
        // A cyclic barrier keeps nothing after the release.
        let signals = Signals::listen();
        return exit_with(command.start().await?.wait_forwarding(&signals).await.code());
    };

    let result = work_and_leave(&client, &barrier, &args, command, &session).await;
    // Closing the client closes the session, which removes a party that has not left.
    if let Err(error) = client.close().await {
        report!("coracle: {error}");
    }
    result
}

/// Waits for all parties. Also returns a renewed session if the party runs a command inside a double barrier.
async fn arrive(
    client: &Coracle,
    barrier: &Barrier,
    args: &BarrierEnterArgs,
) -> Result<(Entered, Option<Session>), Failure> {
    let mut enter = barrier.enter(&args.id).wait(args.wait());
    if let Some(session) = args.session {
        enter = enter.session_id(session);
    }
    if let Some(ttl) = args.private_ttl() {
        enter = enter.ttl(ttl.into());
    }

    let entered = enter.wait_for_all().await.map_err(|error| match error {
        Error::NotAcquired { .. } => Failure::Coded(WAIT_TIMED_OUT, error.to_string()),
        error => error.into(),
    })?;

    // The response has a session only if the party is inside a double barrier.
    let Some(ttl) = args.private_ttl().filter(|_| entered.session.is_some()) else {
        return Ok((entered, None));
    };
    if !args.command.is_empty() {
        let session = client.session().ttl(ttl.into()).open().await?;
        let entered = barrier.enter(&args.id).session(&session).wait_for_all().await?;
        return Ok((entered, Some(session)));
    }
    if args.ttl.is_some() {
        report!(
            "coracle: warning: nothing renews this participant, so it is removed after --ttl even if it still works; omit --ttl, or give the work as `-- CMD` ttl={ttl}"
        );
        return Ok((entered, None));
    }

    Ok((barrier.enter(&args.id).wait_for_all().await?, None))
}

/// Runs the command inside a double barrier. Only a party whose command has succeeded undisturbed leaves.
async fn work_and_leave(
    client: &Coracle,
    barrier: &Barrier,
    args: &BarrierEnterArgs,
    command: SupervisedCommand<'_>,
    session: &Session,
) -> Result<(), Failure> {
    let listener = Signals::listen();

    let end = work(command, session, &listener).await?;
    if end.is_lost {
        return Err(Failure::Coded(
            CLAIM_LOST,
            "the participant was removed from the barrier, so its command was stopped".into(),
        ));
    }

    exit_with(end.code())?;
    if listener.was_stopped() {
        return Err(Failure::Exit(INTERRUPTED));
    }
    drop(listener);

    let leaving = undo_on_signal(client, barrier.leave_strict(&args.id, args.wait())).await??;

    if leaving.inside > 0 {
        let detail =
            format!("timed out waiting for the other participants to leave inside={}", leaving.inside);
        return Err(Failure::Coded(WAIT_TIMED_OUT, detail));
    }
    Ok(())
}

/// Runs the command for as long as the party is inside the barrier.
async fn work(
    command: SupervisedCommand<'_>,
    session: &Session,
    listener: &Signals,
) -> Result<CommandExit, Failure> {
    let grace = grace_period(None, session.ttl().into())?;

    let is_removed = AtomicBool::new(false);
    let valid_for = || if is_removed.load(Ordering::Relaxed) { Duration::ZERO } else { session.valid_for() };
    let lease = RunLease { valid_for: &valid_for, ttl: session.ttl(), warning: grace };
    let mut running = command.lease(lease).grace(grace).background(Background::Await).start().await?;

    let detect_removal = async {
        // The session holds nothing else. The stream also ends with the session.
        pin!(session.losses()).next().await;
        is_removed.store(true, Ordering::Relaxed);
        std::future::pending::<std::convert::Infallible>().await
    };
    tokio::select! {
        end = running.wait_forwarding(listener) => Ok(end),
        never = detect_removal => match never {},
        never = report_rejected_renewal(session) => match never {},
    }
}

fn exit_with(code: u8) -> Result<(), Failure> {
    if code == 0 { Ok(()) } else { Err(Failure::Exit(code)) }
}
