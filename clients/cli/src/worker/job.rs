//! Processes one message for `queue work`: runs the command, then acknowledges or requeues the message.

use std::time::Duration;

use coracle_client::api::Code;
use coracle_client::{Job, LossReason, Nack, Queue};
use tokio::sync::watch;

use super::{Order, Work};
use crate::connection::patiently;
use crate::exit::{CLAIM_LOST, Failure, NO_SUCH_COMMAND, NOT_EXECUTABLE};
use crate::supervisor::{Command, End, Lease, Signal};

const NOT_STARTED: &str = "the command could not be started";
/// The exit code with which a command requests a later retry (`EX_TEMPFAIL` in sysexits).
const TRY_LATER: u8 = 75;
/// A signal that is sent to all processes may reach the command before the worker. So a failure counts only if the
/// worker is not stopped within this time.
const DOUBT: Duration = Duration::from_millis(100);
/// Replaces [`STOP_SIGNAL_WAIT`] if the command is known to have received SIGTERM.
const DOUBT_AFTER_SIGTERM: Duration = Duration::from_secs(1);
/// How long to keep trying to acknowledge or requeue a message after the worker is stopped or the delivery is lost.
const LAST_CALL: Duration = Duration::from_millis(2500);
/// The retry delay after a message's first failure. It doubles with each failure, up to [`MAX_RETRY_DELAY`].
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LAST_RETRY: Duration = Duration::from_mins(1);
/// The timeout for reading the queue's own `retry` setting.
const ASKING: Duration = Duration::from_secs(1);

/// A command that runs longer than this has its message watched. It is also the time that a command gets to exit after
/// its message is deleted, because it may have deleted the message itself.
const SHORT_JOB: Duration = Duration::from_secs(1);

/// Processes one message. Fails only if the worker cannot usefully continue or, with `--once`, if the command fails.
pub async fn work_on(
    queue: &Queue,
    job: Job,
    work: &Work,
    mut orders: watch::Receiver<Order>,
) -> Result<(), Failure> {
    let end = match run(queue, &job, work, &mut orders).await {
        Ok(Some(end)) => end,
        Ok(None) => return lost(&job, work, "the message was deleted"),
        Err(failure) => {
            settle(queue, &job, Some(&uncounted(NOT_STARTED)), &mut orders).await;
            return Err(failure);
        }
    };
    let nack = match end.code() {
        0 => None,
        _ if end.is_lost => {
            let reason = tokio::time::timeout(DOUBT, job.lost()).await;
            return match reason.ok().or(job.refusal()).unwrap_or(LossReason::OutOfTime) {
                LossReason::Expired => lost(&job, work, "the message was deleted, acknowledged or requeued"),
                reason => lost(&job, work, &reason.to_string()),
            };
        }
        // Shells and `env` use the same codes for a program that they cannot start.
        code @ (NOT_EXECUTABLE | NO_SUCH_COMMAND) => {
            settle(queue, &job, Some(&uncounted(NOT_STARTED)), &mut orders).await;
            say!(
                "coracle: {NOT_STARTED}; requeued the message without counting a failure, and stopping the worker code={code}"
            );
            return Err(Failure::Exit(code));
        }
        _ => Some(after_failure(queue, &job, end, work, &mut orders).await),
    };
    if matches!(
        settle(queue, &job, nack.as_ref(), &mut orders).await,
        Some(Code::ReceiptStale | Code::EpochChanged)
    ) {
        end.kill_leftovers();
    }
    if work.once && end.code() != 0 { Err(Failure::Exit(end.code())) } else { Ok(()) }
}

fn lost(job: &Job, work: &Work, reason: &str) -> Result<(), Failure> {
    say!("coracle: delivery lost, killing the command: {reason} message={}", job.message().id);
    if work.once { Err(Failure::Exit(CLAIM_LOST)) } else { Ok(()) }
}

