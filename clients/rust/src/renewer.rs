//! Renews a client's sessions and registrations, with one request in flight for all that are due.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::{Effect, InstanceRenewal, MAX_RENEWALS, RenewalResults, Renewals, SessionRenewal};
use reqwest::Method;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};

use crate::backoff::Backoff;
use crate::call::ApiCall;
use crate::clock::{self, BootInstant};
use crate::transport::{Attempt, AttemptError, ROTATION_POLL, ResponseTime, SharedTransport, own_attempt};
use crate::{Coracle, Error};

/// The pause after an error that concerns one item.
const ITEM_RETRY: Duration = Duration::from_secs(1);

/// The most items in a request for some time after a rejection, which may come from a proxy's limit for bodies.
const FEW_RENEWALS: usize = 100;
const SMALL_PERIOD: Duration = Duration::from_mins(10);

/// Returns the runtime for renewals. It has one thread for the whole process, which the application cannot occupy.
pub(crate) fn runtime() -> Handle {
    static OWN: LazyLock<Option<Handle>> = LazyLock::new(|| {
        let (started, handle) = std::sync::mpsc::channel();
        let run = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
            started.send(runtime.handle().clone()).ok()?;
            runtime.block_on(std::future::pending::<Option<()>>())
        };
        std::thread::Builder::new().name("coracle-renewals".to_owned()).spawn(run).ok()?;
        handle.recv().ok()
    });

    let own = if clock::is_simulated() { None } else { OWN.clone() };
    own.unwrap_or_else(Handle::current)
}

#[derive(Debug)]
pub(crate) enum Item {
    Session(SessionRenewal),
    Instance(InstanceRenewal),
}

/// The next renewal of a session or registration.
#[derive(Debug)]
pub(crate) struct Renewal {
    pub item: Item,
    pub ttl: Duration,
    pub due: BootInstant,
    pub valid_until: BootInstant,
}

#[derive(Debug)]
pub(crate) struct Outcome {
    /// The response that a single renewal would have got.
    pub attempt: Attempt,
    /// The generation of the credentials when the request began.
    pub credentials: u64,
    pub next_due: BootInstant,
}

#[derive(Debug, Default)]
pub(crate) struct Renewer {
    state: Mutex<State>,
    changed: Notify,
    last_response: ResponseTime,
}

#[derive(Debug, Default)]
struct State {
    waiting: HashMap<u64, Waiting>,
    next_ticket: u64,
    is_running: bool,
    /// When the running task looks at the waiting renewals again at the latest.
    wakes_at: Option<BootInstant>,
    backoff: Backoff,
    small_until: Option<BootInstant>,
}

#[derive(Debug)]
struct Waiting {
    renewal: Renewal,
    outcome: oneshot::Sender<Outcome>,
}

enum Step {
    /// `ttl` is the shortest of all waiting items, because they all wait for this request.
    Send {
        batch: Vec<Waiting>,
        ttl: Duration,
    },
    Sleep(BootInstant),
    Stop,
}

/// Withdraws a waiting renewal when it is dropped.
struct Ticket<'a> {
    renewer: &'a Renewer,
    number: u64,
}

impl Ticket<'_> {
    /// Makes the renewal due, and returns whether it was still waiting.
    fn advance(&self) -> bool {
        let mut state = self.renewer.state();
        let Some(waiting) = state.waiting.get_mut(&self.number) else { return false };
        waiting.renewal.due = BootInstant::now();
        self.renewer.changed.notify_one();
        true
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut state = self.renewer.state();
        if state.waiting.remove(&self.number).is_some() && state.waiting.is_empty() {
            self.renewer.changed.notify_one();
        }
    }
}

impl Coracle {
    /// Has an item renewed when it is due, or as soon as `early` resolves.
    pub(crate) async fn renew(&self, renewal: Renewal, early: impl Future<Output = ()>) -> Outcome {
        let (sender, outcome) = oneshot::channel();
        let ticket = self.renewer.add(Waiting { renewal, outcome: sender }, &self.transport);
        // The sender is dropped unused only together with this task's runtime.
        let mut outcome = pin!(async {
            match outcome.await {
                Ok(outcome) => outcome,
                Err(_) => std::future::pending().await,
            }
        });

        tokio::select! {
            biased;
            outcome = &mut outcome => return outcome,
            () = early => {}
        }
        if ticket.advance() {
            outcome.await
        } else {
            // The request had left, so the signal is for the following renewal.
            Outcome { next_due: BootInstant::now(), ..outcome.await }
        }
    }
}

impl Renewer {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(self: &Arc<Self>, waiting: Waiting, transport: &SharedTransport) -> Ticket<'_> {
        let mut state = self.state();
        if !std::mem::replace(&mut state.is_running, true) {
            tokio::spawn(Arc::clone(self).run(Arc::clone(transport)));
        } else if state.wakes_at.is_none_or(|at| waiting.renewal.due < at) {
            self.changed.notify_one();
        }

