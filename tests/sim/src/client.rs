//! A simulated client of the service layer, including the latency between the client and a node.
//!
//! A request is a closure over `App` and `Caller` that runs inside a node's process, as an HTTP handler would. If the
//! client disconnects, the request is dropped as soon as the node notices.

use std::cell::Cell;
use std::fmt::{Debug, Display};
use std::rc::Rc;
use std::time::Duration;

use coracle_api::{Effect, ErrorCode, Retry};
use coracle_app::wait::deferred::Deferred;
use coracle_app::{ApiError, App, Caller};
use coracle_store::{IdempotencyKey, Principal};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::cluster::Cluster;
use crate::rng::SeededRng;
use crate::trace::{self, Time};

/// A simulated client that sends requests to the nodes of a cluster.
pub struct Client {
    pub name: String,
    pub rng: SeededRng,
    /// The number of retries that were rejected while an earlier attempt could still arrive. An idempotency key does
    /// not record rejections, so that attempt may still take effect.
    pub stray_requests: Cell<u32>,
    /// Set once a request succeeds after the last fault. The clients of a workload share it.
    pub has_progressed: Rc<Cell<bool>>,
    cluster: Rc<Cluster>,
    /// Selects the node to call. It advances after a failure, and sometimes at random.
    turn: Cell<usize>,
}

/// One call, as the client observed it.
#[derive(Debug, Clone)]
pub struct Call<T> {
    pub sent_at: Time,
    pub answered_at: Time,
    pub result: CallResult<T>,
}

/// The outcome of a call, as far as the client knows.
#[derive(Debug, Clone)]
pub enum CallResult<T> {
    Success(T),
    /// The node reported that the call had no effect.
    Failure(ApiError),
    /// There was no response, or an error that leaves the outcome unknown. The call may still take effect.
    Unknown,
}

impl<T> Call<T> {
    pub fn success(&self) -> Option<&T> {
        if let CallResult::Success(answer) = &self.result { Some(answer) } else { None }
    }

    pub fn failure(&self) -> Option<&ApiError> {
        if let CallResult::Failure(fault) = &self.result { Some(fault) } else { None }
    }

    /// Whether a client would retry the call.
    pub fn is_retryable(&self) -> bool {
        let passes = |fault: &ApiError| matches!(fault.retry(), Retry::SameRequest | Retry::OtherNode);
        self.success().is_none() && self.failure().is_none_or(passes)
    }
}

impl Client {
    pub fn new(cluster: Rc<Cluster>, name: &str, rng: SeededRng) -> Self {
        Self {
            name: name.into(),
            stray_requests: Cell::new(0),
            has_progressed: Rc::default(),
            turn: Cell::new(rng.draw(0..60)),
            rng,
            cluster,
        }
    }

    /// Adds a line to the trace.
    pub fn trace(&self, subject: &str, what: impl Display) {
        trace::record(&self.name, subject, what);
    }

    /// A new idempotency key.
    pub fn key(&self) -> IdempotencyKey {
        IdempotencyKey { key: format!("{}-{:x}", self.name, self.rng.any()).into(), fingerprint: 0 }
    }

    /// Sends later requests to the next node.
    pub fn switch_node(&self) {
        self.turn.update(|turn| turn + 1);
    }

