//! The `queue work` command, which runs a command for each message, up to `--parallel` at a time. `schedule run`
//! uses the same worker.

mod batch;
mod environment;
mod job;
mod receiver;
mod scheduled;
mod target;

use std::ffi::OsString;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use coracle_client::api::Span;
use coracle_client::{Coracle, FedJob};
use futures::StreamExt;
use futures::future::OptionFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::Instant;

use self::receiver::Receiver;
pub use self::target::queue_of;
use crate::supervisor::signals::TERMINATING;
use crate::supervisor::{Signal, Signals};
use crate::support::connection::Connection;
use crate::support::curl::reject_dot_segment;
use crate::support::exit::{Failure, INTERRUPTED};
use crate::support::script;

/// How long a worker that exits waits for the cluster. Its session and deliveries then expire instead.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub const EXAMPLES: &str = "Examples:
  coracle queue work mail -- ./deliver.sh
  coracle queue work mail --parallel 4 --visibility 1m -- ./deliver.sh
  coracle queue work mail --once -- cat            process one message, then exit

The command gets the message on standard input, and the variables CORACLE_QUEUE, CORACLE_MESSAGE_ID, \
CORACLE_DELIVERIES and CORACLE_RECEIPT. The delivery is renewed while the command runs. If the delivery is lost \
anyway, the command gets SIGKILL.

CORACLE_MESSAGE_GROUP has the message's group, and CORACLE_MESSAGE_HEADERS its headers as a JSON object. Each \
header also has a variable, such as CORACLE_MESSAGE_HEADER_TRACE_ID for trace-id. A message that a subscription has \
forwarded also has CORACLE_MESSAGE_TOPIC and CORACLE_MESSAGE_SEQ. TRACEPARENT continues the sender's trace.

For a batch of a barrier queue, standard input has the values of all items in order, each ending with a newline. \
To get binary or multi-line values unchanged, read the temporary files:
  CORACLE_BATCH_DIR          directory with one file per item; the names sort in the order of the items
  CORACLE_BATCH_INDEX        file with a line of JSON per item: its file, id, name (the --id), content_type, headers
  CORACLE_BATCH_SIZE         number of items
  CORACLE_BATCH_GENERATION   number of the generation

The command's exit code determines what happens to the message:
  0          acknowledged
  126, 127   could not be started: requeued without counting a failure, and the worker exits with that code
  75         retried after --retry-delay
  others     retried according to the queue's `retry` setting, or else after 1 s, 2 s, 4 s, up to a minute
The last two cases count towards the queue's max_deliveries. A dead letter keeps the exit code and the last line \
of the command's standard error.

On Ctrl-C, the worker waits for running commands. SIGTERM is forwarded to them, followed by SIGKILL after \
--grace. A second signal kills them immediately. If a stopped command does not exit with 0, its message is \
requeued without counting a failure.";

#[derive(Debug, clap::Args)]
pub struct QueueWorkArgs {
    /// Name of the queue
    queue: String,
    #[command(flatten)]
    options: WorkerArgs,
}

// The options that `queue work` and `schedule run` share.
#[derive(Debug, clap::Args)]
pub struct WorkerArgs {
    /// Number of messages to process concurrently
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100))]
    parallel: u32,
    /// Visibility timeout of each delivery, renewed while the command runs [default: the queue's setting]
    #[arg(long, value_name = "DURATION")]
    visibility: Option<Span>,
    /// Delay before a message is retried after exit code 75
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    retry_delay: Span,
    /// Time after which a command is stopped and its delivery fails [default: no limit]
    #[arg(long, value_name = "DURATION")]
    time_limit: Option<Span>,
    /// Time between SIGTERM and SIGKILL for a command that is stopped
    #[arg(long, value_name = "DURATION", default_value = "7s")]
    grace: Span,
    /// Name of this worker, shown on its messages while they are in flight [default for `schedule run`: host name and process ID]
    #[arg(long, value_name = "TEXT")]
    pub owner: Option<String>,
    /// Exit after one message, with the command's exit code
    #[arg(long)]
    once: bool,
    /// Command to run for each message
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

impl WorkerArgs {
    /// The number of messages to receive while `running` are being processed.
    fn batch_size(&self, running: usize) -> usize {
        let free = (self.parallel as usize).saturating_sub(running);
        if self.once { free.min(1) } else { free }
    }

    pub fn check(&self) -> Result<(), Failure> {
        if self.time_limit == Some(Span::ZERO) {
            return Err(Failure::Usage(
                "--time-limit must be greater than 0; omit it for no limit".to_owned(),
            ));
        }
        Ok(())
    }
}

/// Which messages a worker processes, and how.
pub struct Work {
    /// The queue at the start.
    pub queue: String,
    /// If set, the command runs only for the messages of this schedule, and the worker follows it to other queues.
    pub schedule: Option<String>,
    pub options: WorkerArgs,
}

impl Work {
    /// Whether the command must not run for this message.
    fn is_foreign(&self, job: &FedJob) -> bool {
        self.schedule.as_ref().is_some_and(|name| !scheduled::is_run_of(name, job.message()))
    }
}

/// The worker's shutdown stage. It only ever advances to a later variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WorkerStage {
    Work,
    /// Receive no more messages, and let running commands finish.
    Finish,
    /// Send SIGTERM to the commands, and SIGKILL after the grace period.
    Stop,
    Kill,
}

