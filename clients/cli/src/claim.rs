//! Holding a claim, a lock, permits or leadership, with or without a command under it.

use std::convert::Infallible;
use std::ffi::OsString;
use std::time::Duration;

use coracle_client::api::Span;
use coracle_client::{Acquire, ClaimGuard, Error, Session};
use serde::Serialize;

use crate::bytes_arg::readable;
use crate::connection::Connection;
use crate::curl::Request;
use crate::exit::{CLAIM_LOST, Failure, INTERRUPTED, REFUSED, WAIT_RAN_OUT};
use crate::supervisor::{Command, End, Lease, Signal, Signals};

/// For how long a claim is being given back after its command: time for an election. Then its ttl frees it.
const RELEASE: Duration = Duration::from_secs(5);
/// The same for a claim that is as good as lost: a courtesy to who waits.
const RELEASE_LOST: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub struct Terms {
    /// How long to wait in line, 0 to try once [default: without end]
    #[arg(long, value_name = "DURATION")]
    pub wait: Option<Span>,
    /// How long the claim outlives this process
    #[arg(long, value_name = "DURATION", default_value = "15s")]
    pub ttl: Span,
    /// Time between SIGTERM and SIGKILL when the claim is being lost, at most a third of the ttl [default: 5s or a third]
    #[arg(long, value_name = "DURATION")]
    pub grace: Option<Span>,
    /// Who, for those who look [default: host and process id]
    #[arg(long, value_name = "TEXT")]
    pub owner: Option<String>,
    /// The command to run meanwhile
    #[arg(last = true, value_name = "CMD")]
    pub command: Vec<OsString>,
}

/// What is told of a claim that is held.
#[derive(Serialize)]
struct Held {
    claim: String,
    session: String,
    token: u64,
    valid_for: Span,
}

/// Acquire it, and hold it for as long as the command runs, or until interrupted.
pub async fn hold(connection: &Connection, acquire: Acquire, args: Terms) -> Result<(), Failure> {
    let grace = grace(args.grace, args.ttl)?;
    let signals = Signals::listen();
    let wait = args.wait.map_or(Duration::MAX, Duration::from);
    let acquire = acquire.ttl(args.ttl.into()).owner(args.owner.unwrap_or_else(me)).wait(wait);
    let Some(guard) = granted(acquire, wait, &signals).await? else {
        return Err(Failure::Exit(INTERRUPTED));
    };
    if args.command.is_empty() {
        return hold_until_interrupted(connection, guard, signals).await;
    }
    let end = tokio::select! {
        end = run(&guard, &args.command, grace, &signals) => end,
        never = tell_refusal(guard.session()) => match never {},
    };
    if end.as_ref().is_ok_and(|end| end.is_lost) {
        if end.is_ok_and(|end| end.code() == 128 + Signal::SIGKILL as u8) {
            say!("coracle: claim lost, killing the command");
        } else {
            say!("coracle: claim lost");
        }
        if let Err(Error::ClaimLost { reason, .. }) = guard.check() {
            say!("coracle: reason: {reason}");
        }
        let _ = tokio::time::timeout(RELEASE_LOST, guard.release()).await;
        return Err(Failure::Exit(CLAIM_LOST));
    }
    if let Err(lost) = release(guard).await {
        end?.kill_leftovers();
        return Err(lost);
    }
    match end?.code() {
        0 => Ok(()),
        code => Err(Failure::Exit(code)),
    }
}

/// Reports at once that a renewal was rejected, and for how long it still counts.
pub async fn tell_refusal(session: &Session) -> Infallible {
    let why = session.refused().await;
    say!("coracle: the renewal was refused: {why} valid_for={}", Span::from(session.valid_for()));
    std::future::pending().await
}

/// Run the command to its end, or to the end of the claim.
async fn run(
    guard: &ClaimGuard,
    argv: &[OsString],
    grace: Duration,
    signals: &Signals,
) -> Result<End, Failure> {
    // LOCK, SEMAPHORE, ELECTION: the family without its plural.
    let family = guard.fence().claim();
    let kind = family.split('/').next().unwrap_or_default().trim_end_matches('s').to_uppercase();
    let valid_for = || guard.valid_for();
    let mut running = Command::new(argv)
        .env(format!("CORACLE_{kind}_NAME"), guard.name())
        .env(format!("CORACLE_{kind}_TOKEN"), guard.token().to_string())
        .env(format!("CORACLE_{kind}_SESSION"), guard.session().id().to_string())
        .lease(Lease { valid_for: &valid_for, ttl: guard.session().ttl(), warning: grace })
        .grace(grace)
        .start()
        .await?;
    Ok(running.ended_passing_on(signals).await)
}

