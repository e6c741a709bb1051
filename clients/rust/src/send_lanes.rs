//! Combines concurrent sends to a queue, or publishes to a topic.
//!
//! A lane has one request in flight, and the calls that arrive meanwhile leave together when it ends. A call never waits
//! for a batch to fill. If it has waited for a second, it leaves although the request has not ended.
//!
//! No task is spawned. Every caller of a batch polls its request, which is therefore dropped only with the last of them.

mod batch;
mod message;

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::Effect;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::batch::PendingSend;
pub(crate) use self::message::{Combinable, is_exact_in_batch};
use crate::Error;

const MAX_ITEMS: usize = 100;
const MAX_BYTES: usize = 256 << 10;
/// The longest time for which a call waits for its turn.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// The request of a batch, which sends each call its result.
type Departure = Shared<BoxFuture<'static, ()>>;

/// The lanes of a client that have a request in flight.
pub(crate) struct SendLanes<M: Combinable>(Mutex<HashMap<LaneKey, Lane<M>>>);

#[derive(Clone, PartialEq, Eq, Hash)]
struct LaneKey {
    path: String,
    /// Calls with different deadlines do not share a request, which would end with the shortest.
    deadline: Duration,
}

struct Lane<M: Combinable> {
    waiting: VecDeque<WaitingSend<M>>,
    /// Identifies the newest request. Only its end starts the next one.
    newest: Arc<()>,
}

struct WaitingSend<M: Combinable> {
    send: PendingSend<M>,
    departure: oneshot::Sender<Departure>,
}

/// Represents a request in flight. Dropping it starts the next one.
struct Turn<M: Combinable> {
    lanes: Arc<SendLanes<M>>,
    key: LaneKey,
    id: Arc<()>,
}

impl<M: Combinable> SendLanes<M> {
    /// Sends a message to `path`, which accepts both one message and a batch.
    pub(crate) async fn send(self: &Arc<Self>, path: String, message: M) -> Result<M::Output, Error> {
        message.client().lifecycle.check_open()?;
        let key = LaneKey { path, deadline: message.client().deadline() };
        let (send, result) = PendingSend::new(message)?;
        let overdue = send.started + Self::max_wait(&key);

        let (departure, mut departed) = oneshot::channel();
        if let Some((_turn, lone)) = self.join(&key, WaitingSend { send, departure }) {
            return lone.message.client().request_json(lone.message.single_call()).await;
        }

        let request = loop {
            match tokio::time::timeout_at(overdue, &mut departed).await {
                Ok(request) => break request.map_err(|_| Error::Closed { effect: Effect::None })?,
                Err(_) => self.start_overdue(&key).await,
            }
        };

        let mut result = result.fuse();
        let result = tokio::select! {
            biased;
            result = &mut result => result,
            () = request => result.await,
        };
        result.unwrap_or(Err(Error::Closed { effect: Effect::Unknown }))
    }

    fn max_wait(key: &LaneKey) -> Duration {
        MAX_WAIT.min(key.deadline / 4)
    }

    /// Adds a call to a busy lane. If the lane is idle, returns the call with its turn.
    fn join(self: &Arc<Self>, key: &LaneKey, call: WaitingSend<M>) -> Option<(Turn<M>, PendingSend<M>)> {
        let mut lanes = self.lanes();
        if let Some(lane) = lanes.get_mut(key) {
            lane.waiting.push_back(call);
            return None;
        }

        let id = Arc::new(());
        lanes.insert(key.clone(), Lane { waiting: VecDeque::new(), newest: Arc::clone(&id) });
        Some((Turn { lanes: Arc::clone(self), key: key.clone(), id }, call.send))
    }

    async fn start_overdue(self: &Arc<Self>, key: &LaneKey) {
        let now = Instant::now();
        let is_overdue = |call: &WaitingSend<M>| call.send.started + Self::max_wait(key) <= now;
        self.start_next(key, |lane| lane.waiting.iter().any(is_overdue));

        // Another thread may have removed this call from the lane, and not have passed it its request yet.
        tokio::task::yield_now().await;
    }

    /// Starts the next request if `is_due` allows it, or removes the lane if no call is waiting.
    fn start_next(self: &Arc<Self>, key: &LaneKey, is_due: impl FnOnce(&Lane<M>) -> bool) {
        let mut lanes = self.lanes();
        let Some(lane) = lanes.get_mut(key).filter(|lane| is_due(lane)) else { return };
        let (sends, callers): (Vec<_>, Vec<_>) =
            lane.take_batch().into_iter().map(|call| (call.send, call.departure)).unzip();
        if sends.is_empty() {
            lanes.remove(key);
            return;
        }

        lane.newest = Arc::new(());
        let turn = Turn { lanes: Arc::clone(self), key: key.clone(), id: Arc::clone(&lane.newest) };
        drop(lanes);

        let request = async move {
            batch::send(&turn.key.path, sends).await;
            drop(turn);
        };
        let request = request.boxed().shared();
        for caller in callers {
            let _ = caller.send(request.clone());
        }
    }

    fn lanes(&self) -> MutexGuard<'_, HashMap<LaneKey, Lane<M>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<M: Combinable> Lane<M> {
    /// Removes the calls of the next request, and discards cancelled ones on the way.
    fn take_batch(&mut self) -> Vec<WaitingSend<M>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some(call) = self.waiting.pop_front() {
            if call.departure.is_closed() {
                continue;
            }

            bytes += call.send.bytes();
            if batch.len() == MAX_ITEMS || (bytes > MAX_BYTES && !batch.is_empty()) {
                self.waiting.push_front(call);
                break;
            }
            batch.push(call);
        }
        batch
    }
}

impl<M: Combinable> Drop for Turn<M> {
    fn drop(&mut self) {
        self.lanes.start_next(&self.key, |lane| Arc::ptr_eq(&lane.newest, &self.id));
    }
}

impl<M: Combinable> Default for SendLanes<M> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<M: Combinable> fmt::Debug for SendLanes<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SendLanes")
    }
}
