//! Workers of a queue or a subscription. They wait, consume streams, settle late or never, and try old receipts.

use std::cell::RefCell;
use std::fmt::{self, Debug};
use std::rc::Rc;
use std::time::Duration;

use coracle_api::Span;
use coracle_app::stream::hold::{HoldOptions, HoldStream, HoldStreamFrame, HoldTarget};
use coracle_app::{ApiError, App, Caller};
use coracle_recipes::topic::{Nack, Settle};
use coracle_store::{IdempotencyKey, Millis, Value};
use tokio::time::{sleep, timeout};

use super::{AT_ONCE, CALL_TIMEOUT, attempt};
use crate::client::{Client, ResponseSender};
use crate::ledger::Entry;
use crate::load_context::LoadContext;
use crate::trace::Time;
use crate::validity;
use crate::verdict::{Verdict, Violation};

/// Long enough for disconnected receivers to leave the wait queue when their sessions expire.
const DRAIN: Duration = Duration::from_mins(1);

/// A queue or a subscription that workers receive from. Its async methods run on a node.
pub trait Source: Copy + 'static {
    type Receipt: Copy + Eq + Debug;

    fn name(self) -> &'static str;
    /// Whether only one session may receive at a time.
    fn is_exclusive(self) -> bool;
    /// Whether workers may use at-most-once delivery and fatal nacks.
    fn may_lose(self) -> bool;
    async fn receive(
        self,
        app: &App,
        caller: Caller,
        worker_request: WorkerRequest<Self>,
    ) -> Result<Vec<Job<Self>>, ApiError>;
    async fn consume(
        self,
        app: &App,
        caller: Caller,
        hold: HoldOptions,
        worker_request: WorkerRequest<Self>,
        out: ResponseSender<Job<Self>>,
    ) -> Result<(), ApiError>;
    /// Acks, nacks or renews a delivery. Returns whether the receipt was current.
    async fn settle(
        self,
        app: &App,
        caller: Caller,
        receipt: Self::Receipt,
        how: Settle,
    ) -> Result<bool, ApiError>;
    /// Returns the number of unfinished messages.
    async fn left(self, app: &App, caller: Caller) -> Result<u64, ApiError>;
    fn logged(self, entry: &Entry) -> Option<Logged<Self>>;
}

/// How a worker receives.
#[derive(Clone, Copy)]
pub struct WorkerRequest<S: Source> {
    pub max: u32,
    pub wait: Span,
    pub visibility: Option<Millis>,
    /// The ttl of a private session to which the deliveries are attached.
    pub ttl: Option<Span>,
    pub at_most_once: bool,
    pub ack: Option<S::Receipt>,
}

/// One delivery.
#[derive(Clone)]
pub struct Job<S: Source> {
    pub receipt: S::Receipt,
    pub body: Value,
    /// The items of the generation, if the delivery represents one.
    pub items: Vec<Value>,
    /// Whether the delivery has no session and is requeued only when its visibility timeout ends.
    pub is_plain: bool,
}

impl<S: Source> Debug for Job<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} with {:?}", self.body, self.receipt)
    }
}

/// The deliveries and settlements in the reply of a log entry.
pub struct Logged<S: Source> {
    /// The receipts in the request, and whether each was current.
    pub receipts: Vec<(S::Receipt, bool)>,
    pub how: Settle,
    pub handed: Vec<Job<S>>,
}

/// Forwards a stream's deliveries to its client.
pub async fn relay<H: HoldTarget, T>(
    mut stream: HoldStream<H>,
    out: ResponseSender<T>,
    news: impl Fn(H::Update) -> Vec<T>,
) -> Result<(), ApiError> {
    while let Some(frames) = stream.next().await {
        for frame in frames {
            validity::record_frame(stream.session(), &frame);
            match frame {
                HoldStreamFrame::Resource(own) => news(own).into_iter().for_each(|it| out.respond(it)),
                HoldStreamFrame::Error(fault) => return Err(fault),
                _ => {}
            }
        }
    }
    Ok(())
}

/// The workers of one source and the responses that they received.
pub struct Workers<'a, S: Source> {
    pub(super) scene: &'a LoadContext,
    pub(super) source: S,
    /// The receipts that nodes sent, whether or not they arrived.
    pub(super) sent_receipts: Rc<RefCell<Vec<S::Receipt>>>,
    /// The deliveries that workers received, and whether each arrived on a stream.
    pub got: RefCell<Vec<(Job<S>, bool)>>,
    /// The settlements that nodes confirmed.
    pub(super) settled: RefCell<Vec<(S::Receipt, Settle)>>,
    /// The intervals in which a worker waited and received nothing.
    pub empty_waits: RefCell<Vec<(Time, Time)>>,
}

impl<'a, S: Source> Workers<'a, S> {
    pub fn new(scene: &'a LoadContext, source: S) -> Self {
        let (said, got, settled, in_vain) = Default::default();
        Self { scene, source, sent_receipts: said, got, settled, empty_waits: in_vain }
    }

    /// Runs the workers until the workload ends.
    pub async fn run(&self) {
        let work = async |client: Client| {
            let rng = &client.rng;
            let mut ack = None;
            while self.scene.is_running() {
                let worker_request = WorkerRequest {
                    max: rng.pick(&[1, 1, 3]),
                    wait: Span::from_millis_saturating(rng.pick(&[0, 100, 1000, 2500])),
                    visibility: rng.pick(&[None, Some(Millis(1000))]),
                    ttl: Span::from_secs(1).filter(|_| self.source.is_exclusive() || rng.chance(0.2)),
                    at_most_once: self.source.may_lose() && rng.chance(0.05),
                    ack: None,
                };

                if rng.chance(if self.source.is_exclusive() { 0.5 } else { 0.08 }) {
                    // A second stream with the same key continues the first stream's session.
                    let key = client.key();
                    for _ in 0..rng.draw(1..=2) {
                        let listen = self.listen(&client, key.clone(), worker_request, async |it| {
                            self.work(&client, it).await;
                        });
                        let _ = timeout(rng.millis(5..=2000), listen).await;
                    }
                } else {
                    let mut receipts = self.receive(&client, WorkerRequest { ack, ..worker_request }).await;
                    ack = receipts.pop_if(|_| rng.chance(0.2));
                    for receipt in receipts {
                        self.work(&client, receipt).await;
                    }
                }
                rng.sleep_millis(0..=200).await;
            }
        };
        self.scene.callers("worker", 2..=4, work).await;
    }

