//! Processes one message for `queue work`: runs the command, then acknowledges or requeues the message.

use std::pin::pin;
use std::time::Duration;

use coracle_client::api::ErrorCode;
use coracle_client::{FedJob, JobFeed, LossReason, Nack, Queue};
use tokio::sync::watch;

use super::batch::BatchFiles;
use super::{Work, WorkerStage, environment, scheduled};
use crate::supervisor::{Background, CommandExit, RunLease, Signal, SupervisedCommand};
use crate::support::exit::{CLAIM_LOST, Failure, NO_SUCH_COMMAND, NOT_EXECUTABLE};

const NOT_STARTED: &str = "the command could not be started";
const STOPPED: &str = JobFeed::STOPPED;
/// The exit code with which a command requests a later retry (`EX_TEMPFAIL` in sysexits).
const EXIT_RETRY_LATER: u8 = 75;
/// A signal that is sent to all processes may reach the command before the worker. So a failure counts only if the
/// worker is not stopped within this time.
const STOP_SIGNAL_WAIT: Duration = Duration::from_millis(100);
/// Replaces [`STOP_SIGNAL_WAIT`] if the command is known to have received SIGTERM.
const STOP_SIGNAL_WAIT_AFTER_SIGTERM: Duration = Duration::from_secs(1);
/// How long to keep trying to acknowledge or requeue a message after the worker is stopped or the delivery is lost.
const FINAL_SETTLE_TIMEOUT: Duration = Duration::from_millis(2500);
/// The retry delay after a message's first failure. It doubles with each failure, up to [`MAX_RETRY_DELAY`].
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_RETRY_DELAY: Duration = Duration::from_mins(1);
/// The timeout for reading the queue's own `retry` setting.
const CONFIG_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// A command that runs longer than this has its message watched. It is also the time that a command gets to exit after
/// its message is deleted, because it may have deleted the message itself.
const SHORT_JOB: Duration = Duration::from_secs(1);

/// How a message's command ended.
struct JobExit {
    end: CommandExit,
    is_over_time: bool,
    /// The last line of its standard error.
    last_error: Option<String>,
}

/// Processes one message, which arrived in the stage `received_in`. Fails only if the worker cannot usefully continue or,
/// with `--once`, if the command fails.
pub async fn process(
    job: FedJob,
    work: &Work,
    received_in: WorkerStage,
    mut stages: watch::Receiver<WorkerStage>,
) -> Result<(), Failure> {
    let job = &job;
    let queue = job.queue();
    if received_in > WorkerStage::Work {
        settle(job, Some(&uncounted(STOPPED)), &mut stages).await;
        return Ok(());
    }
    if work.is_foreign(job) {
        scheduled::warn_of_foreign(queue.name(), job.message());
        settle(job, Some(&scheduled::foreign_nack(job.message())), &mut stages).await;
        tokio::time::sleep(scheduled::PAUSE_AFTER_FOREIGN).await;
        return Ok(());
    }

    let JobExit { end, is_over_time, last_error } = match Box::pin(run(job, work, &mut stages)).await {
        Ok(Some(ended)) => ended,
        Ok(None) => return report_lost(job, work, "the message was deleted"),
        Err(failure) => {
            settle(job, Some(&uncounted(NOT_STARTED)), &mut stages).await;
            return Err(failure);
        }
    };

    let nack = match end.code() {
        0 if !is_over_time => None,
        _ if end.is_lost => return report_lost(job, work, &loss_reason(job).await),
        // A command that handles SIGTERM may exit with 0 although its work is incomplete.
        _ if is_over_time => Some(Nack {
            delay: backoff(queue, job.message().deliveries).await,
            reason: Some("the command exceeded its time limit".to_owned()),
            ..Nack::default()
        }),
        // Shells and `env` use the same codes for a program that they cannot start.
        code @ (NOT_EXECUTABLE | NO_SUCH_COMMAND) => {
            settle(job, Some(&uncounted(NOT_STARTED)), &mut stages).await;
            report!(
                "coracle: {NOT_STARTED}; requeued the message without counting a failure, and stopping the worker code={code}"
            );
            return Err(Failure::Exit(code));
        }
        _ => Some(nack_for_failure(job, end, work, &mut stages).await),
    };
    let nack = nack.map(|nack| with_last_error(nack, last_error));

    if matches!(
        settle(job, nack.as_ref(), &mut stages).await,
        Some(ErrorCode::ReceiptStale | ErrorCode::EpochChanged)
    ) {
        end.kill_leftovers();
    }
    if work.options.once && nack.is_some() { Err(Failure::Exit(end.code().max(1))) } else { Ok(()) }
}

