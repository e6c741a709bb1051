//! Sends a worker's acknowledgements, one request at a time. A lone one is sent at once, and those that finish meanwhile
//! travel together.
//!
//! A busy worker holds them instead, and carries them in its next receive. It must release them before it waits for
//! anything other than such a receive or a handler.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::{Effect, ErrorCode, Problem, ReceiptResult, ReceiptResults};
use tokio::runtime::Handle;
use tokio::sync::{SetOnce, oneshot, watch};

use super::MAX_BATCH;
use crate::cleanup::CleanupTask;
use crate::client::CloseGuard;
use crate::recipes::receive::DeliverySource;
use crate::{Error, Nack, Session};

/// How long a request in flight delays the next batch of a stopping worker, whose time is limited.
const MAX_SHUTDOWN_HOLD: Duration = Duration::from_millis(100);

type Reply = oneshot::Sender<Result<(), Error>>;
type Results = Vec<(Reply, Result<(), Error>)>;

/// The acknowledgements of one worker. They are sent even if the worker is dropped.
#[derive(Clone)]
pub(super) struct AckSender(Arc<AckShared>);

struct AckShared {
    source: DeliverySource,
    /// If set, the deliveries are settled with this instead of being acknowledged.
    nack: Option<Nack>,
    runtime: Handle,
    state: Mutex<State>,
    stopping: SetOnce<()>,
    /// Closes when the last request has ended and the last handle has been dropped.
    alive: watch::Sender<()>,
}

#[derive(Default)]
struct State {
    waiting: VecDeque<PendingAck>,
    /// Those in the receive that is in flight.
    carried: Vec<PendingAck>,
    /// Whether a task is sending the waiting ones.
    is_sending: bool,
    /// Whether the waiting ones are kept for a receive.
    is_held: bool,
}

struct PendingAck {
    receipt: String,
    reply: Reply,
    /// Whether a receive with an unknown effect has carried it, and can itself have made the receipt stale.
    may_be_applied: bool,
    /// Closing the delivery's session would requeue the message, so this keeps it open.
    _session: Option<(Session, watch::Receiver<()>)>,
}

/// The acknowledgements in one receive. Dropping this before they are settled sends them separately.
pub(super) struct CarriedAcks<'a> {
    sender: &'a AckSender,
    pub receipts: Vec<String>,
}

impl AckSender {
    pub fn new(source: DeliverySource, nack: Option<Nack>) -> Self {
        let runtime = Handle::current();
        let state = Mutex::default();
        let alive = watch::Sender::new(());
        Self(Arc::new(AckShared { source, nack, runtime, state, stopping: SetOnce::new(), alive }))
    }

    /// Resolves once all handles have been dropped, and each request has ended or become a pending cleanup task.
    pub fn finished(&self) -> impl Future<Output = ()> + use<> {
        let mut alive = self.0.alive.subscribe();
        async move { _ = alive.changed().await }
    }

    /// Acknowledges a delivery. If no node responds, that continues in the background.
    pub async fn ack(
        &self,
        receipt: String,
        session: Option<Session>,
        guard: CloseGuard,
    ) -> Result<(), Error> {
        let (reply, result) = oneshot::channel();
        let session = session.map(|session| (session.clone(), session.enter_block()));
        let ack = PendingAck { receipt, reply, may_be_applied: false, _session: session };
        self.update(|state| state.waiting.push_back(ack));

        // The task that sends has a guard. So has the renewer, which releases held acknowledgements when the client closes.
        drop(guard);
        result.await.unwrap_or(Err(Error::Closed { effect: Effect::Unknown }))
    }

    /// Keeps acknowledgements for [`Self::carry`], unless the worker is stopping.
    pub fn hold(&self) {
        self.update(|state| state.is_held = !self.0.stopping.initialized());
    }

    /// Sends the waiting acknowledgements, and later ones, in requests of their own.
    pub fn release(&self) {
        self.update(|state| state.is_held = false);
    }

    /// Releases the acknowledgements for good.
    pub fn close(&self) {
        let _ = self.0.stopping.set(());
        self.release();
    }

    /// Like [`Self::close`], and also sends the carried ones, because nothing will read their receive's response.
    pub fn abandon(&self) {
        let _ = self.0.stopping.set(());
        self.update(|state| {
            state.is_held = false;
            state.resend_carried(true);
        });
    }

    pub fn has_held(&self) -> bool {
        self.state().has_held()
    }

    pub fn is_carrying(&self) -> bool {
        !self.state().carried.is_empty()
    }

    /// Takes held acknowledgements for a receive, if there are any.
    pub fn carry(&self) -> Option<CarriedAcks<'_>> {
        let mut state = self.state();
        if !state.has_held() {
            return None;
        }

