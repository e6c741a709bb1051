//! Plays one cell: runs the subject's script, injects the disturbance, drains the consumers, and closes the ledger.

use std::cell::{Cell, RefCell, RefMut};
use std::fmt::{Debug, Display};
use std::rc::Rc;
use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_app::{ApiError, App, Caller};
use coracle_raft::Node;
use coracle_store::{IdempotencyKey, Principal, View};
use futures::future::join;
use tokio::time::{sleep, timeout};

use super::MatrixCell;
use super::disturbances::{Disturbance, Timing};
use super::ledger::{MessageLedger, Rule};
use super::operations::consume::{self, Job};
use super::operations::roles;
use super::operator;
use super::steps::{Step, StepKind};
use super::subjects::Subject;
use crate::client::{Call, CallResult, Client};
use crate::cluster::Cluster;
use crate::rng::SeededRng;
use crate::trace;
use crate::verdict::{Verdict, Violation, ensure};

/// Longer than any wait of a request.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_ATTEMPTS: usize = 50;

/// The state of the clients of one cell.
pub struct Scene {
    pub cluster: Rc<Cluster>,
    pub subject: &'static Subject,
    /// The deliveries that the script has received and not yet settled.
    pub held: RefCell<Vec<Job>>,
    /// The generation that the producers of the current round name.
    pub round: Cell<u64>,
    /// Whether the subscriptions forward at the moment.
    pub is_forwarding: Cell<bool>,
    /// Whether someone has set a limit that removes messages, or has deleted some.
    pub has_limit: Cell<bool>,
    cell: MatrixCell,
    client: Client,
    ledger: RefCell<MessageLedger>,
    /// The sizes of the additional messages of the next step.
    bulk: RefCell<Vec<usize>>,
    /// Whether the next [`Self::request`] is to be disturbed.
    is_armed: Cell<bool>,
    is_disturbed: Cell<bool>,
    has_had_bulk: Cell<bool>,
}

impl Scene {
    pub fn new(cluster: Rc<Cluster>, cell: MatrixCell, rng: SeededRng) -> Self {
        Self {
            client: Client::new(cluster.clone(), "client", rng),
            cluster,
            subject: cell.subject,
            held: RefCell::default(),
            round: Cell::new(0),
            is_forwarding: Cell::new(cell.subject.forwards() && !cell.subject.switches),
            has_limit: Cell::new(cell.subject.removes_messages()),
            cell,
            ledger: RefCell::default(),
            bulk: RefCell::default(),
            is_armed: Cell::new(false),
            is_disturbed: Cell::new(false),
            has_had_bulk: Cell::new(false),
        }
    }

    pub async fn play(&self) -> Verdict {
        let script = async {
            operator::create(self).await;
            for (index, step) in self.subject.steps.iter().enumerate() {
                trace::record("STEP", "", step.name);
                if index == self.cell.step {
                    self.disturb(step).await?;
                } else {
                    self.run_second_event(index).await;
                    (step.run)(self).await;
                }
            }
            roles::check_limit(self).await;

            trace::record("STEP", "", "drain");
            operator::lift_quota(self).await;
            consume::drain(self).await;
            self.ledger().close();
            Ok(())
        };
        let ended = timeout(Duration::from_mins(3), script).await;
        ended.map_err(|_| self.cluster.stuck("C15", "the script did not finish"))?
    }

    async fn disturb(&self, step: &Step) -> Verdict {
        self.is_disturbed.set(true);
        let is_event_first = self.cell.timing == Timing::Before && step.kind != StepKind::Waits;
        if is_event_first {
            self.run_event(self.cell.disturbance).await;
        }
        self.run_second_event(self.cell.step).await;

        match self.cell.timing {
            Timing::Before if is_event_first => (step.run)(self).await,
            Timing::Before => {
                let event = async {
                    sleep(Duration::from_millis(300)).await;
                    self.run_event(self.cell.disturbance).await;
                };
                join((step.run)(self), event).await;
            }
            Timing::Twin => _ = join((step.run)(self), (step.run)(self)).await,
            Timing::LostResponse | Timing::Disconnect | Timing::HedgedRequest => {
                self.is_armed.set(true);
                (step.run)(self).await;
            }
        }

        let rule = Rule::Script.name();
        ensure!(!self.is_armed.get(), rule, "", "the step sent no request that could be disturbed");
        ensure!(self.bulk.borrow().is_empty(), rule, "", "the step did not send the additional messages");
        Ok(())
    }

    async fn run_event(&self, disturbance: &Disturbance) {
        trace::record("FAULT", "", disturbance.name);
        (disturbance.event)(self).await;
    }

    async fn run_second_event(&self, before_step: usize) {
        if let Some((_, disturbance)) = self.cell.second.filter(|(step, _)| *step == before_step) {
            // The additional messages are for the step.
            let bulk = self.bulk.take();
            self.run_event(disturbance).await;
            self.bulk.replace(bulk);
        }
    }

