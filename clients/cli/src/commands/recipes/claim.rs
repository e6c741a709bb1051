//! Acquires and holds a claim (a lock, semaphore permits or leadership), optionally while a command runs.

use std::convert::Infallible;
use std::ffi::OsString;
use std::pin::pin;
use std::time::Duration;

use coracle_client::api::Span;
use coracle_client::{Acquire, ClaimGuard, Error, LossReason, Session, SessionState, default_session_name};
use futures::{FutureExt, StreamExt};
use serde::Serialize;

use crate::args::guesses;
use crate::supervisor::{Background, CommandExit, RunLease, Signal, Signals, SupervisedCommand};
use crate::support::bytes_arg::readable;
use crate::support::connection::Connection;
use crate::support::curl::CurlRequest;
use crate::support::exit::{CLAIM_LOST, CONDITION_FAILED, Failure, INTERRUPTED, WAIT_TIMED_OUT};

/// How long to try to release a claim after its command exits. This allows for a leader election, and for the retry
/// of an unanswered attempt, whose response shows whether the claim was lost. Otherwise the claim expires with its TTL.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// The release timeout for a claim that is almost certainly lost. Releasing it only spares the next waiter some time.
const RELEASE_LOST_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to search the history for the reason of a break.
const BREAK_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The variable that lists, as a JSON array, the claims that the enclosing `coracle` commands hold.
const ENCLOSING: &str = "CORACLE_ENCLOSING_CLAIMS";
/// A nested claim that is granted within this time, such as a shared lock, causes no warning.
const NESTED_WAIT_WARNING: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub struct ClaimArgs {
    /// How long to wait in the wait queue; 0 tries once [default: no limit]
    #[arg(long, value_name = "DURATION")]
    pub wait: Option<Span>,
    /// Session TTL: how long the claim lasts after this process dies
    #[arg(long, value_name = "DURATION", default_value = "15s")]
    pub ttl: Span,
    /// Time between SIGTERM and SIGKILL when the claim is about to be lost; at most a third of the TTL
    /// [default: 5s, or a third of the TTL if that is less]
    #[arg(long, value_name = "DURATION")]
    pub grace: Option<Span>,
    /// Free-form name of this client, visible to clients that inspect the claim [default: host name and process ID]
    #[arg(long, value_name = "TEXT")]
    pub owner: Option<String>,
    /// When the command exits, stop its background processes instead of waiting for them
    #[arg(long, requires = "command")]
    pub stop_background: bool,
    /// Command to run while the claim is held; without one, the claim is held until interrupted
    #[arg(last = true, value_name = "CMD")]
    pub command: Vec<OsString>,
    /// What is claimed, such as `locks/deploy`.
    #[arg(skip)]
    object: String,
}

impl ClaimArgs {
    pub fn of(self, family: &str, name: &str) -> Self {
        Self { object: format!("{family}/{name}"), ..self }
    }

    /// Warns if the name in `coracle VERB NAME` was probably meant as a subcommand, as in `coracle lock list`.
    pub fn warn_if_guessed(&self, verb: &str, name: &str) {
        if let Some(call) = guesses::meant_call(verb, name).filter(|_| self.command.is_empty()) {
            report!("coracle: warning: `{name}` is not a subcommand, so it is used as the name; {call}");
        }
    }
}

fn enclosing_claims() -> Vec<String> {
    serde_json::from_str(&std::env::var(ENCLOSING).unwrap_or_default()).unwrap_or_default()
}

/// The output for a claim that is held without a command.
#[derive(Serialize)]
struct HeldClaimOutput {
    claim: String,
    session: String,
    token: u64,
    valid_for: Span,
}

/// Acquires the claim, and holds it until the command exits or, without a command, until interrupted.
pub async fn hold(connection: &Connection, acquire: Acquire, args: ClaimArgs) -> Result<(), Failure> {
    match hold_once(connection, acquire, &args, &Signals::listen()).await? {
        HoldEnd::Released => Ok(()),
        HoldEnd::Lost => Err(Failure::Exit(CLAIM_LOST)),
    }
}

/// Like [`hold`], but starts over whenever the claim is lost.
pub async fn hold_repeatedly(
    connection: &Connection,
    acquire: Acquire,
    args: ClaimArgs,
) -> Result<(), Failure> {
    let signals = Signals::listen();
    while let HoldEnd::Lost = hold_once(connection, acquire.clone(), &args, &signals).await? {
        if signals.was_stopped() {
            return Err(Failure::Exit(CLAIM_LOST));
        }
        report!("coracle: rejoining the wait queue");
    }
    Ok(())
}

