//! Tracks whether a watched service is degraded, so that a watch shows the same instances as a list.
//!
//! The state describes the stream's position, not the newest revision, so a watch that resumes sends the same frames
//! as one that was never interrupted. Instances are counted only if the service has a `protect` threshold or an ejection.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use coracle_recipes::service::{self, Filter, Instance, Rotation, RotationCounts, Settings, StoredInstance};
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
    /// Counts the matching instances. `None` if only healthy ones can be in rotation.
    counts: Option<RotationCounts>,
    /// The rotation before the change that is being sent, if that has changed it in a watch with `healthy=true`.
    flipped_from: Option<Rotation>,
}

impl ProtectionState {
    fn rotation(&self) -> Rotation {
        let settings = self.settings.clone().unwrap_or_default();
        self.counts.unwrap_or_default().rotation(&settings)
    }
}

impl ServiceProtection {
    #[must_use]
    pub fn new(name: String, filter: Filter) -> Arc<Self> {
        let is_healthy_only = filter.healthy;
        let filter = Filter { healthy: false, ..filter };
        Arc::new(Self { name, filter, is_healthy_only, state: Mutex::default() })
    }

    /// Whether too few matching instances are healthy, so that unhealthy ones are in rotation.
    #[must_use]
    pub fn is_degraded(&self) -> bool {
        self.rotation().is_degraded()
    }

    fn rotation(&self) -> Rotation {
        self.lock().rotation()
    }

    /// The service's settings, or `None` if it uses the defaults.
    #[must_use]
    pub fn settings(&self) -> Option<Settings> {
        self.lock().settings.clone()
    }

    /// Whether a list with the same filter would include the instance.
    #[must_use]
    pub fn shows(&self, instance: &Instance) -> bool {
        self.shows_in(self.rotation(), instance)
    }

    /// Like [`Self::shows`], for the state before the change that is being sent.
    #[must_use]
    pub fn showed(&self, instance: &Instance) -> bool {
        let flipped_from = self.lock().flipped_from;
        self.shows_in(flipped_from.unwrap_or_else(|| self.rotation()), instance)
    }

    fn shows_in(&self, rotation: Rotation, instance: &Instance) -> bool {
        self.filter.admits(instance) && (!self.is_healthy_only || rotation.includes(Rotation::of(instance)))
    }

    fn lock(&self) -> MutexGuard<'_, ProtectionState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the state as of a revision, unless it already describes that one. Cancel-safe.
    pub(super) async fn load(&self, app: &App, at: Revision) -> Result<(), HistoryError> {
        if self.lock().at == Some(at) {
            return Ok(());
        }
        let read =
            |view: View<'_>| (service::settings(view, &self.name), service::read(view, &self.name).ejected);
        let (settings, ejected) = app.node.read_at(at, read).await?;

        let may_degrade = ejected > 0 || settings.as_ref().is_some_and(|settings| settings.protect > 0);
        let mut counts = may_degrade.then(RotationCounts::default);
        if let Some(counts) = &mut counts {
            self.scan(app, at, |_, instance| counts.add(Rotation::of(instance), instance.weight())).await?;
        }

        *self.lock() = ProtectionState { at: Some(at), settings, counts, flipped_from: None };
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

    /// Advances over the first of the next changes, and over as many more as leave the settings and the rotation as they
    /// then are. Returns those changes, so one state describes all changes that are sent together. Cancel-safe.
    pub(super) async fn advance(
        &self,
        app: &App,
        mut changes: Vec<Arc<Change>>,
    ) -> Result<Vec<Arc<Change>>, HistoryError> {
        let Some((first, rest)) = changes.split_first() else { return Ok(changes) };

        let before = self.rotation();
        match self.after(first) {
            Some(state) => *self.lock() = state,
            None => Box::pin(self.load(app, first.revision)).await?,
        }

        let rotation = self.rotation();
        if self.is_healthy_only && rotation != before {
            let change = Box::pin(self.with_flip_events(app, first, before)).await?;
            self.lock().flipped_from = Some(before);
            return Ok(vec![Arc::new(change)]);
        }

        let mut count = 1;
        for change in rest {
            let Some(state) = self.after(change).filter(|it| it.rotation() == rotation) else { break };
            *self.lock() = state;
            count += 1;
        }
        changes.truncate(count);
        Ok(changes)
    }

    /// Copies a change that flips the rotation, and adds an event for each other instance that enters or leaves the view.
    async fn with_flip_events(
        &self,
        app: &App,
        change: &Change,
        before: Rotation,
    ) -> Result<Change, HistoryError> {
        let after = self.rotation();
        let changed: BTreeSet<_> = change.events.iter().map(|event| event.key.as_bytes()).collect();
        let mut events = change.events.to_vec();
        let add_event = |row: &StoredInstance, instance: &Instance| {
            let class = Rotation::of(instance);
            if before.includes(class) != after.includes(class) {
                events.extend(Some(row.to_event()).filter(|event| !changed.contains(event.key.as_bytes())));
            }
        };
        self.scan(app, change.revision, add_event).await?;
        let copy = Change::new(change.revision, change.time, events.into(), change.annotations.clone());
        Ok(copy.with_trace(change.trace.clone()))
    }

    /// Returns the state after a change, or `None` if it must be read: the settings have changed, or counting starts.
    fn after(&self, change: &Change) -> Option<ProtectionState> {
        let mut state =
            ProtectionState { at: Some(change.revision), flipped_from: None, ..self.lock().clone() };
        let prefix = service::prefix(&self.name);

        for event in change.events.iter().filter(|event| event.key.as_bytes().starts_with(&prefix)) {
            if service::changes_settings(event) {
                return None;
            }

            let Some((_, was, is)) = service::instance_change(event) else { continue };
            let counted = |it: Option<Instance>| {
                let admitted = it.filter(|it| self.filter.admits(it));
                admitted.map_or((None, 0), |it| (Rotation::of(&it), it.weight()))
            };
            let (class_now, weight_now) = counted(is);
            let (class_before, weight_before) = counted(was);
            if let Some(counts) = &mut state.counts {
                counts.add(class_now, weight_now);
                counts.remove(class_before, weight_before);
            } else if class_now == Some(Rotation::Up) {
                return None;
            }
        }
        Some(state)
    }
}
