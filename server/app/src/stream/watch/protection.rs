//! Tracks whether a watched service is degraded, so that a watch shows the same instances as a list.
//!
//! The state describes the stream's position, not the newest revision, so a watch that resumes sends the same frames
//! as one that was never interrupted. Instances are counted only while the service has a `protect` threshold.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use coracle_recipes::service::{self, Filter, Instance, Settings, StoredInstance, is_protection_active};
use coracle_store::{Change, HistoryError, Revision, View};

use crate::App;

/// The number of instances read and decoded between yields.
const BATCH_SIZE: usize = 64;

/// What one watch knows about a service. The stream updates it, and the protocol reads it to serialize each frame.
pub struct ServiceProtection {
    name: String,
    /// The request's filter, without `healthy`.
    filter: Filter,
    is_healthy_only: bool,
    state: Mutex<ProtectionState>,
}

#[derive(Clone, Default)]
struct ProtectionState {
    /// The revision that the other fields describe. `None` until they are loaded.
    at: Option<Revision>,
    settings: Option<Settings>,
    /// The numbers of matching instances that are healthy, and that are expected to be up.
    healthy: usize,
    expected: usize,
    /// Whether the change that is being sent switched `degraded` on or off, in a watch with `healthy=true`.
    has_flipped: bool,
}

impl ProtectionState {
    fn has_threshold(&self) -> bool {
        self.settings.as_ref().is_some_and(|settings| settings.protect > 0)
    }

    fn is_degraded(&self) -> bool {
        self.settings.as_ref().is_some_and(|it| is_protection_active(it, self.healthy, self.expected))
    }

    fn add(&mut self, instance: &Instance) {
        self.healthy += usize::from(instance.is_healthy());
        self.expected += usize::from(instance.is_expected_up());
    }

    fn remove(&mut self, instance: &Instance) {
        self.healthy -= usize::from(instance.is_healthy());
        self.expected -= usize::from(instance.is_expected_up());
    }
}

impl ServiceProtection {
    #[must_use]
    pub fn new(name: String, filter: Filter) -> Arc<Self> {
        let is_healthy_only = filter.healthy;
        let filter = Filter { healthy: false, ..filter };
        Arc::new(Self { name, filter, is_healthy_only, state: Mutex::default() })
    }

    /// Whether fewer matching instances are healthy than `protect` requires.
    #[must_use]
    pub fn is_degraded(&self) -> bool {
        self.lock().is_degraded()
    }

    /// The service's settings, or `None` if it uses the defaults.
    #[must_use]
    pub fn settings(&self) -> Option<Settings> {
        self.lock().settings.clone()
    }

    /// Whether a list with the same filter would include the instance.
    #[must_use]
    pub fn shows(&self, instance: &Instance) -> bool {
        self.shows_if(self.is_degraded(), instance)
    }

    /// Like [`Self::shows`], for the state before the change that is being sent.
    #[must_use]
    pub fn showed(&self, instance: &Instance) -> bool {
        let has_flipped = self.lock().has_flipped;
        self.shows_if(self.is_degraded() != has_flipped, instance)
    }

    fn shows_if(&self, is_degraded: bool, instance: &Instance) -> bool {
        let is_usable = || if is_degraded { instance.is_expected_up() } else { instance.is_healthy() };
        self.filter.admits(instance) && (!self.is_healthy_only || is_usable())
    }

    fn lock(&self) -> MutexGuard<'_, ProtectionState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the state as of a revision, unless it already describes that one. Cancel-safe.
    pub(super) async fn load(&self, app: &App, at: Revision) -> Result<(), HistoryError> {
        if self.lock().at == Some(at) {
            return Ok(());
        }
        let settings = app.node.read_at(at, |view| service::settings(view, &self.name)).await?;
        let mut state = ProtectionState { at: Some(at), settings, ..ProtectionState::default() };
        if state.has_threshold() {
            self.scan(app, at, |_, instance| state.add(instance)).await?;
        }
        *self.lock() = state;
        Ok(())
    }