enum HoldEnd {
    Released,
    Lost,
}

async fn hold_once(
    connection: &Connection,
    acquire: Acquire,
    args: &ClaimArgs,
    signals: &Signals,
) -> Result<HoldEnd, Failure> {
    let grace = grace_period(args.grace, args.ttl)?;
    let wait = args.wait.map_or(Duration::MAX, Duration::from);
    // A named session outlasts a break of its claim, and the command can attach more to it.
    let acquire = match &args.owner {
        Some(owner) => acquire.owner(owner.clone()).session_name(owner.clone()),
        None => acquire.owner(default_owner()).session_name(default_session_name("")),
    };
    let acquire = acquire.ttl(args.ttl.into()).wait(wait);
    let Some(guard) = wait_for_grant(acquire, &args.object, wait, signals).await? else {
        return Err(Failure::Exit(INTERRUPTED));
    };

    if args.command.is_empty() {
        return hold_until_interrupted(connection, guard, signals).await;
    }

    let grant = Grant::of(&guard);
    let end = tokio::select! {
        end = run(&guard, args, grace, signals) => end,
        never = detect_loss(&guard) => match never {},
        never = report_rejected_renewal(guard.session()) => match never {},
    };

    if end.as_ref().is_ok_and(|end| end.is_lost) {
        let was_killed = end.is_ok_and(|end| end.code() == 128 + Signal::SIGKILL as u8);
        report_loss(connection, &guard, &grant, was_killed).await;
        let _ = tokio::time::timeout(RELEASE_LOST_TIMEOUT, guard.release()).await;
        return Ok(HoldEnd::Lost);
    }

    if let Err(lost) = release(guard).await {
        end?.kill_leftovers();
        report!("coracle: {lost}");
        if let Error::ClaimLost { reason, .. } = lost {
            grant.report_break(connection, reason).await;
        }
        return Ok(HoldEnd::Lost);
    }

    match end?.code() {
        0 => Ok(HoldEnd::Released),
        code => Err(Failure::Exit(code)),
    }
}

/// Reports that the claim was lost while its command ran, and why.
async fn report_loss(connection: &Connection, guard: &ClaimGuard, grant: &Grant, was_killed: bool) {
    if was_killed {
        report!("coracle: claim lost, killing the command");
    } else {
        report!("coracle: claim lost");
    }
    if let Err(Error::ClaimLost { reason, .. }) = guard.check() {
        report!("coracle: reason: {reason}");
        grant.report_break(connection, reason).await;
    }
}

/// Makes the guard notice a break or transfer within about a second, instead of at the next renewal. Its validity then
/// drops to zero, on which the supervisor acts. Never returns.
async fn detect_loss(guard: &ClaimGuard) -> Infallible {
    guard.lost().await;
    std::future::pending().await
}

/// Identifies a grant, also after its guard has been released.
struct Grant {
    /// The resource type, such as `locks`.
    family: String,
    name: String,
    token: u64,
}

impl Grant {
    fn of(guard: &ClaimGuard) -> Self {
        let family = guard.fence().claim().split('/').next().unwrap_or_default().to_owned();
        Self { family, name: guard.name().to_owned(), token: guard.token() }
    }

    /// Returns the loss that a renewal has named. A missing hold does not count, because a release also removes it.
    fn reported_loss(&self, session: &Session) -> Option<LossReason> {
        if session.state() == SessionState::Lost(LossReason::Expired) {
            return Some(LossReason::Expired);
        }

        let mut losses = pin!(session.losses());
        std::iter::from_fn(|| losses.next().now_or_never().flatten())
            .any(|lost| lost.family == self.family && lost.token == Some(self.token))
            .then_some(LossReason::Revoked)
    }

    /// Reports who broke the claim and why. Only the history records that, so nothing is printed if it cannot be read.
    async fn report_break(&self, connection: &Connection, loss: LossReason) {
        let LossReason::Revoked = loss else { return };
        let Ok(client) = connection.client() else { return };
        let search = client.history().families(&[&self.family]).name(&self.name).ops(&["broken"]).limit(1);
        let Ok(Ok(found)) = tokio::time::timeout(BREAK_LOOKUP_TIMEOUT, search).await else { return };
        // A fencing token is the revision of its grant. An earlier break ended another hold.
        let Some(broken) = found.items.iter().find(|item| item.revision >= self.token) else { return };
        let field = |name: &str, text: Option<&str>| {
            text.map_or_default(|text| format!(" {name}={}", readable(text.as_bytes())))
        };
        let by = field("by", broken.event.principal.as_deref());
        report!("coracle: the claim was broken{by}{}", field("reason", broken.event.reason.as_deref()));
    }
}