/// Adds the command's last line of error output to the reason of a failure, which a dead letter keeps.
fn with_last_error(nack: Nack, last_error: Option<String>) -> Nack {
    match (&nack.reason, last_error) {
        (Some(reason), Some(line)) if !nack.uncounted => {
            Nack { reason: Some(format!("{reason}: {line}")), ..nack }
        }
        _ => nack,
    }
}

/// Describes why the delivery was lost while its command ran.
async fn loss_reason(job: &FedJob) -> String {
    let reason = tokio::time::timeout(STOP_SIGNAL_WAIT, job.lost()).await;
    match reason.unwrap_or_else(|_| job.expiry_reason()) {
        LossReason::Expired => "the message was deleted, acknowledged or requeued".to_owned(),
        reason => reason.to_string(),
    }
}

fn report_lost(job: &FedJob, work: &Work, reason: &str) -> Result<(), Failure> {
    report!("coracle: delivery lost, killing the command: {reason} message={}", job.message().id);
    if work.options.once { Err(Failure::Exit(CLAIM_LOST)) } else { Ok(()) }
}

/// Runs the command to its end. Returns `None` if it was killed because its message was deleted.
async fn run(
    job: &FedJob,
    work: &Work,
    stages: &mut watch::Receiver<WorkerStage>,
) -> Result<Option<JobExit>, Failure> {
    let mut command = command_for(job, work);
    let relay = command.relay_errors()?;

    let ended = if let Some(files) = BatchFiles::write(job.message()).await? {
        let ended = supervise(files.pass_to(command, job.message()), job, work, stages).await;
        files.remove().await;
        ended
    } else {
        supervise(command.input(job.message().value.bytes.to_vec()), job, work, stages).await
    }?;

    // A blocked standard error must not keep a stopped worker from settling the message.
    let given_up = async {
        stopped(stages).await;
        tokio::time::sleep(FINAL_SETTLE_TIMEOUT).await;
    };
    let last_error = tokio::select! {
        line = relay.finish() => line,
        () = given_up => None,
    };
    Ok(ended.map(|(end, is_over_time)| JobExit { end, is_over_time, last_error }))
}

/// Starts the command, and stops it if the delivery, the time limit or the worker ends. Also returns whether it exceeded
/// the time limit.
async fn supervise(
    command: SupervisedCommand<'_>,
    job: &FedJob,
    work: &Work,
    stages: &mut watch::Receiver<WorkerStage>,
) -> Result<Option<(CommandExit, bool)>, Failure> {
    let valid_for = || job.valid_for();
    let mut running = command
        .lease(RunLease { valid_for: &valid_for, ttl: valid_for(), warning: Duration::ZERO })
        .grace(work.options.grace.into())
        .background(Background::Await)
        .start()
        .await?;

    let mut deleted = Box::pin(async {
        tokio::time::sleep(SHORT_JOB).await;
        job.deleted().await;
        tokio::time::sleep(SHORT_JOB).await;
    });
    let mut time_limit = pin!(tokio::time::sleep(work.options.time_limit.map_or(Duration::MAX, Into::into)));
    let mut is_over_time = false;

    loop {
        tokio::select! {
            end = running.wait() => return Ok(Some((end, is_over_time))),
            () = &mut time_limit, if !is_over_time => {
                report!("coracle: the command exceeded its time limit, stopping it message={}", job.message().id);
                is_over_time = true;
                running.stop();
            }
            () = &mut deleted => {
                running.forward(Signal::SIGKILL);
                running.wait().await;
                return Ok(None);
            }
            Ok(()) = stages.changed() => match *stages.borrow_and_update() {
                WorkerStage::Work | WorkerStage::Finish => {}
                WorkerStage::Stop => running.stop(),
                WorkerStage::Kill => running.forward(Signal::SIGKILL),
            },
        }
    }
}

