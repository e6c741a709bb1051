//! One message: its command is run, and it is acknowledged or given back.

use std::time::Duration;

use coracle_client::api::Code;
use coracle_client::{Job, LossReason, Nack, Queue};
use tokio::sync::watch;

use super::{Order, Work};
use crate::connection::patiently;
use crate::exit::{CLAIM_LOST, Failure, NO_SUCH_COMMAND, NOT_EXECUTABLE};
use crate::supervisor::{Command, End, Lease, Signal};

const NOT_STARTED: &str = "the command could not be started";
/// What a command exits with to say: try again later. (`EX_TEMPFAIL` of sysexits.)
const TRY_LATER: u8 = 75;
/// Who stops all our processes may reach the command first. So a failure counts only if we are not stopped within this,
const DOUBT: Duration = Duration::from_millis(100);
/// or within this if the command is known to have got SIGTERM.
const DOUBT_AFTER_SIGTERM: Duration = Duration::from_secs(1);
/// For how long a worker that is being stopped tries to settle a message.
const LAST_CALL: Duration = Duration::from_millis(2500);
/// How long a message stays away after its first failure, and at most. It doubles with each.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const LAST_RETRY: Duration = Duration::from_mins(1);
/// For how long the queue is asked about its own `retry`.
const ASKING: Duration = Duration::from_secs(1);

/// A command that runs longer than this has its message watched. It is also the time that a command gets to exit after its
/// message is deleted, because it may have deleted the message itself.
const SHORT_JOB: Duration = Duration::from_secs(1);

/// Work on one message. Only what makes further work senseless is a failure. With `--once` that of the command is, too.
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
        // Shells and `env` say the same of a program that they cannot start.
        code @ (NOT_EXECUTABLE | NO_SUCH_COMMAND) => {
            settle(queue, &job, Some(&uncounted(NOT_STARTED)), &mut orders).await;
            say!("coracle: {NOT_STARTED}: the worker ends, its message is given back uncounted code={code}");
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

/// How the message of a command that did not end with 0 goes back.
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

/// How long a message stays away after so many failures; `None` if the queue says that itself.
async fn backoff(queue: &Queue, failures: u32) -> Option<Duration> {
    let shown = tokio::time::timeout(ASKING, queue.show()).await.ok().and_then(Result::ok);
    let config = shown.map(|shown| shown.config).unwrap_or_default();
    // A short retention must leave time for the next tries.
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

/// Give the message back, or without a `nack` acknowledge it. That is tried for as long as the delivery is ours.
/// Answers the code with which it was refused.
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
        () = given_up => say!("coracle: no node answered in time message={id}"),
    }
    None
}