/// Reports a rejected renewal as soon as it happens, with the session's remaining validity. Never returns.
pub async fn report_rejected_renewal(session: &Session) -> Infallible {
    let why = session.refused().await;
    report!("coracle: the session renewal was rejected: {why} valid_for={}", Span::from(session.valid_for()));
    std::future::pending().await
}

/// Runs the command until it exits, or stops it when the claim is being lost.
async fn run(
    guard: &ClaimGuard,
    args: &ClaimArgs,
    grace: Duration,
    signals: &Signals,
) -> Result<CommandExit, Failure> {
    // LOCK, SEMAPHORE or ELECTION: the resource type in the singular.
    let kind = Grant::of(guard).family.trim_end_matches('s').to_uppercase();
    let valid_for = || guard.valid_for();

    let mut running = SupervisedCommand::new(&args.command)
        .env(ENCLOSING, serde_json::to_string(&[enclosing_claims(), vec![args.object.clone()]].concat())?)
        .env(format!("CORACLE_{kind}_NAME"), guard.name())
        .env(format!("CORACLE_{kind}_TOKEN"), guard.token().to_string())
        .env(format!("CORACLE_{kind}_SESSION"), guard.session().id().to_string())
        .lease(RunLease { valid_for: &valid_for, ttl: guard.session().ttl(), warning: grace })
        .grace(grace)
        .background(if args.stop_background { Background::Stop } else { Background::Await })
        .start()
        .await?;
    Ok(running.wait_forwarding(signals).await)
}

/// Releases a claim that, by the local clock, was valid until the command exited. Fails only if the cluster reports
/// that the claim had been lost.
async fn release(guard: ClaimGuard) -> Result<(), Error> {
    // After the claim's validity ends, a response cannot distinguish a revoked claim from one that has since expired.
    let limit = RELEASE_TIMEOUT.min(guard.valid_for());

    // A reported loss also ends the validity, so this check must follow the reading above.
    if let Err(lost @ Error::ClaimLost { reason: LossReason::Revoked | LossReason::Expired, .. }) =
        guard.check()
    {
        let _ = tokio::time::timeout(RELEASE_LOST_TIMEOUT, guard.release()).await;
        return Err(lost);
    }

    let grant = Grant::of(&guard);
    let session = guard.session().clone();
    let cause = match tokio::time::timeout(limit, guard.release_quickly()).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(lost @ (Error::ClaimLost { .. } | Error::SessionLost(_)))) => return Err(lost),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "no node responded in time".to_owned(),
    };

    if let Some(reason) = grant.reported_loss(&session) {
        return Err(Error::ClaimLost { name: grant.name, reason });
    }
    report!(
        "coracle: cannot confirm the release; if the claim is still held, it will expire with its TTL: {cause}"
    );
    Ok(())
}

/// Returns the grace period. It may be at most a third of the TTL, because a healthy renewal can be that late.
pub fn grace_period(requested: Option<Span>, ttl: Span) -> Result<Duration, Failure> {
    let most = ttl.as_duration() / 3;
    match requested.map(Duration::from) {
        None => Ok(most.min(Duration::from_secs(5))),
        Some(grace) if grace <= most => Ok(grace),
        Some(_) => {
            let most = Span::from(most);
            Err(Failure::Usage(format!("--grace must be at most a third of --ttl limit={most}")))
        }
    }
}

/// Waits until the claim is granted. Returns `None` if interrupted by a signal.
async fn wait_for_grant(
    acquire: Acquire,
    object: &str,
    wait: Duration,
    signals: &Signals,
) -> Result<Option<ClaimGuard>, Failure> {
    let acquire = acquire.on_error(|error| report!("coracle: retrying: {error}"));
    let acquire = acquire.on_waiting(|waiting| {
        if let Some(until) = waiting.closed_until {
            report!("coracle: the lock cannot be acquired until {until}; `coracle lock break NAME` makes it available now");
        }
        let blockers: Vec<String> =
            waiting.blockers.iter().map(|b| readable(b.owner.as_deref().unwrap_or("?").as_bytes())).collect();
        report!("coracle: waiting position={} behind={}", waiting.position, blockers.join(","));
    });

    tokio::select! {
        acquired = acquire.acquire() => match acquired {
            Ok(guard) => Ok(Some(guard)),
            Err(error @ Error::NotAcquired { .. }) => {
                report!("coracle: {error}");
                Err(Failure::Exit(if wait.is_zero() { CONDITION_FAILED } else { WAIT_TIMED_OUT }))
            }
            Err(error) => Err(error.into()),
        },
        never = warn_if_nested(object) => match never {},
        // Dropping the acquire closes its session, which leaves the wait queue. Give that request time to be sent.
        () = signals.stop() => {
            tokio::time::sleep(Duration::from_millis(100)).await;
            Ok(None)
        }
    }
}

