//! Keeps a service instance registered: renews it, and registers it again after a loss.
//!
//! Unlike a lock, a registration excludes no other client. One that is lost to a partition, restore or outage is
//! therefore recreated as soon as a node responds. It ends permanently only on purpose: when it is deregistered or
//! drained, or when a successor registers the same ID. Rejected credentials end it only if they cannot be replaced (see
//! [`Instance::give_up_after`]).

mod instance;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use coracle_api::{Code, InstanceRenewed, Liveness, Ratio, Registration as RegistrationBody, Span, Status};
use futures::Stream;
use reqwest::Method;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

use crate::backoff::Backoff;
use crate::call::ApiCall;
use crate::cleanup::{CleanupTask, LINGER, RetryLimit, send_or_undo, wait_for_pending_cleanups};
use crate::clock::{self, BootInstant, TICK};
use crate::recipes::rejections::RejectionTracker;
use crate::recipes::service::instance_path;
use crate::transport::{ApiResponse, ROTATION_POLL};
use crate::{Coracle, Error, LossReason};

pub use instance::Instance;

/// The state of a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegistrationState {
    /// The instance is registered, and renewals are succeeding.
    Registered,
    /// The instance has been asked to shut down. It is no longer picked, and will be removed.
    Draining,
    /// The last renewal failed. The registration stays valid until its TTL expires, and is recreated after that.
    Suspended,
    /// The registration has ended permanently.
    Ended(RegistrationEnd),
}

/// Why a registration ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegistrationEnd {
    /// This client or an operator deregistered the instance.
    Deregistered,
    /// The instance was drained.
    Drained,
    /// Another client registered the same ID.
    Replaced,
    /// Renewals are rejected with 401 or 403, so the registration expires with its TTL.
    #[doc(alias = "Rejected")]
    Refused(LossReason),
}

/// A registered instance that is renewed in the background. Dropping it deregisters the instance on a best-effort
/// basis. Use [`Registration::deregister`] to wait for confirmation.
#[derive(Debug)]
pub struct Registration {
    shared: Arc<RegistrationShared>,
    task: JoinHandle<()>,
    /// The runtime of the keep-alive task.
    runtime: Handle,
}

#[derive(Debug)]
struct RegistrationShared {
    client: Coracle,
    service: String,
    id: String,
    ttl: Duration,
    /// The body with which to register again, including later updates.
    body: Mutex<RegistrationBody>,
    updates: Mutex<InstanceUpdates>,
    updated: Notify,
    state: watch::Sender<RegistrationState>,
    generation: Mutex<u64>,
    refusal: Mutex<Option<LossReason>>,
}

/// Updates that have not been sent yet.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct InstanceUpdates {
    status: Option<Status>,
    weight: Option<u16>,
    load: Option<Ratio>,
}

/// A request to register an instance.
pub(crate) struct RegisterRequest {
    client: Coracle,
    service: String,
    instance: Instance,
}

impl RegisterRequest {
    pub fn new(client: Coracle, service: String, instance: Instance) -> Self {
        Self { client, service, instance }
    }

    pub async fn send(self) -> Result<Registration, Error> {
        let Instance { id, ttl, body, give_up_after } = self.instance;
        let shared = Arc::new(RegistrationShared {
            client: self.client,
            service: self.service,
            id: id.unwrap_or_else(|| uuid::Uuid::new_v4().simple().to_string()),
            ttl,
            body: Mutex::new(body),
            updates: Mutex::new(InstanceUpdates::default()),
            updated: Notify::new(),
            state: watch::Sender::new(RegistrationState::Registered),
            generation: Mutex::new(0),
            refusal: Mutex::new(None),
        });
        let due = shared.register().await?;
        let rejections = RejectionTracker::new(&shared.client, give_up_after);
        let (kept, guard) = (Arc::clone(&shared), shared.client.lifecycle.guard());
        let keeper = tokio::spawn(async move {
            tokio::select! {
                biased;
                () = kept.client.lifecycle.closing() => {
                    kept.end(RegistrationEnd::Deregistered);
                    drop(kept.deregister_task(*lock(&kept.generation)));
                }
                () = renew_loop(Arc::clone(&kept), due, rejections) => {}
            }
            drop(guard);
        });
        Ok(Registration { shared, task: keeper, runtime: Handle::current() })
    }
}

impl Registration {
    #[must_use]
    pub fn id(&self) -> &str {
        &self.shared.id
    }

    /// Returns the revision of the latest registration.
    #[must_use]
    pub fn generation(&self) -> u64 {
        *lock(&self.shared.generation)
    }

    #[must_use]
    pub fn state(&self) -> RegistrationState {
        *self.shared.state.borrow()
    }

    /// The reason if the registration is suspended or has ended because its requests are rejected with 401 or 403.
    #[must_use]
    #[doc(alias = "rejection")]
    pub fn refusal(&self) -> Option<LossReason> {
        *lock(&self.shared.refusal)
    }

