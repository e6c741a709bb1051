//! Receives the messages of `queue work`, with a session if the queue is `single_active`. For `schedule run`, it
//! also receives the runs that remain in the schedule's previous queues.

use std::time::Duration;

use coracle_client::api::ErrorCode;
use coracle_client::{Coracle, Error, Job, Queue, Session};
use tokio::sync::Mutex;

use super::{Work, scheduled};
use crate::support::connection::{may_pass, retry_while, retry_while_unavailable};

const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a previous queue is tried while it has runs that cannot be received yet.
const PREVIOUS_QUEUE_INTERVAL: Duration = Duration::from_secs(1);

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
    /// Opened when the queue first requires one, and again after it has ended.
    session: Mutex<Option<Session>>,
}

impl<'a> Receiver<'a> {
    pub fn new(client: Coracle, work: &'a Work) -> Self {
        let queues = Mutex::new(Queues {
            current: client.queue(&work.queue),
            previous: Vec::new(),
            is_turn_of_current: false,
        });
        Self { client, work, queues, session: Mutex::default() }
    }

    /// Changes the queue to receive from. No call of [`Self::receive`] may be pending.
    pub async fn move_to(&self, name: String) {
        let mut queues = self.queues.lock().await;
        queues.previous.retain(|queue| queue.name() != name);
        let previous = std::mem::replace(&mut queues.current, self.client.queue(name));
        queues.previous.push(previous);
    }

    /// Receives at most one message, and also returns its queue and the session that it depends on. The first call
    /// fails if the cluster is unreachable; later calls wait out any outage.
    pub async fn receive(&self, is_first: bool) -> Result<(Queue, Vec<Job>, Option<Session>), Error> {
        let mut queues = self.queues.lock().await;
        if std::mem::take(&mut queues.is_turn_of_current) {
            let (jobs, session) = self.receive_from(&queues.current, Some(Duration::ZERO)).await?;
            if !jobs.is_empty() {
                return Ok((queues.current.clone(), jobs, session));
            }
        }
        for queue in queues.previous.clone() {
            match self.receive_remaining(&queue).await {
                Ok(Some((jobs, _))) if jobs.is_empty() => continue,
                Ok(Some((jobs, session))) => {
                    queues.is_turn_of_current = true;
                    return Ok((queue, jobs, session));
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
        let wait = if queues.previous.is_empty() { Duration::MAX } else { PREVIOUS_QUEUE_INTERVAL };
        let (jobs, session) = self.receive_from(&queues.current, (!is_first).then_some(wait)).await?;
        Ok((queues.current.clone(), jobs, session))
    }

    /// Receives from a previous queue without waiting. Returns `None` if it has no runs of the schedule in any state.
    async fn receive_remaining(&self, queue: &Queue) -> Result<Option<(Vec<Job>, Option<Session>)>, Error> {
        let Some(name) = &self.work.schedule else { return Ok(None) };
        // The ID of a run, which is in a header, starts with this text.
        let search = || queue.search().contains(format!("{name}@")).preview(1).limit(100);
        let found = retry_while_unavailable(search).await?;
        if !found.iter().any(|found| scheduled::is_run_of(name, &found.message)) {
            return Ok(None);
        }
        self.receive_from(queue, Some(Duration::ZERO)).await.map(Some)
    }

    /// Without `wait`, fails if the cluster is unreachable.
    async fn receive_from(
        &self,
        queue: &Queue,
        wait: Option<Duration>,
    ) -> Result<(Vec<Job>, Option<Session>), Error> {
        let mut session = self.session.lock().await;
        loop {
            if session.as_ref().is_some_and(|session| session.valid_for().is_zero()) {
                *session = None;
            }
            match self.receive_with(queue, session.as_ref(), wait).await {
                Err(error)
                    if matches!(
                        error.error_code(),
                        Some(
                            ErrorCode::SessionExpired | ErrorCode::EpochChanged | ErrorCode::SessionRequired
                        )
                    ) =>
                {
                    let open = || self.client.session().name(format!("queue work {}", queue.name())).open();
                    *session = Some(retry_while_unavailable(open).await?);
                }
                received => return Ok((received?, session.clone())),
            }
        }
    }

    /// Closes the session, so that another worker becomes the active consumer at once. Otherwise it expires.
    pub async fn close(&self) {
        if let Some(session) = self.session.lock().await.take() {
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, session.close()).await;
        }
    }

    async fn receive_with(
        &self,
        queue: &Queue,
        session: Option<&Session>,
        wait: Option<Duration>,
    ) -> Result<Vec<Job>, Error> {
        let mut receive = queue.receive();
        let mut visibility = self.work.options.visibility;
        if session.is_some() && visibility.is_none() {
            // With a session, the server does not apply the queue's timeout by itself.
            let queue = queue.info().await;
            visibility = queue.ok().and_then(|queue| queue.full_config().visibility);
        }
        if let Some(visibility) = visibility {
            receive = receive.visibility(visibility.into());
        }
        if let Some(owner) = &self.work.options.owner {
            receive = receive.owner(owner);
        }
        if let Some(session) = session {
            receive = receive.session(session.id());
        }
        let should_retry = |error: &Error| match error.error_code() {
            // Servers before 0.1.4 report the end of the session that they opened for the wait.
            Some(ErrorCode::SessionExpired | ErrorCode::EpochChanged) => session.is_none(),
            // No node has responded to the first receive, so the URL may be wrong.
            None | Some(ErrorCode::Unrecognised) if wait.is_none() => false,
            _ => may_pass(error),
        };
        retry_while(should_retry, || receive.clone().wait(wait.unwrap_or_default())).await
    }
}
