//! Receives the messages of `queue work`. For `schedule run`, it also receives the runs that remain in the schedule's
//! previous queues.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use coracle_client::api::ErrorCode;
use coracle_client::{Coracle, Error, FedJob, JobFeed};

use super::{Work, WorkerArgs, scheduled};
use crate::support::connection::{may_pass, retry_while, retry_while_unavailable};

/// How often a previous queue is tried while it has runs that cannot be received yet.
const PREVIOUS_QUEUE_INTERVAL: Duration = Duration::from_secs(1);

pub struct Receiver<'a> {
    client: Coracle,
    work: &'a Work,
    current: RefCell<Rc<JobFeed>>,
    /// The queue that the schedule has moved to, until it is the current one.
    next: RefCell<Option<String>>,
    /// The schedule's previous queues that may still have runs.
    previous: RefCell<Vec<Rc<JobFeed>>>,
    /// The last message came from a previous queue, whose backlog must not starve the current one.
    is_turn_of_current: Cell<bool>,
}

impl<'a> Receiver<'a> {
    /// Fails if no node responds, because the URL may be wrong. Later calls wait out any outage.
    pub async fn start(client: Coracle, work: &'a Work) -> Result<Self, Error> {
        let should_retry = |error: &Error| {
            may_pass(error) && !matches!(error.error_code(), None | Some(ErrorCode::Unrecognised))
        };
        let feed = retry_while(should_retry, || start_feed(&client, &work.queue, work)).await?;

        Ok(Self {
            client,
            work,
            current: RefCell::new(feed),
            next: RefCell::default(),
            previous: RefCell::default(),
            is_turn_of_current: Cell::new(false),
        })
    }

    /// Returns the feed of the current queue.
    pub fn feed(&self) -> Rc<JobFeed> {
        self.current.borrow().clone()
    }

    /// Changes the queue to receive from. No call of [`Self::receive`] may be pending.
    pub fn move_to(&self, name: String) {
        self.feed().leave();
        self.next.replace(Some(name));
    }

    /// Receives messages for `free` commands.
    pub async fn receive(&self, free: usize) -> Result<Vec<FedJob>, Error> {
        self.finish_move().await?;
        if self.is_turn_of_current.take() {
            let jobs = self.feed().receive(free, Duration::ZERO).await?;
            if !jobs.is_empty() {
                return Ok(jobs);
            }
        }

        let previous = self.previous.borrow().clone();
        for feed in previous {
            match self.receive_remaining(&feed, free).await {
                Ok(Some(jobs)) if jobs.is_empty() => continue,
                Ok(Some(jobs)) => {
                    self.is_turn_of_current.set(true);
                    return Ok(jobs);
                }
                Ok(None) => {}
                Err(error) if error.error_code() == Some(ErrorCode::QueueNotFound) => {}
                Err(error) => report!(
                    "coracle: warning: cannot receive from the schedule's previous queue: {error} queue={}",
                    feed.queue().name()
                ),
            }
            self.previous.borrow_mut().retain(|other| !Rc::ptr_eq(other, &feed));
        }

        let wait =
            if self.previous.borrow().is_empty() { JobFeed::IDLE_WAIT } else { PREVIOUS_QUEUE_INTERVAL };
        self.feed().receive(free, wait).await
    }

    async fn finish_move(&self) -> Result<(), Error> {
        let Some(name) = self.next.borrow().clone() else { return Ok(()) };
        let feed = retry_while_unavailable(|| start_feed(&self.client, &name, self.work)).await?;
        self.next.take();

        let mut previous = self.previous.borrow_mut();
        previous.push(self.current.replace(feed));
        previous.retain(|feed| feed.queue().name() != name);
        Ok(())
    }

    /// Receives from a previous queue without waiting. Returns `None` if it has no runs of the schedule in any state.
    async fn receive_remaining(&self, feed: &JobFeed, free: usize) -> Result<Option<Vec<FedJob>>, Error> {
        let Some(name) = &self.work.schedule else { return Ok(None) };
        // The ID of a run, which is in a header, starts with this text.
        let search = || feed.queue().search().contains(format!("{name}@")).preview(1).limit(100);
        let found = retry_while_unavailable(search).await?;
        if !found.iter().any(|found| scheduled::is_run_of(name, &found.message)) {
            return Ok(None);
        }
        feed.receive(free, Duration::ZERO).await.map(Some)
    }
}

async fn start_feed(client: &Coracle, name: &str, work: &Work) -> Result<Rc<JobFeed>, Error> {
    let WorkerArgs { visibility, owner, once, .. } = &work.options;
    let queue = client.queue(name);
    let mut worker = queue.worker().on_error(|error| report!("coracle: retrying: {error}"));
    if let Some(visibility) = visibility {
        worker = worker.visibility(visibility.as_duration());
    }
    if let Some(owner) = owner {
        worker = worker.owner(owner);
    }

    let feed = JobFeed::start(queue, worker).await?;
    // Then there may be no next receive from this queue.
    if *once || work.schedule.is_some() {
        feed.send_acks_separately();
    }
    Ok(Rc::new(feed))
}