/// Give back a claim that was ours to the end by our own clock. Fails only if it turns out to have been taken away.
async fn release(guard: ClaimGuard) -> Result<(), Failure> {
    // An answer after its time could not tell a claim that was taken from one that has run out since.
    match tokio::time::timeout(RELEASE.min(guard.valid_for()), guard.release()).await {
        Ok(Ok(())) => {}
        Ok(Err(lost @ (Error::ClaimLost { .. } | Error::SessionLost(_)))) => return Err(lost.into()),
        Ok(Err(error)) => say!("coracle: the claim is free after its ttl: {error}"),
        Err(_) => say!("coracle: the claim is free after its ttl: no node answered in time"),
    }
    Ok(())
}

/// Grace for a ttl: what was asked for, at most a third of the ttl, because a healthy renewal may be that late.
fn grace(asked: Option<Span>, ttl: Span) -> Result<Duration, Failure> {
    let most = ttl.as_duration() / 3;
    match asked.map(Duration::from) {
        None => Ok(most.min(Duration::from_secs(5))),
        Some(grace) if grace <= most => Ok(grace),
        Some(_) => {
            let most = Span::from(most);
            Err(Failure::Usage(format!("--grace must be at most a third of --ttl limit={most}")))
        }
    }
}

/// Wait in line; `None` if interrupted meanwhile.
async fn granted(acquire: Acquire, wait: Duration, signals: &Signals) -> Result<Option<ClaimGuard>, Failure> {
    let acquire = acquire.on_waiting(|waiting| {
        if let Some(until) = waiting.closed_until {
            say!("coracle: closed until {until}; `coracle lock break` opens it");
        }
        let blockers: Vec<String> =
            waiting.blockers.iter().map(|b| readable(b.owner.as_deref().unwrap_or("?").as_bytes())).collect();
        say!("coracle: waiting position={} behind={}", waiting.position, blockers.join(","));
    });
    tokio::select! {
        acquired = acquire.acquire() => match acquired {
            Ok(guard) => Ok(Some(guard)),
            Err(error @ Error::NotAcquired { .. }) => {
                say!("coracle: {error}");
                Err(Failure::Exit(if wait.is_zero() { REFUSED } else { WAIT_RAN_OUT }))
            }
            Err(error) => Err(error.into()),
        },
        // Dropping the acquire closes its session, which leaves the line; give that a moment to go out.
        () = signals.stop() => {
            tokio::time::sleep(Duration::from_millis(100)).await;
            Ok(None)
        }
    }
}

async fn hold_until_interrupted(
    connection: &Connection,
    guard: ClaimGuard,
    signals: Signals,
) -> Result<(), Failure> {
    let held = Held {
        claim: guard.fence().claim(),
        session: guard.session().id().to_string(),
        token: guard.token(),
        valid_for: guard.valid_for().into(),
    };
    let fields = [("token", held.token.to_string()), ("session", held.session.clone())];
    connection.output().item(&held, &fields)?;
    say!("coracle: held until interrupted claim={}", readable(held.claim.as_bytes()));
    tokio::select! {
        never = tell_refusal(guard.session()) => match never {},
        reason = guard.lost() => {
            say!("coracle: claim lost: {reason}");
            Err(Failure::Exit(CLAIM_LOST))
        }
        () = signals.stop() => signals.unless_stopped(guard.release()).await,
    }
}

/// Show the one call that makes a claim and holds it for as long as curl runs.
pub fn curl(connection: &Connection, request: Request, args: Terms) -> Result<(), Failure> {
    let owner = args.owner.unwrap_or_else(me);
    request.held(Some(args.ttl)).wait(args.wait).with("owner", Some(owner)).show(connection)
}

/// Host name and process id.
pub fn me() -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    format!("{host}/{}", std::process::id())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grace_is_at_most_a_third() {
        let span = |text: &str| text.parse::<Span>().unwrap();
        assert_eq!(grace(None, span("15s")).unwrap(), Duration::from_secs(5));
        assert_eq!(grace(None, span("6s")).unwrap(), Duration::from_secs(2));
        assert_eq!(grace(None, span("1h")).unwrap(), Duration::from_secs(5));
        assert_eq!(grace(Some(span("20s")), span("1m")).unwrap(), Duration::from_secs(20));
        assert_eq!(grace(Some(span("6s")), span("15s")).unwrap_err().code(), 2);
    }
}