    /// Visits the instances that match the filter as of a revision.
    async fn scan(
        &self,
        app: &App,
        at: Revision,
        mut visit: impl FnMut(&StoredInstance, &Instance),
    ) -> Result<(), HistoryError> {
        let mut reader = app.node.pinned_reader(Some(at));
        let mut last = None;

        loop {
            let rows = reader.read(|view| self.rows(view, last.as_deref())).await?;
            for row in &rows {
                let (_, instance) = row.read();
                if self.filter.admits(&instance) {
                    visit(row, &instance);
                }
            }

            if rows.len() < BATCH_SIZE {
                return Ok(());
            }
            last = rows.last().map(StoredInstance::id);
            tokio::task::yield_now().await;
        }
    }

    fn rows(&self, view: View<'_>, after: Option<&str>) -> Vec<StoredInstance> {
        service::instances(view, &self.name, after).take(BATCH_SIZE).collect()
    }

    /// Records that the service did not change after `from`, up to and including `to`.
    pub(super) fn skip(&self, from: Revision, to: Revision) {
        let mut state = self.lock();
        if state.at == Some(from) {
            state.at = Some(to);
        }
    }

    /// Advances over the first of the next changes, and over as many more as leave the settings and `degraded` as they
    /// then are. Returns those changes, so one state describes all changes that are sent together. Cancel-safe.
    pub(super) async fn advance(
        &self,
        app: &App,
        mut changes: Vec<Arc<Change>>,
    ) -> Result<Vec<Arc<Change>>, HistoryError> {
        let Some((first, rest)) = changes.split_first() else { return Ok(changes) };

        let was_degraded = self.is_degraded();
        match self.after(first) {
            Some(state) => *self.lock() = state,
            None => Box::pin(self.load(app, first.revision)).await?,
        }

        let is_degraded = self.is_degraded();
        if self.is_healthy_only && is_degraded != was_degraded {
            let change = Box::pin(self.with_flip_events(app, first)).await?;
            self.lock().has_flipped = true;
            return Ok(vec![Arc::new(change)]);
        }

        let mut count = 1;
        for change in rest {
            let Some(state) = self.after(change).filter(|it| it.is_degraded() == is_degraded) else { break };
            *self.lock() = state;
            count += 1;
        }
        changes.truncate(count);
        Ok(changes)
    }

    /// Copies a change that flips `degraded`, and adds an event for each other instance that enters or leaves the view.
    async fn with_flip_events(&self, app: &App, change: &Change) -> Result<Change, HistoryError> {
        let changed: BTreeSet<_> = change.events.iter().map(|event| event.key.as_bytes()).collect();
        let mut events = change.events.to_vec();
        let add_event = |row: &StoredInstance, instance: &Instance| {
            if instance.is_healthy() != instance.is_expected_up() {
                events.extend(Some(row.to_event()).filter(|event| !changed.contains(event.key.as_bytes())));
            }
        };
        self.scan(app, change.revision, add_event).await?;
        let copy = Change::new(change.revision, change.time, events.into(), change.annotations.clone());
        Ok(copy.with_trace(change.trace.clone()))
    }

    /// Returns the state after a change, or `None` if the change is to the settings.
    fn after(&self, change: &Change) -> Option<ProtectionState> {
        let mut state =
            ProtectionState { at: Some(change.revision), has_flipped: false, ..self.lock().clone() };
        let prefix = service::prefix(&self.name);

        for event in change.events.iter().filter(|event| event.key.as_bytes().starts_with(&prefix)) {
            if service::changes_settings(event) {
                return None;
            }
            if state.has_threshold()
                && let Some((_, was, is)) = service::instance_change(event)
            {
                if let Some(is) = is.filter(|it| self.filter.admits(it)) {
                    state.add(&is);
                }
                if let Some(was) = was.filter(|it| self.filter.admits(it)) {
                    state.remove(&was);
                }
            }
        }
        Some(state)
    }
}