pub async fn run(connection: &Connection, args: QueueWorkArgs) -> Result<(), Failure> {
    args.options.check()?;
    let work = Work { queue: args.queue, schedule: None, options: args.options };
    if connection.curl {
        return print_curl(connection, &work);
    }
    Box::pin(supervise(connection.client()?, &work)).await
}

/// Receives and processes messages until a signal or an error stops the worker.
pub async fn supervise(client: Coracle, work: &Work) -> Result<(), Failure> {
    let signals = Signals::listen();
    let terminated = async { while !TERMINATING.contains(&signals.next().await) {} };
    let inbox = tokio::select! {
        inbox = Receiver::start(client.clone(), work) => inbox?,
        () = terminated => return Ok(()),
    };

    let moves = work.schedule.as_ref().map(|name| target::moves(client.schedule(name), work.queue.clone()));
    let mut moves = pin!(futures::stream::iter(moves).flatten());
    let stages = watch::Sender::new(WorkerStage::Work);

    let mut stage = WorkerStage::Work;
    let mut is_signalled = false;
    let mut has_started = false;
    let mut result = Ok(());
    let mut jobs = FuturesUnordered::new();
    // The pending receive is kept across iterations, because dropping it could lose a message that was just delivered.
    let mut receiving = None;

    while stage == WorkerStage::Work || !jobs.is_empty() {
        let free = work.options.batch_size(jobs.len());
        let is_receive_due = stage == WorkerStage::Work && receiving.is_none();
        // This needs no waker, because acknowledgements are added only while `jobs` is polled, just before it.
        let has_room =
            poll_fn(
                |_| if free > 0 || inbox.feed().has_held_acks() { Poll::Ready(()) } else { Poll::Pending },
            );

        tokio::select! {
            biased;
            Some(received) = OptionFuture::from(receiving.as_mut()) => {
                receiving = None;
                match received {
                    // The position outlasts the wait. Without a receive, it would delay the next message.
                    Ok(empty) if Vec::is_empty(&empty) && stage > WorkerStage::Work => {
                        receiving = Some(Box::pin(inbox.receive(work.options.batch_size(0))));
                    }
                    Ok(received) => for job in received {
                        has_started |= !work.is_foreign(&job);
                        jobs.push(job::process(job, work, stage, stages.subscribe()));
                    },
                    Err(_) if stage > WorkerStage::Work => {}
                    Err(error) => result = Err(Failure::Client(error)),
                }
            }
            signal = signals.next() => {
                // The worker was already shutting down, and this signal cuts that short.
                if stage > WorkerStage::Work && TERMINATING.contains(&signal) {
                    result = result.and(Err(Failure::Exit(INTERRUPTED)));
                }
                stage = match signal {
                    _ if !TERMINATING.contains(&signal) => continue,
                    Signal::SIGTERM | Signal::SIGHUP if !is_signalled => WorkerStage::Stop,
                    _ if stage == WorkerStage::Work => WorkerStage::Finish,
                    _ => WorkerStage::Kill,
                };
                is_signalled = true;
            }
            Some(ended) = jobs.next() => result = result.and(ended),
            Some(target) = moves.next(), if stage == WorkerStage::Work => match target {
                Ok(queue) => {
                    receiving = None;
                    inbox.move_to(queue);
                }
                Err(failure) => result = Err(failure),
            },
            // This comes after the jobs, so that one receive serves all that end together.
            () = has_room, if is_receive_due => receiving = Some(Box::pin(inbox.receive(free))),
        }

        if result.is_err() || (work.options.once && has_started) {
            stage = stage.max(WorkerStage::Finish);
        }
        if stage > WorkerStage::Work {
            inbox.feed().send_acks_separately();
            receiving = receiving.filter(|_| inbox.feed().needs_receive());
            stages.send_replace(stage);
        }
    }

    // The receive can get nothing once the session is closed, so dropping it then requeues all that is in transit.
    let end = Instant::now() + CLOSE_TIMEOUT;
    inbox.feed().close().await;
    drop(receiving);
    if !matches!(tokio::time::timeout_at(end, client.close()).await, Ok(Ok(()))) {
        report!(
            "coracle: warning: the cluster has not confirmed that the worker has left, so messages may stay in flight \
             until their deliveries end"
        );
    }
    result
}

fn print_curl(connection: &Connection, work: &Work) -> Result<(), Failure> {
    reject_dot_segment(&work.queue)?;
    if work.options.time_limit.is_some() {
        return Err(Failure::Usage(
            "--curl cannot print a time limit; run the command under `timeout` instead".to_owned(),
        ));
    }
    report!(
        "coracle: the printed command processes one message at a time, does not renew its delivery, passes neither its group, topic nor headers, and cannot process a batch"
    );

    let queue = coracle_client::curl::escape(&work.queue);
    let visibility = work.options.visibility.map_or_default(|span| span.to_string());
    let delay = work.options.retry_delay.to_string();
    let once = work.options.once.to_string();
    let owner = work.options.owner.as_deref().map_or_default(coracle_client::curl::escape);
    let variables = [
        ("name", work.queue.as_str()),
        ("queue", queue.as_str()),
        ("visibility", visibility.as_str()),
        ("owner", owner.as_str()),
        ("delay", delay.as_str()),
        ("once", once.as_str()),
    ];

    let command: Result<Vec<String>, Failure> =
        work.options.command.iter().map(|word| script::text(word).map(str::to_owned)).collect();
    script::show(connection, script::WORK, &variables, &command?)
}
