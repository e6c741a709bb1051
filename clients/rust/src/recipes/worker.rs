//! Workers, which run a handler for each message of a queue or subscription and settle the delivery by its result.
//!
//! A worker receives only as many messages as it has free slots, so no delivery waits in a buffer. The handlers run
//! inside the worker's future, and the renewals run in a task of their own.

mod acks;
mod feed;
mod position;
mod postpone;
mod receiving;
mod renewal;
mod source;
mod validity;

use std::fmt::{self, Display};
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use coracle_api::queue::{Message, MessageInfo, ReceivedBatch};
use coracle_api::{Effect, ErrorCode, Gap, Span, TopicBatch, TopicDelivery, TopicDeliveryInfo};
use futures::FutureExt;
use futures::future::{Fuse, FusedFuture};
use futures::stream::{FuturesUnordered, StreamExt};

use self::acks::AckSender;
pub use self::feed::{FedJob, JobFeed};
use self::position::WorkerPosition;
pub use self::postpone::Postpone;
use self::receiving::WorkerReceiver;
use self::renewal::{OpenDelivery, Renewer};
use self::source::{Settings, WorkBatch};
use crate::backoff::Backoff;
use crate::recipes::receive::DeliverySource;
use crate::{Error, Nack, Queue, Session, Subscription};

/// The most messages in one receive, and the most receipts in one renewal.
const MAX_BATCH: usize = 100;
/// The redelivery delay after a handler has found the quota or a disk full.
const NO_SPACE_DELAY: Duration = Duration::from_secs(5);
/// How long a worker that ends waits for its last requests.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

type Callback<T> = Option<Arc<dyn Fn(&T) + Send + Sync>>;

/// A worker of a [`Queue`] or [`Subscription`], whose handler receives messages of type `M`.
///
/// | The handler | Its message is |
/// |---|---|
/// | Returns `Ok` | Acknowledged |
/// | Returns `Err`, panics, or exceeds the [time limit](Self::time_limit) | Requeued with the error as its reason. It is redelivered after the queue's `retry` backoff, or else after 1 s, doubling up to a minute |
/// | Returns an `Err` whose `{:#}` text includes a `quota_exceeded` or `disk_full` [`Error`] | Requeued after 5 s, without counting as a delivery |
/// | Returns `Err` with a [`Postpone`] | Requeued after its delay, without counting as a delivery |
/// | Is still running when its delivery is lost | Left to the next receiver, and the handler is cancelled |
/// | Is cancelled by a shutdown | Requeued at once, without counting as a delivery |
///
/// Deliveries are renewed while their handlers run, and the worker keeps running through an outage of the cluster. All
/// handlers share one task, so move blocking work to [`tokio::task::spawn_blocking`].
#[must_use = "a worker starts with run() or run_until()"]
pub struct Worker<M> {
    source: DeliverySource,
    concurrency: usize,
    visibility: Option<Duration>,
    owner: Option<String>,
    session: Option<Session>,
    time_limit: Duration,
    grace: Duration,
    on_error: Callback<Error>,
    on_gap: Callback<Gap>,
    messages: std::marker::PhantomData<fn() -> M>,
}

impl Queue {
    /// Starts building a worker that processes this queue's messages.
    pub fn worker(&self) -> Worker<Message> {
        Worker::new(self.delivery_source())
    }
}

impl Subscription {
    /// Starts building a worker that processes this subscription's messages. The subscription must exist. If it
    /// forwards into a queue, the worker fails with `subscription_forwards`.
    pub fn worker(&self) -> Worker<TopicDelivery> {
        Worker::new(self.delivery_source())
    }
}

impl<M> Worker<M> {
    fn new(source: DeliverySource) -> Self {
        Self {
            source,
            concurrency: 1,
            visibility: None,
            owner: None,
            session: None,
            time_limit: Duration::MAX,
            grace: Duration::from_secs(10),
            on_error: None,
            on_gap: None,
            messages: std::marker::PhantomData,
        }
    }

    /// Sets how many handlers run at a time, at least 1. The default is 1.
    pub fn concurrency(mut self, concurrency: usize) -> Self {
        self.concurrency = concurrency;
        self
    }

    /// Sets the visibility timeout, which is how long a message stays unavailable if this worker dies. The default is
    /// that of the queue or subscription when the worker starts, or 30 s if it has none or cannot be read.
    pub fn visibility(mut self, visibility: Duration) -> Self {
        self.visibility = Some(visibility);
        self
    }