/// Returns the worker's command, with the environment variables that describe `job`.
fn command_for<'a>(job: &FedJob, work: &Work) -> SupervisedCommand<'a> {
    let mut command = environment::describe(SupervisedCommand::new(&work.options.command), job);
    if work.schedule.is_some() {
        for (name, value) in scheduled::variables(job.message()) {
            command = command.env(name, value);
        }
    }

    command
        .env("CORACLE_QUEUE", job.queue().name())
        .env("CORACLE_MESSAGE_ID", &job.message().id)
        .env("CORACLE_DELIVERIES", job.message().deliveries.to_string())
        .env("CORACLE_RECEIPT", job.message().receipt.as_deref().unwrap_or_default())
}

/// Decides how to requeue a message whose command exited with a nonzero code.
async fn nack_for_failure(
    job: &FedJob,
    end: CommandExit,
    work: &Work,
    stages: &mut watch::Receiver<WorkerStage>,
) -> Nack {
    let queue = job.queue();
    let doubt = if end.got_sigterm { STOP_SIGNAL_WAIT_AFTER_SIGTERM } else { STOP_SIGNAL_WAIT };
    if tokio::time::timeout(doubt, stopped(stages)).await.is_ok() {
        // Only an attempt that counts tells the server that a run has met its starting deadline.
        let has_deadline = scheduled::variables(job.message()).count() > 0
            && matches!(tokio::time::timeout(CONFIG_READ_TIMEOUT, queue.message_info(&job.message().id)).await, Ok(Ok(info)) if info.message.expires.is_some());
        return Nack { uncounted: !has_deadline, ..uncounted(STOPPED) };
    }

    let id = &job.message().id;
    let deliveries = job.message().deliveries;
    report!("coracle: the command failed code={} message={id} deliveries={deliveries}", end.code());
    let delay = if end.code() == EXIT_RETRY_LATER {
        Some(work.options.retry_delay.into())
    } else {
        backoff(queue, deliveries).await
    };
    Nack { delay, reason: Some(format!("exit code {}", end.code())), ..Nack::default() }
}

/// Returns the retry delay after this many failures, with jitter, or `None` if the queue has its own `retry` setting.
async fn backoff(queue: &Queue, failures: u32) -> Option<Duration> {
    let queue_info = tokio::time::timeout(CONFIG_READ_TIMEOUT, queue.info()).await.ok().and_then(Result::ok);
    let config = queue_info.map_or_default(|queue_info| queue_info.full_config());
    // With a short retention, leave enough time for the remaining attempts.
    let most = config.retention.map_or(MAX_RETRY_DELAY, |span| MAX_RETRY_DELAY.min(span.as_duration() / 8));
    let delay = FIRST_RETRY_DELAY * 2_u32.saturating_pow(failures.saturating_sub(1));
    config.retry.is_none().then(|| delay.min(most).mul_f64(rand::random_range(0.67..=1.0)))
}

fn uncounted(reason: &str) -> Nack {
    Nack { uncounted: true, delay: Some(Duration::ZERO), reason: Some(reason.to_owned()), ..Nack::default() }
}

async fn stopped(stages: &mut watch::Receiver<WorkerStage>) {
    let _ = stages.wait_for(|order| *order >= WorkerStage::Stop).await;
}

/// Requeues the message or, without `nack`, acknowledges it. Retries for as long as the delivery is valid and the
/// worker is not stopped. Returns the error code if the server rejects the request.
async fn settle(
    job: &FedJob,
    nack: Option<&Nack>,
    stages: &mut watch::Receiver<WorkerStage>,
) -> Option<ErrorCode> {
    let given_up = async {
        tokio::select! {
            _ = job.lost() => {}
            () = stopped(stages) => {}
        }
        tokio::time::sleep(FINAL_SETTLE_TIMEOUT).await;
    };

    let id = &job.message().id;
    tokio::select! {
        settled = job.settle(nack) => if let Err(error) = settled {
            report!("coracle: {error} message={id}");
            return error.error_code();
        },
        () = given_up => report!("coracle: cannot acknowledge or requeue the message: no node responded in time message={id}"),
    }
    None
}
