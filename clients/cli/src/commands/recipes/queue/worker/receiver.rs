//! Receives the messages of `queue work`. For `schedule run`, it also receives the runs that remain in the schedule's
//! previous queues.

use std::time::Duration;

use coracle_client::api::ErrorCode;
use coracle_client::{Coracle, Error, Queue};
use tokio::sync::Mutex;

use super::position::{Position, Received, Wait};
use super::{Work, scheduled};
use crate::support::connection::{may_pass, retry_while, retry_while_unavailable};

const NO_WAIT: Wait = Wait::For(Duration::ZERO);
/// After this wait, an idle worker reads the queue's settings again.
const IDLE_WAIT: Wait = Wait::Continuing(Duration::from_secs(20));
/// How often a previous queue is tried while it has runs that cannot be received yet.
const PREVIOUS_QUEUE_INTERVAL: Wait = Wait::For(Duration::from_secs(1));

struct Queues {
    current: Queue,
    /// The schedule's previous queues that may still have runs.
    previous: Vec<Queue>,
    /// The last message came from a previous queue, whose backlog must not starve the current one.
    is_turn_of_current: bool,
}

pub struct Receiver<'a> {
    client: Coracle,
    work: &'a Work,
    queues: Mutex<Queues>,
    pub position: Position<'a>,
}

impl<'a> Receiver<'a> {
    pub fn new(client: Coracle, work: &'a Work) -> Self {
        let queues = Mutex::new(Queues {
            current: client.queue(&work.queue),
            previous: Vec::new(),
            is_turn_of_current: false,
        });
        Self { position: Position::new(client.clone(), &work.options), client, work, queues }
    }

    /// Changes the queue to receive from. No call of [`Self::receive`] may be pending.
    pub async fn move_to(&self, name: String) {
        let mut queues = self.queues.lock().await;
        queues.previous.retain(|queue| queue.name() != name);
        let previous = std::mem::replace(&mut queues.current, self.client.queue(name));
        queues.previous.push(previous);
        self.position.give_up();
    }

    /// Receives up to `max` messages, and also returns their queue. The first call fails if the cluster is unreachable;
    /// later calls wait out any outage.
    pub async fn receive(&self, max: u32, is_first: bool) -> Result<(Queue, Received), Error> {
        let mut queues = self.queues.lock().await;
        if std::mem::take(&mut queues.is_turn_of_current) {
            let received = self.receive_from(&queues.current, max, Some(NO_WAIT)).await?;
            if !received.jobs.is_empty() {
                return Ok((queues.current.clone(), received));
            }
        }

        for queue in queues.previous.clone() {
            match self.receive_remaining(&queue, max).await {
                Ok(Some(received)) if received.jobs.is_empty() => continue,
                Ok(Some(received)) => {
                    queues.is_turn_of_current = true;
                    return Ok((queue, received));
                }
                Ok(None) => {}
                Err(error) if error.error_code() == Some(ErrorCode::QueueNotFound) => {}
                Err(error) => report!(
                    "coracle: warning: cannot receive from the schedule's previous queue: {error} queue={}",
                    queue.name()
                ),
            }
            queues.previous.retain(|other| other.name() != queue.name());
        }

        let wait = if queues.previous.is_empty() { IDLE_WAIT } else { PREVIOUS_QUEUE_INTERVAL };
        let received = self.receive_from(&queues.current, max, (!is_first).then_some(wait)).await?;
        Ok((queues.current.clone(), received))
    }

    /// Receives from a previous queue without waiting. Returns `None` if it has no runs of the schedule in any state.
    async fn receive_remaining(&self, queue: &Queue, max: u32) -> Result<Option<Received>, Error> {
        let Some(name) = &self.work.schedule else { return Ok(None) };
        // The ID of a run, which is in a header, starts with this text.
        let search = || queue.search().contains(format!("{name}@")).preview(1).limit(100);
        let found = retry_while_unavailable(search).await?;
        if !found.iter().any(|found| scheduled::is_run_of(name, &found.message)) {
            return Ok(None);
        }
        self.receive_from(queue, max, Some(NO_WAIT)).await.map(Some)
    }

    /// Without `wait`, fails if the cluster is unreachable.
    async fn receive_from(&self, queue: &Queue, max: u32, wait: Option<Wait>) -> Result<Received, Error> {
        let should_retry = |error: &Error| match error.error_code() {
            // Servers before 0.1.4 report the end of the session that they opened for the wait.
            // A session is required if the queue has just become `single_active`.
            // A batch that has lost a message becomes dead letters.
            Some(
                ErrorCode::SessionExpired
                | ErrorCode::EpochChanged
                | ErrorCode::SessionRequired
                | ErrorCode::MessageNotFound,
            ) => true,
            // No node has responded to the first receive, so the URL may be wrong.
            None | Some(ErrorCode::Unrecognised) if wait.is_none() => false,
            _ => may_pass(error),
        };
        retry_while(should_retry, || self.position.receive(queue, max, wait.unwrap_or(NO_WAIT))).await
    }
}