    /// Receives with `session`, instead of one that the worker opens and replaces by itself. The deliveries end with that
    /// session, and the worker then fails.
    pub fn session(mut self, session: &Session) -> Self {
        self.session = Some(session.clone());
        self
    }

    /// Sets how long one handler may run before it is cancelled and its delivery fails. By default there is no limit.
    pub fn time_limit(mut self, time_limit: Duration) -> Self {
        self.time_limit = time_limit;
        self
    }

    /// Sets how long running handlers may continue once the worker has been told to stop. The default is 10 s.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Sets a callback for the errors that the worker survives, such as an unreachable cluster or a lost delivery.
    /// Without one, they are logged.
    pub fn on_error(mut self, callback: impl Fn(&Error) + Send + Sync + 'static) -> Self {
        self.on_error = Some(Arc::new(callback));
        self
    }
}

/// Implements `run` and `run_until` for one type of message, whose batch type stays private.
macro_rules! run_methods {
    ($($message:ty, $batch:ty, $convert:expr;)*) => {
        $(impl Worker<$message> {
            /// Processes messages until the future is dropped, which cancels the running handlers.
            ///
            /// # Errors
            /// Fails only if retrying cannot help, as with `permission_denied` or [`Error::Closed`].
            pub async fn run<F, E>(self, handler: impl FnMut($message) -> F) -> Result<(), Error>
            where
                F: Future<Output = Result<(), E>>,
                E: Display,
            {
                self.run_until(std::future::pending::<()>(), handler).await
            }

            /// Like [`Self::run`], but stops receiving when `stop` resolves. It returns once the running handlers have
            /// finished, or have been cancelled after the [grace period](Self::grace), and their messages are settled. It
            /// waits 2 s longer than one attempt for that, and then warns.
            ///
            /// # Errors
            /// See [`Self::run`].
            pub async fn run_until<F, E>(self, stop: impl Future, mut handler: impl FnMut($message) -> F) -> Result<(), Error>
            where
                F: Future<Output = Result<(), E>>,
                E: Display,
            {
                self.run_until_closed::<$batch, F, E>(stop, move |message| handler($convert(message))).await
            }
        })*
    };
}

run_methods! {
    Message, ReceivedBatch, without_info;
    MessageInfo, ReceivedBatch, std::convert::identity;
    TopicDelivery, TopicBatch, without_delivery_info;
    TopicDeliveryInfo, TopicBatch, std::convert::identity;
}

fn without_info(info: MessageInfo) -> Message {
    info.message
}

fn without_delivery_info(info: TopicDeliveryInfo) -> TopicDelivery {
    info.delivery
}

impl Worker<Message> {
    /// Sets a human-readable name for this worker, which is shown on its messages while they are in flight.
    pub fn owner(mut self, owner: impl Into<String>) -> Self {
        self.owner = Some(owner.into());
        self
    }

    /// Gives the handler a [`MessageInfo`], which also has the `traceparent`, and the `topic` of a forwarded message.
    pub fn with_info(self) -> Worker<MessageInfo> {
        self.with_message_type()
    }
}

impl Worker<TopicDelivery> {
    /// Sets a callback for each range of messages that retention removed before they were delivered.
    pub fn on_gap(mut self, callback: impl Fn(&Gap) + Send + Sync + 'static) -> Self {
        self.on_gap = Some(Arc::new(callback));
        self
    }

    /// Gives the handler a [`TopicDeliveryInfo`], which also has the `traceparent`.
    pub fn with_info(self) -> Worker<TopicDeliveryInfo> {
        self.with_message_type()
    }
}

impl<M> Worker<M> {
    fn with_message_type<N>(self) -> Worker<N> {
        let Self {
            source, concurrency, visibility, owner, session, time_limit, grace, on_error, on_gap, ..
        } = self;
        let messages = std::marker::PhantomData;
        Worker {
            source,
            concurrency,
            visibility,
            owner,
            session,
            time_limit,
            grace,
            on_error,
            on_gap,
            messages,
        }
    }

    async fn run_until_closed<B, F, E>(
        &self,
        stop: impl Future,
        handler: impl FnMut(B::Message) -> F,
    ) -> Result<(), Error>
    where
        B: WorkBatch,
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        if self.concurrency == 0 {
            return Err(Error::Invalid("a worker's concurrency must be at least 1".to_owned()));
        }
        if self.time_limit.is_zero() {
            return Err(Error::Invalid("a worker's time limit must be greater than zero".to_owned()));
        }

