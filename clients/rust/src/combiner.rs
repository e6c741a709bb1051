//! Combines the first attempts of concurrent sends to a queue, or publishes to a topic.
//!
//! An attempt leaves at once unless [`MAX_IN_FLIGHT`] requests are in flight. Those that wait leave together when one of
//! them ends, or when they fill a request. Every later attempt of a call is an ordinary single request.
//!
//! Requests run in tasks, so that a caller that stops polling holds up no other.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::{Effect, MAX_COMBINED_SENDS};
use serde::de::DeserializeOwned;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::call::ApiCall;
use crate::transport::{Attempt, AttemptError};
use crate::{Coracle, Error};

const MAX_IN_FLIGHT: usize = 4;
const MAX_BYTES: usize = 256 << 10;

/// The queues and topics of a client that have a request in flight.
#[derive(Debug, Default)]
pub(crate) struct Combiner(Mutex<HashMap<Target, Traffic>>);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Target {
    path: String,
    /// Calls with the same deadline end in the order of their start, so none waits past its deadline.
    deadline: Duration,
}

#[derive(Debug, Default)]
struct Traffic {
    in_flight: usize,
    waiting: Vec<WaitingSend>,
}

#[derive(Debug)]
struct WaitingSend {
    call: ApiCall,
    started: Instant,
    result: oneshot::Sender<Result<Attempt, Error>>,
}

/// Counts as one request in flight.
struct Slot {
    client: Coracle,
    target: Target,
    is_held: bool,
}

impl Coracle {
    /// Sends or publishes one message. Its first attempt may share a request with those of concurrent calls.
    pub(crate) async fn send_message<T: DeserializeOwned>(&self, call: ApiCall) -> Result<T, Error> {
        if !self.transport.can_combine(&call) {
            return self.request_json(call).await;
        }

        let call = self.traced(call);
        let call = self.transport.with_valid_key(&call);
        let started = Instant::now();
        let (result, receiver) = oneshot::channel();
        self.enqueue(WaitingSend { call: ApiCall::clone(&call), started, result });

        let first = receiver.await.unwrap_or_else(|_| {
            let detail = "the runtime that sent the request has shut down".to_owned();
            Ok(Err(AttemptError::Interrupted { detail, effect: Effect::Unknown }))
        })?;
        if let Ok(response) = &first {
            return response.json();
        }

        let left = self.deadline().saturating_sub(started.elapsed());
        tokio::select! {
            biased;
            result = self.transport.resume(&call, left, Some(first)) => result?.json(),
            () = self.lifecycle.closing() => Err(Error::Closed { effect: Effect::Unknown }),
        }
    }

    fn enqueue(&self, send: WaitingSend) {
        let target = Target { path: send.call.path_without_query().to_owned(), deadline: self.deadline() };
        let mut targets = self.combiner.targets();
        let traffic = targets.entry(target.clone()).or_default();
        traffic.waiting.push(send);
        if traffic.in_flight >= MAX_IN_FLIGHT && !traffic.is_full() {
            return;
        }

        traffic.in_flight += 1;
        let sends = std::mem::take(&mut traffic.waiting);
        drop(targets);
        tokio::spawn(Slot { client: self.clone(), target, is_held: true }.drain(sends));
    }
}

impl Combiner {
    fn targets(&self) -> MutexGuard<'_, HashMap<Target, Traffic>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Traffic {
    fn is_full(&self) -> bool {
        let bytes: usize = self.waiting.iter().map(|send| send.call.body_bytes()).sum();
        self.waiting.len() == MAX_COMBINED_SENDS || bytes >= MAX_BYTES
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
        if !traffic.waiting.is_empty() && traffic.in_flight <= MAX_IN_FLIGHT {
            return std::mem::take(&mut traffic.waiting);
        }

        self.is_held = false;
        release(&mut targets, &self.target);
        Vec::new()
    }

    async fn attempt(&self, sends: Vec<WaitingSend>) {
        let Some(oldest) = sends.first() else { return };
        let Coracle { lifecycle, transport, .. } = &self.client;
        let left = self.target.deadline.saturating_sub(oldest.started.elapsed());
        let calls: Vec<_> = sends.iter().map(|send| &send.call).collect();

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
