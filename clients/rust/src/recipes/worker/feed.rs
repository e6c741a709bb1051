//! A queue's worker without handlers. The caller decides when to receive, and how to settle each job.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::queue::{Message, MessageInfo, ReceivedBatch};
use tokio::time::Instant;

use super::Worker;
use super::acks::AckSender;
use super::position::WorkerPosition;
use super::receiving::WorkerReceiver;
use super::renewal::{OpenDelivery, Renewer};
use super::source::Settings;
use crate::recipes::receive::MAX_RECEIVE_POLL;
use crate::{Error, LossReason, Nack, Queue};

/// Receives, renews and acknowledges like a [`Worker`], and follows changes of the queue's visibility timeout.
pub struct JobFeed {
    queue: Queue,
    worker: Arc<Worker<Message>>,
    position: WorkerPosition,
    state: Mutex<State>,
    stop_requeues: AckSender,
}

struct State {
    /// Has the current visibility timeout. Older jobs keep their own.
    renewer: Arc<Renewer>,
    settings_read: Instant,
    carries_acks: bool,
}

/// A job of a [`JobFeed`]. Dropping it before it is settled or lost requeues its message, uncounted.
pub struct FedJob {
    queue: Queue,
    info: MessageInfo,
    delivery: OpenDelivery,
    worker: Arc<Worker<Message>>,
    stop_requeues: AckSender,
    _renewer: Arc<Renewer>,
}

impl JobFeed {
    /// The shortest wait after which the worker keeps its position. The next receive must then follow at once.
    pub const IDLE_WAIT: Duration = MAX_RECEIVE_POLL;

    /// The reason of an uncounted nack without a delay, with which the jobs of a stopping worker share requests.
    pub const STOPPED: &str = "the worker was stopped";

    /// Starts a feed with the visibility timeout, owner and error callback of `worker`, which is one of `queue`.
    ///
    /// # Errors
    /// Fails if no node responds. Later calls wait out an outage.
    pub async fn start(queue: Queue, worker: Worker<Message>) -> Result<Self, Error> {
        let settings = Settings::read::<ReceivedBatch>(&worker.source, worker.visibility).await?;
        let renewer = Arc::new(Renewer::start(worker.source.clone(), settings.visibility));
        let state = Mutex::new(State { renewer, settings_read: Instant::now(), carries_acks: true });

        let reason = Some(Self::STOPPED.to_owned());
        let nack = Nack { uncounted: true, delay: Some(Duration::ZERO), reason, ..Nack::default() };
        let stop_requeues = AckSender::new(worker.source.clone(), Some(nack));
        stop_requeues.close();

        let position = WorkerPosition::new(&worker.source);
        Ok(Self { queue, position, worker: Arc::new(worker), state, stop_requeues })
    }

    pub fn queue(&self) -> &Queue {
        &self.queue
    }

    /// Receives jobs for `free` handlers, and for those whose acknowledgements it carries.
    ///
    /// # Errors
    /// Fails only if retrying cannot help.
    pub async fn receive(&self, free: usize, wait: Duration) -> Result<Vec<FedJob>, Error> {
        let renewer = self.current_renewer().await?;
        let inbox =
            WorkerReceiver { worker: &self.worker, renewer: &renewer, position: &self.position, wait };
        let deliveries = inbox.receive::<ReceivedBatch>(free).await?;

        let job = |(info, delivery)| FedJob {
            queue: self.queue.clone(),
            info,
            delivery,
            worker: Arc::clone(&self.worker),
            stop_requeues: self.stop_requeues.clone(),
            _renewer: Arc::clone(&renewer),
        };
        Ok(deliveries.into_iter().map(job).collect())
    }

    /// Whether acknowledgements wait for the next receive, which the caller must then start.
    pub fn has_held_acks(&self) -> bool {
        self.state().renewer.acks().has_held()
    }

    /// From now on, no acknowledgement waits for a receive.
    pub fn send_acks_separately(&self) {
        let mut state = self.state();
        state.carries_acks = false;
        state.renewer.acks().close();
    }

    /// Whether a pending receive must continue until [`Self::close`], because dropping it may not withdraw it.
    pub fn needs_receive(&self) -> bool {
        self.position.has_own_session() || self.state().renewer.acks().is_carrying()
    }

    /// Gives up the worker's position as soon as no job depends on its session.
    pub fn leave(&self) {
        self.position.take_own_session();
    }

    /// Closes the worker's session, which withdraws its receive.
    pub async fn close(&self) {
        self.position.close().await;
    }

    async fn current_renewer(&self) -> Result<Arc<Renewer>, Error> {
        let renewer = Arc::clone(&self.state().renewer);
        if self.state().settings_read.elapsed() < Self::IDLE_WAIT {
            return Ok(renewer);
        }

        renewer.acks().release();
        let Worker { source, visibility, .. } = &*self.worker;
        let settings = self.worker.outlast(|| Settings::read::<ReceivedBatch>(source, *visibility)).await?;

        let mut state = self.state();
        state.settings_read = Instant::now();
        if settings.visibility != renewer.visibility() {
            state.renewer = Arc::new(Renewer::start(source.clone(), settings.visibility));
        }
        if !state.carries_acks {
            state.renewer.acks().close();
        }
        Ok(Arc::clone(&state.renewer))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl FedJob {
    pub fn queue(&self) -> &Queue {
        &self.queue
    }

    pub fn info(&self) -> &MessageInfo {
        &self.info
    }

    pub fn message(&self) -> &Message {
        &self.info.message
    }

    /// Returns how long the delivery lasts without another renewal.
    pub fn valid_for(&self) -> Duration {
        self.delivery.valid_for()
    }

    /// Returns why the delivery ends if it is not renewed in time.
    pub fn expiry_reason(&self) -> LossReason {
        self.delivery.expiry_reason()
    }

    /// Resolves when the delivery has ended.
    pub async fn lost(&self) -> LossReason {
        self.delivery.lost().await
    }

    /// Like [`crate::Job::deleted`].
    pub async fn deleted(&self) {
        self.queue.message_deleted(&self.message().id, self.delivery.terms().revision).await;
    }

    /// Acknowledges the delivery, or with `nack` requeues it. Waits out an outage.
    ///
    /// # Errors
    /// Fails if the server rejects the request.
    pub async fn settle(&self, nack: Option<&Nack>) -> Result<(), Error> {
        let settled = if nack.is_some_and(|it| it.uncounted && it.reason.as_deref() == Some(JobFeed::STOPPED))
        {
            self.delivery.settle_through(&self.stop_requeues).await
        } else {
            self.delivery.settle(nack).await
        };

        match settled {
            Err(error) if error.is_inconclusive() => {
                self.worker.report(&error);
                self.worker.source.client.pending_cleanups.all_finished().await;
                Ok(())
            }
            settled => settled,
        }
    }
}

impl fmt::Debug for JobFeed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "JobFeed({:?})", self.queue.name())
    }
}

impl fmt::Debug for FedJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FedJob({:?})", self.message().id)
    }
}