/// Reports a wait for an enclosing command's claim. That is no error, because this command may run in the background.
async fn warn_if_nested(object: &str) -> Infallible {
    if enclosing_claims().iter().any(|held| held == object) {
        tokio::time::sleep(NESTED_WAIT_WARNING).await;
        report!(
            "coracle: warning: possible deadlock: an enclosing coracle command has the same claim, and claims are not reentrant claim={}",
            readable(object.as_bytes())
        );
    }
    std::future::pending().await
}

async fn hold_until_interrupted(
    connection: &Connection,
    guard: ClaimGuard,
    signals: &Signals,
) -> Result<HoldEnd, Failure> {
    let held = HeldClaimOutput {
        claim: guard.fence().claim(),
        session: guard.session().id().to_string(),
        token: guard.token(),
        valid_for: guard.valid_for().into(),
    };
    let fields = [("token", held.token.to_string()), ("session", held.session.clone())];
    connection.output().item(&held, &fields)?;
    report!("coracle: held until interrupted claim={}", readable(held.claim.as_bytes()));

    tokio::select! {
        never = report_rejected_renewal(guard.session()) => match never {},
        reason = guard.lost() => {
            report!("coracle: claim lost: {reason}");
            Grant::of(&guard).report_break(connection, reason).await;
            Ok(HoldEnd::Lost)
        }
        () = signals.stop() => signals.unless_stopped(guard.release()).await.map(|()| HoldEnd::Released),
    }
}

/// Prints the curl command that acquires the claim and holds it for as long as curl runs.
pub fn print_curl(connection: &Connection, request: CurlRequest, args: ClaimArgs) -> Result<(), Failure> {
    let owner = args.owner.unwrap_or_else(default_owner);
    request.hold_while_connected(Some(args.ttl)).wait(args.wait).with("owner", Some(owner)).show(connection)
}

/// The default owner of a claim: `HOSTNAME/PID`.
pub fn default_owner() -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    format!("{host}/{}", std::process::id())
}

#[cfg(test)]
mod tests {
    use coracle_client::Coracle;
    use coracle_server::{Config, Server};

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_loss_that_is_detected_between_the_exit_and_the_release_fails_the_release() {
        let data = tempfile::tempdir().unwrap();
        let mut config = Config::default();
        config.data = data.path().join("data");
        config.listen = "127.0.0.1:0".parse().unwrap();
        config.peer_listen = "127.0.0.1:0".parse().unwrap();
        config.segment_bytes = Some("1MiB".parse().unwrap());
        let server = Server::start(config).await.unwrap();
        let client = Coracle::builder().endpoints([format!("http://{}", server.address())]).build().unwrap();

        for loss in [LossReason::Revoked, LossReason::Expired] {
            let guard =
                client.lock(format!("{loss:?}")).ttl(Duration::from_mins(10)).acquire().await.unwrap();
            if loss == LossReason::Revoked {
                client.locks().break_holds(guard.name(), "test").await.unwrap();
            } else {
                client.sessions().close(guard.session().id()).await.unwrap();
            }
            guard.lost().await;

            let result = release(guard).await;
            assert!(matches!(result, Err(Error::ClaimLost { .. })), "{loss:?}: {result:?}");
        }
        server.stop().await;
    }

    #[test]
    fn grace_period_is_at_most_a_third_of_the_ttl() {
        let span = |text: &str| text.parse::<Span>().unwrap();
        assert_eq!(grace_period(None, span("15s")).unwrap(), Duration::from_secs(5));
        assert_eq!(grace_period(None, span("6s")).unwrap(), Duration::from_secs(2));
        assert_eq!(grace_period(None, span("1h")).unwrap(), Duration::from_secs(5));
        assert_eq!(grace_period(Some(span("20s")), span("1m")).unwrap(), Duration::from_secs(20));
        assert_eq!(grace_period(Some(span("6s")), span("15s")).unwrap_err().code(), 2);
    }
}