    pub fn ledger(&self) -> RefMut<'_, MessageLedger> {
        self.ledger.borrow_mut()
    }

    /// Checks a counter of removed messages.
    pub fn check_kept(&self, counter: &str, count: u64) {
        let describe = || format!("{counter} is {count}, although no limit was set");
        Rule::Kept.require(count == 0 || self.has_limit.get(), describe);
    }

    /// Whether the disturbed step has begun.
    pub fn is_disturbed(&self) -> bool {
        self.is_disturbed.get()
    }

    /// Makes the next step send `count` more messages of `size` bytes.
    pub fn add_bulk(&self, count: usize, size: usize) {
        self.bulk.replace(vec![size; count]);
        self.has_had_bulk.set(true);
    }

    /// Whether the cell has two disturbances.
    pub fn has_second_event(&self) -> bool {
        self.cell.second.is_some()
    }

    pub fn take_bulk(&self) -> Vec<usize> {
        self.bulk.take()
    }

    /// Sends a request of the script. Returns `None` if it is rejected, which only a disturbance may cause.
    pub async fn request<T: Debug + 'static>(
        &self,
        what: impl Display,
        request: impl AsyncFn(App, Caller) -> Result<T, ApiError> + 'static,
    ) -> Option<T> {
        let request = Rc::new(request);
        let key = self.client.key();
        let send = || self.until_decided(&what, &key, &request);

        let result = match self.is_armed.take().then_some(self.cell.timing) {
            Some(Timing::HedgedRequest) => join(send(), send()).await.1,
            Some(timing) => {
                tokio::select! {
                    biased;
                    () = self.next_entry(), if timing == Timing::Disconnect => {}
                    _ = send() => {}
                }
                trace::record("FAULT", "", "the response is lost");
                self.run_event(self.cell.disturbance).await;
                send().await
            }
            None => send().await,
        };

        if let Err(error) = &result {
            Rule::Script.require(self.is_disturbed(), || format!("{what} failed undisturbed: {error:?}"));
            let is_own_backlog = *error != Some(ErrorCode::QuotaExceeded) || self.has_had_bulk.get();
            Rule::Isolation.require(is_own_backlog, || format!("the quota rejected {what}"));
        }
        result.ok()
    }

    /// Sends a request that is never disturbed. The error is `None` if the outcome stays unknown.
    pub async fn call<T: Debug + 'static>(
        &self,
        what: impl Display,
        request: impl AsyncFn(App, Caller) -> Result<T, ApiError> + 'static,
    ) -> Result<T, Option<ErrorCode>> {
        self.until_decided(&what, &self.client.key(), &Rc::new(request)).await
    }

    /// Like [`Self::call`], but an error ends the cell.
    pub async fn must<T: Debug + 'static>(
        &self,
        what: impl Display,
        request: impl AsyncFn(App, Caller) -> Result<T, ApiError> + 'static,
    ) -> T {
        match self.call(&what, request).await {
            Ok(response) => response,
            Err(error) => {
                trace::report_violation(Violation::new(
                    Rule::Script.name(),
                    "",
                    format!("{what}: {error:?}"),
                ));
                std::future::pending().await
            }
        }
    }

    /// Performs a linearizable read of something that the API shows.
    pub async fn read<T: Debug + 'static>(&self, what: &str, read: impl Fn(View<'_>) -> T + 'static) -> T {
        let read = Rc::new(read);
        loop {
            let read = read.clone();
            let on_node = async move |node: Node, app: App| {
                node.read_barrier(app.deadline()).await.ok()?;
                Some(node.read(|store| read(store.view())))
            };
            if let Ok(Some(found)) = self.client.rng.pick(&self.cluster.machines()).operate(on_node).await {
                self.client.trace("", format_args!("{what}: {found:?}"));
                return found;
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    async fn until_decided<T: Debug + 'static>(
        &self,
        what: &dyn Display,
        key: &IdempotencyKey,
        request: &Rc<impl AsyncFn(App, Caller) -> Result<T, ApiError> + 'static>,
    ) -> Result<T, Option<ErrorCode>> {
        for _ in 0..MAX_ATTEMPTS {
            let idempotency = Some(key.clone());
            let request = request.clone();
            let principal = Principal::token(roles::ADMIN);
            let keyed = async move |app, caller| {
                Box::pin(request(app, Caller { principal, idempotency, ..caller })).await
            };
            let call: Call<T> = Box::pin(self.client.call("", what, CALL_TIMEOUT, keyed)).await;

            let is_retryable = call.is_retryable();
            match call.result {
                CallResult::Success(response) => return Ok(response),
                CallResult::Failure(error) if !is_retryable || error.code == ErrorCode::QuotaExceeded => {
                    return Err(Some(error.code));
                }
                CallResult::Failure(_) | CallResult::Unknown => sleep(Duration::from_millis(100)).await,
            }
        }
        Err(None)
    }

    /// Resolves as soon as the cluster has applied another entry.
    async fn next_entry(&self) {
        let entries = || self.cluster.world.ledger.borrow().entries.len();
        let before = entries();
        while entries() == before {
            sleep(Duration::from_millis(1)).await;
        }
    }
}
