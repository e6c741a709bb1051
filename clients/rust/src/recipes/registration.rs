//! Keeps a service instance registered: renews it, and registers it again after a loss.
//!
//! Unlike a lock, a registration excludes no other client. One that is lost to a partition, restore or outage is
//! therefore recreated as soon as a node responds. It ends permanently only on purpose: when it is deregistered or
//! drained, or when a successor registers the same ID. Rejected credentials end it only if they cannot be replaced (see
//! [`Instance::give_up_after`]).

mod health;
mod instance;
mod probes;
mod renewal;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use coracle_api::{ErrorCode, InstanceSpec, Liveness, Ratio, Span, Status};
use futures::{Stream, StreamExt};
use reqwest::Method;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::{JoinHandle, JoinSet};

use crate::call::ApiCall;
use crate::cleanup::{
    CleanupTask, IfUnanswered, LINGER, RetryLimit, send_or_undo, wait_for_pending_cleanups,
};
use crate::clock::BootInstant;
use crate::recipes::rejections::RejectionTracker;
use crate::recipes::service::instance_path;
use crate::renewer;
use crate::transport::ApiResponse;
use crate::{Coracle, Error, LossReason};

use health::CheckState;
pub use health::{Health, HealthCheck};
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
    /// Another client registered the same ID, and this one does not [stand by](Instance::stand_by).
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
    /// The application's runtime, which runs the cleanup so that its shutdown waits for that.
    runtime: Handle,
}

#[derive(Debug)]
struct RegistrationShared {
    client: Coracle,
    service: String,
    id: String,
    stands_by: bool,
    ttl: Duration,
    /// The body with which to register again, including later updates.
    body: Mutex<InstanceSpec>,
    /// `None` if the instance has no health check.
    check: Option<watch::Receiver<CheckState>>,
    updates: Mutex<InstanceUpdates>,
    updated: Notify,
    state: watch::Sender<RegistrationState>,
    generation: Mutex<u64>,
    refusal: Mutex<Option<LossReason>>,
    has_failed: AtomicBool,
}