    /// Sends one request to one node. The request is abandoned when the timeout passes or this future is dropped.
    pub async fn call<T: Debug + 'static>(
        &self,
        subject: &str,
        what: impl Display,
        time_limit: Duration,
        request: impl AsyncFnOnce(App, Caller) -> Result<T, ApiError> + 'static,
    ) -> Call<T> {
        let request_time = trace::now();
        let once = async move |app, caller, out: ResponseSender<T>| {
            request(app, caller).await.map(|answer| out.respond(answer))
        };
        let received = match timeout(time_limit, self.stream(subject, what, once).next()).await {
            Ok(Some(Ok(answer))) => CallResult::Success(answer),
            Ok(Some(Err(fault))) if fault.effect == Effect::None => CallResult::Failure(fault),
            Ok(_) => CallResult::Unknown,
            Err(_) => {
                self.trace(subject, "times out");
                self.switch_node();
                CallResult::Unknown
            }
        };
        Call { sent_at: request_time, answered_at: trace::now(), result: received }
    }

    /// Retries a request with one idempotency key on one node after another until its outcome is known.
    pub async fn call_until_decided<T: Debug + 'static>(
        &self,
        subject: &str,
        what: impl Display,
        time_limit: Duration,
        request: impl AsyncFn(App, Caller) -> Result<T, ApiError> + 'static,
    ) -> Call<T> {
        let request_time = trace::now();
        let key = self.key();
        let request = Rc::new(request);
        let mut time_limit = time_limit;
        let mut is_in_doubt = false;

        loop {
            let idempotency = Some(key.clone());
            let request = request.clone();
            let keyed = async move |app, caller| request(app, Caller { idempotency, ..caller }).await;
            let call = self.call(subject, &what, time_limit, keyed).await;

            is_in_doubt |= matches!(call.result, CallResult::Unknown);
            if !call.is_retryable() {
                self.stray_requests
                    .update(|strays| strays + u32::from(is_in_doubt && call.failure().is_some()));
                return Call { sent_at: request_time, ..call };
            }

            time_limit += Duration::from_millis(100);
            self.rng.sleep_millis(10..=200).await;
        }
    }

    /// Sends a request that can have any number of responses. Dropping the stream disconnects.
    pub fn stream<T: Debug + 'static>(
        &self,
        subject: &str,
        what: impl Display,
        request: impl AsyncFnOnce(App, Caller, ResponseSender<T>) -> Result<(), ApiError> + 'static,
    ) -> Stream<'_, T> {
        if self.rng.chance(0.2) {
            self.switch_node();
        }
        let machine = self.cluster.machine_at(self.turn.get());
        self.trace(subject, format_args!("sends to {}: {what}", machine.host.name));

        let (answers, inbox) = unbounded_channel();
        let cluster = self.cluster.clone();
        let out = ResponseSender { answers, cluster: self.cluster.clone() };
        machine.run(async move |app| {
            sleep(cluster.conditions.client_latency()).await;
            let caller = Caller::new(Principal("anonymous".into()), Instant::now(), app.deadline());
            let last = ResponseSender { answers: out.answers.clone(), cluster };
            let is_gone = async {
                last.answers.closed().await;
                sleep(last.cluster.conditions.client_latency()).await;
            };

            tokio::select! {
                biased;
                () = is_gone => {}
                ended = request(app, caller, out) => ended.unwrap_or_else(|fault| last.send(Err(fault))),
            }
        });

        Stream { client: self, subject: subject.into(), inbox, next: None }
    }
}

/// A response and its arrival time.
type TimedResponse<T> = (Instant, Result<T, ApiError>);

/// The node's end of a stream.
pub struct ResponseSender<T> {
    answers: UnboundedSender<TimedResponse<T>>,
    cluster: Rc<Cluster>,
}

impl<T> ResponseSender<T> {
    /// Sends a response. It must be plain data, because it leaves the simulated process.
    pub fn respond(&self, answer: T) {
        self.send(Ok(answer));
    }

    fn send(&self, answer: Result<T, ApiError>) {
        let _ = self.answers.send((Instant::now() + self.cluster.conditions.client_latency(), answer));
    }
}

/// The caller's end of a stream.
pub struct Stream<'a, T> {
    client: &'a Client,
    subject: String,
    inbox: UnboundedReceiver<TimedResponse<T>>,
    next: Option<TimedResponse<T>>,
}

impl<T: Debug> Stream<'_, T> {
    /// Returns the next response, or `None` once the connection is closed. This is cancel-safe.
    pub async fn next(&mut self) -> Option<Result<T, ApiError>> {
        let Self { client, subject, inbox, next } = self;
        if next.is_none() {
            *next = inbox.recv().await;
        }
        // Even a refused connection takes its time.
        sleep_until(next.as_ref().map_or_else(|| Instant::now() + Duration::from_millis(5), |(at, _)| *at))
            .await;
        let answer = next.take().map(|(_, answer)| answer);

        match &answer {
            Some(Ok(answer)) => client.trace(subject, format_args!("receives {answer:?}")),
            Some(Err(fault)) => {
                client.trace(subject, format_args!("receives {}: {}", fault.code, fault.detail));
            }
            None => client.trace(subject, "has no connection"),
        }

        // A cluster without any write stays on its older build.
        let is_served = |answer: &Result<T, ApiError>| {
            answer.as_ref().err().is_none_or(|it| it.code == ErrorCode::NotImplemented)
        };
        if client.cluster.conditions.is_calm() && answer.as_ref().is_some_and(is_served) {
            client.has_progressed.set(true);
        }
        if !matches!(answer, Some(Ok(_))) {
            client.switch_node();
        }
        answer
    }
}

/// Waits for a response that may be deferred.
pub async fn awaited<T>(deferred: Deferred<T>) -> Result<T, ApiError> {
    match deferred {
        Deferred::Ready(answer) => Ok(answer),
        Deferred::Pending(answer) => answer.await,
    }
}