/// Runs the command to its end. Returns `None` if it was killed because its message was deleted.
async fn run(
    queue: &Queue,
    job: &Job,
    work: &Work,
    orders: &mut watch::Receiver<Order>,
) -> Result<Option<End>, Failure> {
    let valid_for = || job.valid_for();
    let mut running = Command::new(&work.command)
        .env("CORACLE_QUEUE", queue.name())
        .env("CORACLE_MESSAGE_ID", &job.message().id)
        .env("CORACLE_DELIVERIES", job.message().deliveries.to_string())
        .env("CORACLE_RECEIPT", job.receipt())
        .input(job.bytes().to_vec())
        .lease(Lease { valid_for: &valid_for, ttl: valid_for(), warning: Duration::ZERO })
        .grace(work.grace.into())
        .start()
        .await?;
    let mut deleted = Box::pin(async {
        tokio::time::sleep(SHORT_JOB).await;
        job.deleted().await;
        tokio::time::sleep(SHORT_JOB).await;
    });
    loop {
        tokio::select! {
            end = running.ended() => return Ok(Some(end)),
            () = &mut deleted => {
                running.pass_on(Signal::SIGKILL);
                running.ended().await;
                return Ok(None);
            }
            Ok(()) = orders.changed() => match *orders.borrow_and_update() {
                Order::Work | Order::Finish => {}
                Order::Stop => running.stop(),
                Order::Kill => running.pass_on(Signal::SIGKILL),
            },
        }
    }
}

/// Decides how to requeue a message whose command exited with a nonzero code.
async fn after_failure(
    queue: &Queue,
    job: &Job,
    end: End,
    work: &Work,
    orders: &mut watch::Receiver<Order>,
) -> Nack {
    let doubt = if end.got_sigterm { DOUBT_AFTER_SIGTERM } else { DOUBT };
    if tokio::time::timeout(doubt, stopped(orders)).await.is_ok() {
        return uncounted("the worker was stopped");
    }
    let (id, deliveries) = (&job.message().id, job.message().deliveries);
    say!("coracle: the command failed code={} message={id} deliveries={deliveries}", end.code());
    let delay = if end.code() == TRY_LATER {
        Some(work.retry_delay.into())
    } else {
        backoff(queue, deliveries).await
    };
    Nack { delay, reason: Some(format!("exit code {}", end.code())), ..Nack::default() }
}

/// Returns the retry delay after this many failures, or `None` if the queue has its own `retry` setting.
async fn backoff(queue: &Queue, failures: u32) -> Option<Duration> {
    let shown = tokio::time::timeout(ASKING, queue.show()).await.ok().and_then(Result::ok);
    let config = shown.map(|shown| shown.config).unwrap_or_default();
    // With a short retention, leave enough time for the remaining attempts.
    let most = config.retention.map_or(LAST_RETRY, |span| LAST_RETRY.min(span.as_duration() / 8));
    let delay = FIRST_RETRY * 2_u32.saturating_pow(failures.saturating_sub(1));
    config.retry.is_none().then_some(delay.min(most))
}

fn uncounted(reason: &str) -> Nack {
    Nack { uncounted: true, delay: Some(Duration::ZERO), reason: Some(reason.to_owned()), ..Nack::default() }
}

async fn stopped(orders: &mut watch::Receiver<Order>) {
    let _ = orders.wait_for(|order| *order >= Order::Stop).await;
}

/// Requeues the message or, without `nack`, acknowledges it. Retries for as long as the delivery is valid and the
/// worker is not stopped. Returns the error code if the server rejects the request.
async fn settle(
    queue: &Queue,
    job: &Job,
    nack: Option<&Nack>,
    orders: &mut watch::Receiver<Order>,
) -> Option<Code> {
    let settled = patiently(|| async {
        let receipts = vec![job.receipt().to_owned()];
        match nack {
            Some(nack) => queue.nack(receipts, nack).await,
            None => queue.ack(receipts).await,
        }
    });
    let given_up = async {
        tokio::select! {
            _ = job.lost() => {}
            () = stopped(orders) => {}
        }
        tokio::time::sleep(LAST_CALL).await;
    };
    let id = &job.message().id;
    tokio::select! {
        settled = settled => if let Err(error) = settled {
            say!("coracle: {error} message={id}");
            return error.code();
        },
        () = given_up => say!("coracle: cannot acknowledge or requeue the message: no node responded in time message={id}"),
    }
    None
}