/// Updates that have not been sent yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct InstanceUpdates {
    status: Option<Status>,
    note: Option<String>,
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
        let Instance { id, ttl, body, check, give_up_after, stands_by } = self.instance;
        check.as_ref().map_or(Ok(()), HealthCheck::validate)?;
        let check = check.map(|check| (check, watch::Sender::new(CheckState::default())));

        let shared = Arc::new(RegistrationShared {
            client: self.client,
            service: self.service,
            stands_by: stands_by || id.is_none(),
            id: id.unwrap_or_else(|| uuid::Uuid::new_v4().simple().to_string()),
            ttl,
            body: Mutex::new(body),
            check: check.as_ref().map(|(_, state)| state.subscribe()),
            updates: Mutex::new(InstanceUpdates::default()),
            updated: Notify::new(),
            state: watch::Sender::new(RegistrationState::Registered),
            generation: Mutex::new(0),
            refusal: Mutex::new(None),
            has_failed: AtomicBool::new(false),
        });

        let due = shared.register().await?;
        let rejections = RejectionTracker::new(&shared.client, give_up_after);

        let kept = Arc::clone(&shared);
        let guard = shared.client.lifecycle.guard();
        let runtime = Handle::current();
        let application = runtime.clone();
        let keeper = renewer::runtime().spawn(async move {
            // Dropping the set stops the check.
            let mut checks = JoinSet::new();
            if let Some((check, state)) = check {
                let shared = Arc::clone(&kept);
                checks.spawn_on(check.run(state, move || shared.updated.notify_one()), &application);
            }

            tokio::select! {
                biased;
                () = kept.client.lifecycle.closing() => {
                    kept.end(RegistrationEnd::Deregistered);
                    drop(kept.deregister_task(*lock(&kept.generation)));
                }
                () = renewal::renew_loop(Arc::clone(&kept), due, rejections) => {}
            }
            drop(guard);
        });

        Ok(Registration { shared, task: keeper, runtime })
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

    /// Returns a stream of the results that change the status of the instance's [`HealthCheck`], starting with the
    /// latest one. It ends with the registration, and is empty without a check.
    pub fn health_changes(&self) -> impl Stream<Item = Health> + Send + use<> {
        let changes = futures::stream::unfold(self.shared.check.clone(), |check| async move {
            let mut check = check?;
            check.changed().await.ok()?;
            let health = check.borrow_and_update().health.clone();
            Some((health, Some(check)))
        });
        changes.filter_map(std::future::ready)
    }

    /// Sets the instance's health status. It is sent in the background, at once.
    ///
    /// With a [`HealthCheck`], `maintenance` and `draining` override the check, and any other status returns control to
    /// it.
    pub fn set_status(&self, status: Status) {
        self.set_status_with_note(status, "");
    }

    /// Like [`Self::set_status`], with a reason that is stored if the status changes. It is shortened to 256 bytes, and
    /// control characters become spaces.
    pub fn set_status_with_note(&self, status: Status, note: &str) {
        let mut body = lock(&self.shared.body);
        let mut updates = lock(&self.shared.updates);
        body.status = Some(status);
        body.note = health::to_note(note);
        updates.status = body.status;
        updates.note.clone_from(&body.note);
        self.shared.updated.notify_one();
    }

    /// Sets the instance's relative share of traffic, 0 to 1000.
    pub fn set_weight(&self, weight: u16) {
        lock(&self.shared.body).weight = Some(weight);
        lock(&self.shared.updates).weight = Some(weight);
        self.shared.updated.notify_one();
    }

    /// Reports the instance's load, 0 to 1. It is sent after the next renewal.
    pub fn set_load(&self, load: f64) {
        lock(&self.shared.updates).load = Ratio::from_f64(load.clamp(0.0, 1.0));
    }

    /// Records that the instance ends because of a failure, as dropping it in a panic does. If an operator has disabled
    /// the instance, it then stays disabled when the same ID registers again.
    pub fn mark_failed(&self) {
        self.shared.has_failed.store(true, Relaxed);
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
        wait_for_pending_cleanups(&this.shared.client, &this.shared.path()).await;
        match this.end().run().await {
            Err(error) if is_gone(error.error_code()) => Ok(()),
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
        if std::thread::panicking() {
            self.mark_failed();
        }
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
        let mut body = lock(&self.body).clone();
        if self.check.as_ref().is_some_and(|check| !check.borrow().has_succeeded) {
            body.unverified = Some(true);
        }
        self.apply_check(&mut body.status, &mut body.note);
        body.unverified =
            body.unverified.filter(|_| !matches!(body.status, Some(Status::Passing | Status::Warning)));

        let call = ApiCall::write(Method::PUT, self.path()).json(&body)?;
        let call = call.query("ttl", Span::from(self.ttl).to_string());

        // A cancelled earlier registration must not arrive later and replace this one.
        wait_for_pending_cleanups(&self.client, &call.path).await;
        let shared = Arc::clone(self);
        let remove = move |response: &ApiResponse| {
            Some(shared.deregister_task(response.json::<coracle_api::InstanceInfo>().ok()?.generation))
        };
        let response = send_or_undo(&self.client, call, LINGER, IfUnanswered::Abandon, remove).await?;
        let instance: coracle_api::InstanceInfo = response.json()?;
        debug_assert_eq!(instance.liveness, Liveness::Ttl);

        *lock(&self.generation) = instance.generation;
        *lock(&self.refusal) = None;
        self.set_state(RegistrationState::Registered);
        Ok(response.applied_at().map_or(response.sent, |since| since + self.ttl / 3))
    }

    /// Replaces a status and its note with those of the health check, unless there is none or the status overrides it.
    fn apply_check(&self, status: &mut Option<Status>, note: &mut Option<String>) {
        if let Some(check) = self.check.as_ref().filter(|_| !status.is_some_and(overrides_check)) {
            let check = check.borrow();
            *status = Some(check.status());
            *note = check.health.as_ref().and_then(Health::note);
        }
    }

    /// Returns the health check's status, if it should replace the status that the cluster has.
    fn correction(&self, recorded: Status) -> Option<Status> {
        let status = self.check.as_ref()?.borrow().status();
        (status != recorded && !overrides_check(recorded)).then_some(status)
    }

    fn deregister_task(&self, generation: u64) -> CleanupTask {
        let call = ApiCall::write(Method::DELETE, self.path()).query("generation", generation.to_string());
        CleanupTask::new(
            &self.client,
            call.flag("failed", self.has_failed.load(Relaxed)),
            RetryLimit::For(self.ttl),
        )
    }

    fn update_call(&self, updates: &InstanceUpdates) -> ApiCall {
        let generation = *lock(&self.generation);
        // Updates are idempotent. A new idempotency key for each would fill the server's store of results.
        ApiCall::new(Method::POST, self.path() + "/renew")
            .repeatable()
            .query("generation", generation.to_string())
            .query_some("status", updates.status.map(Status::as_str))
            .query_some("note", updates.note.as_deref())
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

fn overrides_check(status: Status) -> bool {
    matches!(status, Status::Maintenance | Status::Draining)
}

fn is_gone(code: Option<ErrorCode>) -> bool {
    matches!(code, Some(ErrorCode::InstanceNotFound | ErrorCode::InstanceReplaced))
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