        let client = &self.source.client;
        client.lifecycle.check_open()?;
        let acks = AckSender::new(self.source.clone(), None);
        let acks_finished = acks.finished();
        let result = tokio::select! {
            biased;
            () = client.lifecycle.closing() => Err(Error::Closed { effect: Effect::None }),
            error = self.session_lost() => Err(error),
            result = self.work::<B, F, E>(acks, stop, handler) => result,
        };

        self.wait_until_settled(acks_finished).await;
        result
    }

    /// Waits for the requests that the cancelled receive and handlers have left in the background, or warns.
    async fn wait_until_settled(&self, acks_finished: impl Future<Output = ()>) {
        let client = &self.source.client;
        let _stopping = client.transport.hurry.start();
        let settled = async {
            // In this order, because each step can add cleanup tasks to a later one.
            acks_finished.await;
            for verb in ["receive", "ack", "nack"] {
                client.pending_cleanups.earlier_finished(&self.source.write_call(verb).path).await;
            }
        };

        let limit = SETTLE_TIMEOUT.min(client.deadline());
        if tokio::time::timeout(limit, settled).await.is_err() {
            client.warnings.report(&format!(
                "a worker has ended before its last acks, requeues or receive were confirmed, so messages may stay in \
                 flight until their deliveries end from={} after={}",
                self.source.path,
                Span::from(limit)
            ));
        }
    }

    async fn session_lost(&self) -> Error {
        match &self.session {
            Some(session) => Error::SessionLost(session.wait_for_loss(None).await),
            None => std::future::pending().await,
        }
    }

    async fn work<B, F, E>(
        &self,
        acks: AckSender,
        stop: impl Future,
        mut handler: impl FnMut(B::Message) -> F,
    ) -> Result<(), Error>
    where
        B: WorkBatch,
        F: Future<Output = Result<(), E>>,
        E: Display,
    {
        let mut stop = pin!(stop);
        let settings = tokio::select! {
            _ = &mut stop => return Ok(()),
            settings = self.outlast(|| Settings::read::<B>(&self.source, self.visibility)) => settings?,
        };

        let renewer = Renewer::with_acks(self.source.clone(), settings.visibility, acks);
        let position = WorkerPosition::new(&self.source);
        let inbox =
            WorkerReceiver { worker: self, renewer: &renewer, position: &position, wait: Duration::MAX };
        let acks = renewer.acks();
        let mut running = FuturesUnordered::new();
        let mut receiving = pin!(Fuse::terminated());

        let mut result = loop {
            let free = self.concurrency.saturating_sub(running.len());
            // This needs no waker, because acknowledgements are added only while `running` is polled, just before it.
            let has_room =
                poll_fn(|_| if free > 0 || acks.has_held() { Poll::Ready(()) } else { Poll::Pending });
            tokio::select! {
                biased;
                _ = &mut stop => break Ok(()),
                Some(settled) = running.next() => if let Err(error) = settled {
                    break Err(error);
                },
                // This comes after the handlers, so that one receive serves all that are freed together.
                () = has_room, if receiving.is_terminated() => {
                    receiving.set(Box::pin(inbox.receive::<B>(free)).fuse());
                }
                received = &mut receiving, if !receiving.is_terminated() => match received {
                    Ok(deliveries) => running.extend(deliveries.into_iter().map(|(message, delivery)| {
                        // A handler can also panic before it returns its future.
                        let work = catch_unwind(AssertUnwindSafe(|| handler(message)));
                        self.handle(async { work.unwrap_or_else(|panic| resume_unwind(panic)).await }, delivery, settings)
                    })),
                    Err(error) => break Err(error),
                },
            }
        };

        let _stopping = self.source.client.transport.hurry.start();
        acks.close();
        // Only closing the session withdraws the receive for certain, and that can end the open deliveries. Until then
        // the receive continues, and dropping its deliveries requeues them.
        if !position.has_own_session() && !acks.is_carrying() {
            receiving.set(Fuse::terminated());
        }
        let finish = finish_running(&mut running, &mut receiving, &mut result);
        let is_finished = tokio::time::timeout(self.grace, finish).await.is_ok();

        drop(running);
        // Otherwise an acknowledgement may be in flight. It has the last handle of the session, which then closes.
        if is_finished || !position.is_session_required() {
            position.close().await;
        }
        // The receive can get nothing more, so dropping it now requeues all that is in transit.
        receiving.set(Fuse::terminated());
        result
    }

    /// Runs one handler, and settles its delivery.
    async fn handle<E: Display>(
        &self,
        work: impl Future<Output = Result<(), E>>,
        delivery: OpenDelivery,
        settings: Settings,
    ) -> Result<(), Error> {
        let failure = tokio::select! {
            biased;
            reason = delivery.lost() => {
                self.report(&Error::ClaimLost { name: self.source.path.clone(), reason });
                return Ok(());
            }
            outcome = AssertUnwindSafe(work).catch_unwind() => match outcome {
                Ok(result) => result.err().map(|error| format!("{error:#}")),
                Err(_) => Some("the handler panicked".to_owned()),
            },
            () = tokio::time::sleep(self.time_limit), if self.time_limit != Duration::MAX => {
                let reason = format!("the handler exceeded its time limit of {}", Span::from(self.time_limit));
                tracing::warn!(source = self.source.path, "{reason}");
                Some(reason)
            }
        };

        let nack = failure.map(|text| {
            let postponed =
                Postpone::delay_in(&text).or_else(|| is_out_of_space(&text).then_some(NO_SPACE_DELAY));
            let delay = postponed.or_else(|| settings.redelivery_delay(delivery.terms().deliveries));
            Nack { reason: Some(reason(&text)), delay, uncounted: postponed.is_some(), ..Nack::default() }
        });

        match delivery.settle(nack.as_ref()).await {
            Err(error) if error.is_stale_receipt() || self.survives(&error) => self.report(&error),
            // The delay is too long, so the delivery times out instead.
            Err(error) if error.error_code() == Some(ErrorCode::InvalidArgument) => self.report(&error),
            settled => settled?,
        }
        Ok(())
    }

    /// Repeats a call for as long as it fails temporarily.
    async fn outlast<T, C: Future<Output = Result<T, Error>>>(
        &self,
        call: impl Fn() -> C,
    ) -> Result<T, Error> {
        let mut backoff = Backoff::default();
        loop {
            match call().await {
                // Another session was the exclusive consumer for the whole wait.
                Err(error) if error.error_code() == Some(ErrorCode::SubscriptionBusy) => backoff.reset(),
                Err(error) if self.survives(&error) => {
                    self.report(&error);
                    tokio::time::sleep(error.retry_delay(backoff.next())).await;
                }
                result => return result,
            }
        }
    }

    /// Returns whether an error is caused by the cluster's condition, rather than by the request or the credentials.
    fn survives(&self, error: &Error) -> bool {
        error.is_temporary()
            || error.problem().is_some_and(|problem| problem.status == 429 || problem.status >= 500)
            // A batch has lost items, and becomes dead letters.
            || error.error_code() == Some(ErrorCode::MessageNotFound)
            // The next receive has a new session.
            || (self.session.is_none() && error.error_code() == Some(ErrorCode::SessionExpired))
    }

    fn report(&self, error: &Error) {
        if let Some(callback) = &self.on_error {
            callback(error);
        } else {
            tracing::warn!(source = self.source.path, %error, "a worker continues after an error");
        }
    }
}

/// Waits for the running handlers, and keeps the first error in `result`. Whatever `receiving` delivers meanwhile is
/// dropped.
async fn finish_running(
    running: &mut FuturesUnordered<impl Future<Output = Result<(), Error>>>,
    mut receiving: impl FusedFuture + Unpin,
    result: &mut Result<(), Error>,
) {
    loop {
        tokio::select! {
            biased;
            settled = running.next() => match settled {
                Some(settled) if result.is_ok() => *result = settled,
                Some(_) => {}
                None => break,
            },
            _ = &mut receiving, if !receiving.is_terminated() => {}
        }
    }
}

impl<M> fmt::Debug for Worker<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Worker({:?})", self.source.path)
    }
}

/// Returns whether a handler's error reports a full quota or disk. Its type only promises [`Display`], so this looks for
/// the `CODE: ` with which an [`Error`] starts.
fn is_out_of_space(text: &str) -> bool {
    text.split(|c: char| c.is_whitespace() || c == '(')
        .any(|word| matches!(word, "quota_exceeded:" | "disk_full:"))
}

/// Formats a handler's error as one line that a server accepts.
fn reason(text: &str) -> String {
    crate::call::truncate_text(&text.replace(char::is_control, " ")).to_owned()
}