    /// Returns a stream of the current state and later changes. It ends after [`RegistrationState::Ended`].
    pub fn states(&self) -> impl Stream<Item = RegistrationState> + Send + use<> {
        let mut receiver = self.shared.state.subscribe();
        receiver.mark_changed();
        futures::stream::unfold((receiver, false), |(mut receiver, over)| async move {
            if over {
                return None;
            }
            receiver.changed().await.ok()?;
            let state = *receiver.borrow_and_update();
            Some((state, (receiver, matches!(state, RegistrationState::Ended(_)))))
        })
    }

    /// Waits until the registration ends permanently.
    pub async fn ended(&self) -> RegistrationEnd {
        let mut receiver = self.shared.state.subscribe();
        let ended = receiver.wait_for(|state| matches!(state, RegistrationState::Ended(_))).await;
        match ended.as_deref() {
            Ok(RegistrationState::Ended(end)) => *end,
            _ => RegistrationEnd::Deregistered,
        }
    }

    /// Sets the instance's health status. It triggers an immediate renewal.
    pub fn set_status(&self, status: Status) {
        lock(&self.shared.body).status = Some(status);
        lock(&self.shared.updates).status = Some(status);
        self.shared.updated.notify_one();
    }

    /// Sets the instance's relative share of traffic, 0 to 1000.
    pub fn set_weight(&self, weight: u16) {
        lock(&self.shared.body).weight = Some(weight);
        lock(&self.shared.updates).weight = Some(weight);
        self.shared.updated.notify_one();
    }

    /// Reports the instance's load, 0 to 1. It is sent with the next renewal, without an extra request.
    pub fn set_load(&self, load: f64) {
        lock(&self.shared.updates).load = Ratio::from_f64(load.clamp(0.0, 1.0));
    }

    /// Deregisters the instance and waits for confirmation. A successor with the same ID is not affected.
    ///
    /// # Errors
    /// See [`Error`]. Deregistering an instance that is already gone is not an error.
    pub async fn deregister(self) -> Result<(), Error> {
        let _guard = self.shared.client.lifecycle.guard();
        // Declared after the guard, so that a cancelled call starts its cleanup before the guard is dropped.
        let mut this = self;
        this.task.abort();
        // The task may be registering again. Once it has stopped, that registration is either recorded or being undone.
        let _ = (&mut this.task).await;
        wait_for_pending_cleanups(&this.shared.client, &ApiCall::get(this.shared.path())).await;
        match this.end().run().await {
            Err(error) if is_gone(error.code()) => Ok(()),
            removed => removed,
        }
    }

    /// Ends the registration locally, and returns the task that removes it from the cluster. The caller needs a close
    /// guard, because this drops the guard of the keep-alive task.
    fn end(&self) -> CleanupTask {
        self.task.abort();
        self.shared.end(RegistrationEnd::Deregistered);
        self.shared.deregister_task(self.generation()).on_runtime(&self.runtime)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        if !matches!(self.state(), RegistrationState::Ended(_)) {
            let _guard = self.shared.client.lifecycle.guard();
            drop(self.end());
        }
    }
}

impl RegistrationShared {
    fn path(&self) -> String {
        instance_path(&self.service, &self.id)
    }

    /// Registers the instance, and returns when the first renewal is due.
    async fn register(self: &Arc<Self>) -> Result<BootInstant, Error> {
        let body = lock(&self.body).clone();
        let call = ApiCall::write(Method::PUT, self.path()).json(&body)?;
        let call = call.query("ttl", Span::from(self.ttl).to_string());
        // A cancelled earlier registration must not arrive later and replace this one.
        wait_for_pending_cleanups(&self.client, &call).await;
        let shared = Arc::clone(self);
        let remove = move |response: &ApiResponse| {
            Some(shared.deregister_task(response.json::<coracle_api::Instance>().ok()?.generation))
        };
        let response = send_or_undo(&self.client, call, LINGER, remove).await?;
        let instance: coracle_api::Instance = response.json()?;
        debug_assert_eq!(instance.liveness, Liveness::Ttl);
        *lock(&self.generation) = instance.generation;
        *lock(&self.refusal) = None;
        self.set_state(RegistrationState::Registered);
        Ok(response.applied_at().map_or(response.sent, |since| since + self.ttl / 3))
    }

    fn deregister_task(&self, generation: u64) -> CleanupTask {
        let call = ApiCall::write(Method::DELETE, self.path()).query("generation", generation.to_string());
        CleanupTask::new(&self.client, call, RetryLimit::For(self.ttl))
    }

    fn renew_call(&self, updates: InstanceUpdates) -> ApiCall {
        let generation = *lock(&self.generation);
        // Renewals are idempotent. A new idempotency key for each would fill the server's store of results.
        ApiCall::new(Method::POST, self.path() + "/renew")
            .query("generation", generation.to_string())
            .query_some("status", updates.status.map(Status::as_str))
            .query_some("weight", updates.weight)
            .query_some("load", updates.load)
    }

    fn set_state(&self, state: RegistrationState) {
        self.state.send_if_modified(|known| {
            let changes = *known != state && !matches!(known, RegistrationState::Ended(_));
            if changes {
                *known = state;
            }
            changes
        });
    }