    /// After the faults, processes all remaining messages with one reliable worker.
    pub async fn drain(&self, rule: &'static str) -> Verdict {
        self.scene.faults_ended().await;
        let client = self.scene.client("finisher");
        let source = self.source;
        let worker_request = WorkerRequest {
            max: 100,
            wait: AT_ONCE,
            visibility: None,
            ttl: None,
            at_most_once: false,
            ack: None,
        };

        let ack = async |receipt| {
            let ack = async move |app, caller| source.settle(&app, caller, receipt, Settle::Ack).await;
            client.call_until_decided(source.name(), format!("Ack {receipt:?}"), CALL_TIMEOUT, ack).await;
        };
        let is_empty = async {
            let left = async move |app, caller| source.left(&app, caller).await;
            while client
                .call(source.name(), "count the remaining messages", CALL_TIMEOUT, left)
                .await
                .success()
                != Some(&0)
            {
                sleep(CALL_TIMEOUT / 2).await;
            }
        };

        let why = tokio::select! {
            biased;
            () = is_empty => return Ok(()),
            () = self.listen(&client, client.key(), worker_request, ack) => "a delivery stream ended after the faults were over",
            () = sleep(DRAIN) => "messages remain but are never delivered",
        };
        Err(Violation::new(rule, source.name(), why))
    }

    async fn receive(&self, client: &Client, worker_request: WorkerRequest<S>) -> Vec<S::Receipt> {
        let source = self.source;
        let sent_receipts = self.sent_receipts.clone();
        let request = async move |app, caller| {
            let jobs = source.receive(&app, caller, worker_request).await?;
            sent_receipts.borrow_mut().extend(jobs.iter().map(|job| job.receipt));
            Ok(jobs)
        };
        let WorkerRequest { max, wait, visibility, ttl, at_most_once, ack } = worker_request;
        let what = format!(
            "receive max={max} wait={wait} visibility={visibility:?} ttl={ttl:?} once={at_most_once} ack={ack:?}"
        );
        let call = attempt(client, source.name(), what, wait, request).await;
        let Some(jobs) = call.success() else { return Vec::new() };
        self.empty_waits.borrow_mut().extend(jobs.is_empty().then_some((call.sent_at, call.answered_at)));
        self.got.borrow_mut().extend(jobs.iter().map(|job| (job.clone(), false)));
        jobs.iter().map(|job| job.receipt).collect()
    }

    async fn listen(
        &self,
        client: &Client,
        key: IdempotencyKey,
        worker_request: WorkerRequest<S>,
        work: impl AsyncFn(S::Receipt),
    ) {
        let source = self.source;
        let idempotency = Some(key);
        let hold = HoldOptions {
            ttl: client.rng.millis(1000..=3000).into(),
            expire_at_once: client.rng.chance(0.5),
        };
        let request = async move |app, caller, out| {
            source.consume(&app, Caller { idempotency, ..caller }, hold, worker_request, out).await
        };
        let mut stream =
            client.stream(source.name(), format!("consume max={} {hold:?}", worker_request.max), request);
        while let Some(Ok(job)) = stream.next().await {
            let receipt = job.receipt;
            self.got.borrow_mut().push((job, true));
            work(receipt).await;
        }
    }

    async fn work(&self, client: &Client, receipt: S::Receipt) {
        let rng = &client.rng;
        if rng.chance(0.15) {
            // Use a slightly old receipt, as a paused worker would.
            let old = self.got.borrow().iter().nth_back(rng.draw(1..=3)).map(|(job, _)| job.receipt);
            self.settle(
                client,
                old.unwrap_or(receipt),
                rng.pick(&[Settle::Ack, Settle::Ack, Settle::Renew(None)]),
            )
            .await;
        }

        if rng.chance(0.1) {
            rng.sleep_millis(0..=900).await;
            self.settle(client, receipt, Settle::Renew(rng.pick(&[None, Some(Millis(1500))]))).await;
        }

        rng.sleep_millis(if rng.chance(0.05) { 800..=1600 } else { 0..=30 }).await;
        let nack = Nack {
            delay: Millis(rng.pick(&[0, 0, 300])),
            uncounted: rng.chance(0.2),
            fatal: self.source.may_lose() && rng.chance(0.1),
            reason: "failed".into(),
        };
        match rng.draw(0..100) {
            0..70 => self.settle(client, receipt, Settle::Ack).await,
            70..95 => self.settle(client, receipt, Settle::Nack(nack)).await,
            _ => client.trace(self.source.name(), format_args!("forgets {receipt:?}")),
        }
    }

    async fn settle(&self, client: &Client, receipt: S::Receipt, how: Settle) {
        let source = self.source;
        let requested = how.clone();
        let request = async move |app, caller| source.settle(&app, caller, receipt, requested.clone()).await;
        let call = attempt(client, source.name(), format!("{how:?} {receipt:?}"), AT_ONCE, request).await;
        self.settled.borrow_mut().extend((call.success() == Some(&true)).then_some((receipt, how)));
    }
}
