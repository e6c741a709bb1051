//! Combines the attempts of concurrent sends to a queue, or publishes to a topic.
//!
//! An attempt leaves at once unless [`MAX_IN_FLIGHT`] requests are in flight. Those that wait leave together when one of
//! them ends, or when they fill a request. Retries share requests too, or an overloaded node would get a hundred for each
//! one that has failed.
//!
//! Requests run in tasks, so that a caller that stops polling holds up no other.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::{Effect, MAX_COMBINED_SENDS};
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::call::ApiCall;
use crate::transport::{AttemptError, SharedAttempt, SharedFuture};
use crate::{Coracle, Error};

const MAX_IN_FLIGHT: usize = 4;
/// From this number on, even full requests wait. A node works on all at once, so in a larger burst none might finish in time.
const MAX_FULL_IN_FLIGHT: usize = 16;
const MAX_BYTES: usize = 256 << 10;

/// The queues and topics of a client that have a request in flight.
#[derive(Debug, Default)]
pub(crate) struct Combiner(Mutex<HashMap<Target, Traffic>>);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Target {
    path: String,
    /// A request ends with the earliest of its calls, so those with a short deadline travel apart.
    deadline: Duration,
}

#[derive(Debug, Default)]
struct Traffic {
    in_flight: usize,
    waiting: Vec<WaitingSend>,
}

#[derive(Debug)]
struct WaitingSend {
    call: Arc<ApiCall>,
    end: Instant,
    result: oneshot::Sender<Result<SharedAttempt, Error>>,
}

/// Counts as one request in flight.
struct Slot {
    client: Coracle,
    target: Target,
    is_held: bool,
}

impl Coracle {
    /// Sends or publishes one message. Its attempts may share requests with those of concurrent calls.
    pub(crate) async fn send_message<T: DeserializeOwned>(&self, call: ApiCall) -> Result<T, Error> {
        if !self.transport.can_combine(&call) {
            return self.request_json(call).await;
        }

        let call = self.traced(call);
        let call = self.transport.with_valid_key(&call);
        let share = |call, end| -> SharedFuture<'_> { Box::pin(self.attempt_shared(call, end)) };
        tokio::select! {
            biased;
            result = self.transport.send_with(&call, self.deadline(), Some(&share)) => result?.json(),
            () = self.lifecycle.closing() => Err(Error::Closed { effect: Effect::Unknown }),
        }
    }

    async fn attempt_shared(&self, call: ApiCall, end: Instant) -> Result<SharedAttempt, Error> {
        self.lifecycle.check_open()?;
        let target = Target { path: call.path_without_query().to_owned(), deadline: self.deadline() };
        let call = Arc::new(call);
        let (result, mut receiver) = oneshot::channel();
        self.enqueue(target.clone(), WaitingSend { call: call.clone(), end, result });

        let interrupted = |detail: &str, effect| {
            let attempt = Err(AttemptError::Interrupted { detail: detail.to_owned(), effect });
            Ok(SharedAttempt { attempt, needs_own_request: false })
        };
        let early = tokio::select! {
            biased;
            outcome = timeout_at(end, &mut receiver) => outcome.ok(),
            () = self.lifecycle.closing() => None,
        };
        if early.is_none() && self.combiner.withdraw(&target, &call) {
            self.lifecycle.check_open()?;
            return interrupted("earlier sends have got no response in time", Effect::None);
        }

        let outcome = if let Some(outcome) = early { outcome } else { receiver.await };
        outcome.unwrap_or_else(|_| {
            interrupted("the runtime that sent the request has shut down", Effect::Unknown)
        })
    }

    fn enqueue(&self, target: Target, send: WaitingSend) {
        let mut targets = self.combiner.targets();
        let traffic = targets.entry(target.clone()).or_default();
        traffic.waiting.push(send);
        let sends = traffic.take_request(traffic.in_flight);
        if sends.is_empty() {
            return;
        }

        traffic.in_flight += 1;
        drop(targets);
        tokio::spawn(Slot { client: self.clone(), target, is_held: true }.drain(sends));
    }
}

impl Combiner {
    /// Returns whether the call was still waiting.
    fn withdraw(&self, target: &Target, call: &Arc<ApiCall>) -> bool {
        let mut targets = self.targets();
        let Some(Traffic { waiting, .. }) = targets.get_mut(target) else { return false };
        waiting.extract_if(.., |send| Arc::ptr_eq(&send.call, call)).next().is_some()
    }

    fn targets(&self) -> MutexGuard<'_, HashMap<Target, Traffic>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Traffic {
    /// Takes the oldest sends that fit into a request, if that may leave beside `others`.
    fn take_request(&mut self, others: usize) -> Vec<WaitingSend> {
        let mut count = 0;
        let mut bytes = 0;
        while count < self.waiting.len().min(MAX_COMBINED_SENDS) && bytes < MAX_BYTES {
            bytes += self.waiting[count].call.body_bytes();
            count += 1;
        }

        let is_full = count == MAX_COMBINED_SENDS || bytes >= MAX_BYTES;
        let limit = if is_full { MAX_FULL_IN_FLIGHT } else { MAX_IN_FLIGHT };
        if others < limit { self.waiting.drain(..count).collect() } else { Vec::new() }
    }
}

impl Slot {
    /// Sends these attempts, and then any that are waiting.
    async fn drain(mut self, mut sends: Vec<WaitingSend>) {
        while !sends.is_empty() {
            sends.retain(|send| !send.result.is_closed());
            self.attempt(sends).await;

            // Callers that have just got their results often send again at once.
            tokio::task::yield_now().await;
            sends = self.take_waiting();
        }
    }

    /// Releases the slot if it returns nothing.
    fn take_waiting(&mut self) -> Vec<WaitingSend> {
        let mut targets = self.client.combiner.targets();
        let traffic = targets.get_mut(&self.target).expect("a target is listed while it has a slot");
        let sends = traffic.take_request(traffic.in_flight - 1);
        if !sends.is_empty() {
            return sends;
        }

        self.is_held = false;
        release(&mut targets, &self.target);
        Vec::new()
    }

    async fn attempt(&self, sends: Vec<WaitingSend>) {
        let Some(end) = sends.iter().map(|send| send.end).min() else { return };
        let Coracle { lifecycle, transport, .. } = &self.client;
        let left = end.saturating_duration_since(Instant::now());
        let calls: Vec<_> = sends.iter().map(|send| &*send.call).collect();

        let closed = |effect| calls.iter().map(|_| Err(Error::Closed { effect })).collect();
        let results = if lifecycle.check_open().is_err() {
            closed(Effect::None)
        } else {
            tokio::select! {
                biased;
                results = transport.attempt_together(&calls, left) => results,
                () = lifecycle.closing() => closed(Effect::Unknown),
            }
        };

        for (send, result) in sends.into_iter().zip(results) {
            let _ = send.result.send(result);
        }
    }
}

/// A runtime that shuts down drops its tasks.
impl Drop for Slot {
    fn drop(&mut self) {
        if self.is_held {
            release(&mut self.client.combiner.targets(), &self.target);
        }
    }
}

fn release(targets: &mut HashMap<Target, Traffic>, target: &Target) {
    let traffic = targets.get_mut(target).expect("a target is listed while it has a slot");
    traffic.in_flight -= 1;
    if traffic.in_flight == 0 {
        targets.remove(target);
    }
}