    fn end(&self, end: RegistrationEnd) {
        self.set_state(RegistrationState::Ended(end));
    }
}

fn is_gone(code: Option<Code>) -> bool {
    matches!(code, Some(Code::InstanceNotFound | Code::InstanceReplaced))
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Renews every third of the TTL and registers again after a loss, until the registration ends permanently.
async fn renew_loop(shared: Arc<RegistrationShared>, mut due: BootInstant, mut rejections: RejectionTracker) {
    let third = shared.ttl / 3;
    let mut backoff = Backoff::default();
    let transport = &shared.client.transport;
    loop {
        clock::timeout_at(due, shared.updated.notified()).await;
        let started = Instant::now();
        let updates = *lock(&shared.updates);
        let timeout = transport.attempt_timeout.min(third);
        let sent = BootInstant::now();
        // The attempt has its own timeout. This one matters only if the machine is suspended meanwhile.
        let renewal = clock::timeout_at(sent + timeout + TICK, renew(&shared, updates, timeout)).await;
        let is_draining = *shared.state.borrow() == RegistrationState::Draining;
        let renewal = match renewal.unwrap_or(Err(FAILED)) {
            // The instance's session may belong to the principal of earlier credentials. Registering again takes it
            // over.
            Err(InstanceRenewalError::Rejected(LossReason::Forbidden))
                if transport.may_change_principal() && !is_draining =>
            {
                Err(InstanceRenewalError::Gone)
            }
            renewal => renewal,
        };
        let (rejection, pause) = match renewal {
            Ok(renewed) => {
                backoff.reset();
                rejections.reset();
                *lock(&shared.refusal) = None;
                due = sent + third;
                let mut left = lock(&shared.updates);
                if *left == updates {
                    *left = InstanceUpdates::default();
                }
                let draining = renewed.status == Status::Draining && renewed.leaves.is_some();
                drop(left);
                shared.set_state(if draining {
                    RegistrationState::Draining
                } else {
                    RegistrationState::Registered
                });
                continue;
            }
            Err(InstanceRenewalError::Ended(end)) => return shared.end(end),
            Err(InstanceRenewalError::Gone) => match shared.register().await {
                Ok(first) => {
                    backoff.reset();
                    rejections.reset();
                    due = first;
                    continue;
                }
                Err(error) => (error.auth_rejection(), error.retry_delay(backoff.next())),
            },
            Err(InstanceRenewalError::Rejected(reason)) => {
                (Some(reason), third.min(ROTATION_POLL).max(backoff.next().min(third)))
            }
            Err(InstanceRenewalError::Failed { pause }) => (None, backoff.next().min(third / 2).max(pause)),
        };
        *lock(&shared.refusal) = rejection;
        if let Err(reason) = rejections.check(rejection, started) {
            return shared.end(RegistrationEnd::Refused(reason));
        }
        if !is_draining {
            shared.set_state(RegistrationState::Suspended);
        }
        due = BootInstant::now() + pause;
    }
}

enum InstanceRenewalError {
    /// Rejected with 401 or 403.
    Rejected(LossReason),
    /// The instance is missing or expired, but was not removed on purpose.
    Gone,
    /// The instance was removed or replaced on purpose.
    Ended(RegistrationEnd),
    Failed {
        pause: Duration,
    },
}

const FAILED: InstanceRenewalError = InstanceRenewalError::Failed { pause: Duration::ZERO };

async fn renew(
    shared: &RegistrationShared,
    updates: InstanceUpdates,
    timeout: Duration,
) -> Result<InstanceRenewed, InstanceRenewalError> {
    let error =
        match shared.client.transport.send_hedged(&shared.renew_call(updates), shared.ttl, timeout).await {
            Ok(Ok(response)) => return response.json().map_err(|_| FAILED),
            Ok(Err(failure)) => failure.into_error(coracle_api::Effect::None),
            Err(error) => error,
        };
    if let Some(reason) = error.auth_rejection() {
        return Err(InstanceRenewalError::Rejected(reason));
    }
    let problem = error.problem().ok_or(FAILED)?;
    Err(match problem.code {
        Code::InstanceReplaced => InstanceRenewalError::Ended(RegistrationEnd::Replaced),
        Code::InstanceNotFound => match problem.extra.get("ended").and_then(|ended| ended.as_str()) {
            Some("drained") => InstanceRenewalError::Ended(RegistrationEnd::Drained),
            Some("deregistered") => InstanceRenewalError::Ended(RegistrationEnd::Deregistered),
            // The server no longer knows why the instance is gone.
            _ if *shared.state.borrow() == RegistrationState::Draining => {
                InstanceRenewalError::Ended(RegistrationEnd::Drained)
            }
            _ => InstanceRenewalError::Gone,
        },
        Code::SessionExpired | Code::EpochChanged => InstanceRenewalError::Gone,
        _ => InstanceRenewalError::Failed { pause: error.retry_delay(Duration::ZERO) },
    })
}