        state.carried = state.take_batch();
        let receipts = state.carried.iter().map(|ack| ack.receipt.clone()).collect();
        Some(CarriedAcks { sender: self, receipts })
    }

    /// Changes the state, and starts to send if that has become necessary.
    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state();
        change(&mut state);
        if state.is_sending || state.is_held || state.waiting.is_empty() {
            return;
        }

        state.is_sending = true;
        let guard = self.0.source.client.lifecycle.guard();
        drop(state);

        let sender = self.clone();
        self.0.runtime.spawn(async move {
            sender.send_all().await;
            drop(guard);
        });
    }

    fn next_batch(&self) -> Vec<PendingAck> {
        let mut state = self.state();
        let batch = if state.is_held { Vec::new() } else { state.take_batch() };
        state.is_sending = !batch.is_empty();
        batch
    }

    async fn send_all(&self) {
        let mut batch = self.next_batch();
        let mut results = Vec::new();
        while !batch.is_empty() {
            let has_waited = !results.is_empty();
            results.extend(self.send_in_turn(batch).await);
            batch = self.next_batch();
            // If more acknowledgements are waiting, the handlers wait for that one request, so that one receive serves both.
            if batch.is_empty() || has_waited {
                self.reply_to_all(std::mem::take(&mut results));
            }
        }
    }

    /// Returns when the next batch may follow. If the request is still in flight then, it replies by itself.
    async fn send_in_turn(&self, batch: Vec<PendingAck>) -> Results {
        let sender = self.clone();
        let mut request = Box::pin(async move { sender.send(batch).await });
        let shutdown_hold = async {
            self.0.stopping.wait().await;
            tokio::time::sleep(MAX_SHUTDOWN_HOLD).await;
        };

        tokio::select! {
            biased;
            results = &mut request => results,
            () = shutdown_hold => {
                let sender = self.clone();
                self.0.runtime.spawn(async move { sender.reply_to_all(request.await) });
                Vec::new()
            }
        }
    }

    /// Sends one request. A failure of the whole request becomes the result of its first delivery only, so that it is
    /// reported once.
    async fn send(&self, batch: Vec<PendingAck>) -> Results {
        let Some(task) = self.0.task_for(&batch) else { return Vec::new() };

        let (items, mut failure) = match task.run_for_response().await {
            Ok(response) => {
                (response.and_then(|it| it.json::<ReceiptResults>().ok()).unwrap_or_default().items, None)
            }
            Err(error) => (Vec::new(), Some(error)),
        };

        let is_current = by_receipt(&items);
        let result_of = |ack: PendingAck| {
            let result = match failure.take() {
                Some(error) if ack.may_be_applied && error.error_code() == Some(ErrorCode::ReceiptStale) => {
                    Ok(())
                }
                Some(error) => Err(error),
                None => ack.result(is_current.get(&*ack.receipt) != Some(&false)),
            };
            (ack.reply, result)
        };
        batch.into_iter().map(result_of).collect()
    }

    fn reply_to_all(&self, results: Results) {
        let source = &self.0.source;
        for (reply, result) in results {
            // Nothing waits for this result. Without a definite one, the request continues in the background.
            if let Err(Err(error)) = reply.send(result)
                && !error.is_inconclusive()
            {
                let verb = if self.0.nack.is_some() { "nack" } else { "ack" };
                source.client.warn_if_unsettled(&source.write_call(verb), &error);
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CarriedAcks<'_> {
    /// Ends the acknowledgements for which the receive has a result, and sends the others separately.
    pub fn settle(self, results: &[ReceiptResult]) {
        let is_current = by_receipt(results);
        self.sender.update(|state| {
            for ack in std::mem::take(&mut state.carried) {
                if let Some(is_current) = is_current.get(&*ack.receipt) {
                    let result = ack.result(*is_current);
                    let _ = ack.reply.send(result);
                } else {
                    state.carried.push(ack);
                }
            }
            state.resend_carried(false);
        });
    }
}

impl Drop for CarriedAcks<'_> {
    fn drop(&mut self) {
        self.sender.update(|state| state.resend_carried(true));
    }
}

impl State {
    fn has_held(&self) -> bool {
        self.is_held && !self.waiting.is_empty()
    }

    fn take_batch(&mut self) -> Vec<PendingAck> {
        self.waiting.drain(..self.waiting.len().min(MAX_BATCH)).collect()
    }

    fn resend_carried(&mut self, may_be_applied: bool) {
        while let Some(mut ack) = self.carried.pop() {
            ack.may_be_applied |= may_be_applied;
            self.waiting.push_front(ack);
            self.is_held = false;
        }
    }
}

impl PendingAck {
    fn result(&self, is_current: bool) -> Result<(), Error> {
        if is_current || self.may_be_applied {
            return Ok(());
        }
        let detail = format!("the delivery has ended receipt={}", self.receipt);
        Err(Problem::from_code(ErrorCode::ReceiptStale, detail).into())
    }
}

impl AckShared {
    fn task_for(&self, batch: &[PendingAck]) -> Option<CleanupTask> {
        let receipts = batch.iter().map(|ack| ack.receipt.clone()).collect();
        match &self.nack {
            Some(nack) => self.source.nack_later(receipts, nack),
            None => self.source.ack_later(receipts),
        }
    }
}

impl Drop for AckShared {
    /// Acknowledgements are left only if the runtime has shut down before their task could send them.
    fn drop(&mut self) {
        let mut state = std::mem::take(self.state.get_mut().unwrap_or_else(PoisonError::into_inner));
        while !state.waiting.is_empty() {
            let task = self.task_for(&state.take_batch());
            drop(task.map(|task| task.on_runtime(&self.runtime)));
        }
    }
}

fn by_receipt(results: &[ReceiptResult]) -> HashMap<&str, bool> {
    results.iter().map(|result| (&*result.receipt, result.ok)).collect()
}