        state.next_ticket += 1;
        let number = state.next_ticket;
        state.waiting.insert(number, waiting);
        Ticket { renewer: self, number }
    }

    /// Sends requests until no renewal is waiting.
    async fn run(self: Arc<Self>, transport: SharedTransport) {
        loop {
            // This lets the items of the last request return first.
            tokio::task::yield_now().await;
            match self.next_step() {
                Step::Send { batch, ttl } => self.send(&transport, batch, ttl).await,
                Step::Sleep(until) => drop(clock::timeout_at(until, self.changed.notified()).await),
                Step::Stop => return,
            }
        }
    }

    fn next_step(&self) -> Step {
        let mut state = self.state();
        let renewals = || state.waiting.values().map(|waiting| &waiting.renewal);
        let first = renewals().map(|it| it.due).min().zip(renewals().map(|it| it.ttl).min());
        state.is_running = first.is_some();
        state.wakes_at = first.map(|(due, _)| due);
        let Some((due, ttl)) = first else { return Step::Stop };
        if !due.has_passed() {
            return Step::Sleep(due);
        }

        // Items that are renewed a little early stay together, which keeps the requests few.
        let now = BootInstant::now();
        let mut ready: Vec<_> = state
            .waiting
            .iter()
            .filter(|(_, Waiting { renewal, .. })| renewal.due <= now + renewal.ttl / 12)
            .map(|(number, waiting)| (waiting.renewal.valid_until, *number))
            .collect();
        ready.sort_unstable();
        ready.truncate(if state.small_until.is_none_or(BootInstant::has_passed) {
            MAX_RENEWALS
        } else {
            FEW_RENEWALS
        });
        let batch = ready.iter().filter_map(|(_, number)| state.waiting.remove(number)).collect();
        Step::Send { batch, ttl }
    }

    /// Makes one request, and gives each item its outcome. If the whole request fails, this pauses for all of them.
    async fn send(&self, transport: &SharedTransport, batch: Vec<Waiting>, ttl: Duration) {
        let credentials = transport.rotation.generation();
        let result = self.request(transport, &batch, ttl).await;

        for (index, Waiting { renewal, outcome }) in batch.into_iter().enumerate() {
            let attempt =
                result.as_ref().map_or_else(|failure| Err(failure.clone()), |all| all[index].clone());
            let next_due = match &attempt {
                Ok(response) => response.sent + renewal.ttl / 3,
                Err(_) if result.is_err() => BootInstant::now(),
                Err(_) => BootInstant::now() + ITEM_RETRY.min(renewal.ttl / 12),
            };
            let _ = outcome.send(Outcome { attempt, credentials, next_due });
        }

        match result {
            Ok(_) => self.state().backoff.reset(),
            Err(failure) => {
                if !failure.retry().0 {
                    self.state().small_until = Some(BootInstant::now() + SMALL_PERIOD);
                }
                let error = failure.into_error(Effect::None);
                let backoff = self.state().backoff.next();
                let pause = if error.auth_rejection().is_some() { ROTATION_POLL } else { backoff };
                tokio::time::sleep(error.retry_delay(pause).min(ttl / 12)).await;
            }
        }
    }

    /// Returns how long the first item to expire has left, in the batch or waiting. It ignores expired ones.
    fn least_validity(&self, batch: &[Waiting]) -> Duration {
        let state = self.state();
        let left = batch.iter().chain(state.waiting.values()).map(|it| it.renewal.valid_until.remaining());
        left.filter(|left| !left.is_zero()).min().unwrap_or_default()
    }

    /// Returns one result for each item.
    async fn request(
        &self,
        transport: &SharedTransport,
        batch: &[Waiting],
        ttl: Duration,
    ) -> Result<Vec<Attempt>, AttemptError> {
        let failed = |detail: String| AttemptError::Interrupted { detail, effect: Effect::None };
        let retryable = |error: Error| failed(error.to_string());

        let (body, positions) = request_body(batch);
        let call = ApiCall::new(Method::POST, "/v1/renewals").json(&body).map_err(retryable)?;
        let shared = transport
            .send_hedged(&call, ttl, || self.least_validity(batch), &self.last_response)
            .await
            .map_err(retryable)??;
        let RenewalResults { sessions, instances, .. } = shared.json().map_err(retryable)?;

        let result_of = |(waiting, position): (&Waiting, usize)| {
            let results =
                if matches!(waiting.renewal.item, Item::Session(_)) { &sessions } else { &instances };
            Some(own_attempt(&shared, results.get(position)?.clone()))
        };
        let results: Option<_> = batch.iter().zip(positions).map(result_of).collect();
        results.ok_or_else(|| failed("there is not one result per renewal".to_owned()))
    }
}

/// Returns the body, and each item's position in its list. Several handles can renew one session, which the request
/// must name only once.
fn request_body(batch: &[Waiting]) -> (Renewals, Vec<usize>) {
    let mut body = Renewals::default();
    let mut positions = Vec::new();
    let mut known = HashMap::new();
    for waiting in batch {
        match &waiting.renewal.item {
            Item::Session(session) => {
                let position = *known.entry(session.id).or_insert_with(|| {
                    body.sessions.push(session.clone());
                    body.sessions.len() - 1
                });
                body.sessions[position].after = body.sessions[position].after.min(session.after);
                positions.push(position);
            }
            Item::Instance(instance) => {
                positions.push(body.instances.len());
                body.instances.push(instance.clone());
            }
        }
    }
    (body, positions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_handles_of_one_session_share_its_item_and_miss_no_loss() {
        let id = "7587d8aa00000001".parse().unwrap();
        let now = BootInstant::now();
        let batch = [9, 7].map(|after| {
            let item = Item::Session(SessionRenewal::new(id, after));
            let renewal = Renewal { item, ttl: Duration::MAX, due: now, valid_until: now };
            Waiting { renewal, outcome: oneshot::channel().0 }
        });

        let (body, positions) = request_body(&batch);
        assert_eq!(body.sessions, [SessionRenewal::new(id, 7)]);
        assert_eq!(positions, [0, 0]);
    }
}
