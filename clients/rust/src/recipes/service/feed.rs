//! Keeps a resolver's copy of a service current, by applying the changes of a watch.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_api::{Effect, EventInfo};
use futures::stream::{BoxStream, StreamExt};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::picker::{Picker, Strategy};
use super::{ResolvedInstance, Service, service_path};
use crate::backoff::Backoff;
use crate::call::ApiCall;
use crate::resumable_stream::{FrameHandler, FrameOutcome, open_resumable};
use crate::watch::WatchFrameHandler;
use crate::{Error, WatchUpdate};

const HEARTBEAT: Duration = Duration::from_secs(5);
/// The shortest time between two downloads, which bounds the load of a service that changes constantly.
const MIN_DOWNLOAD_INTERVAL: Duration = Duration::from_millis(100);

/// The instances that a resolver knows.
#[derive(Debug, Default)]
pub(super) struct LocalCopy {
    pub instances: BTreeMap<String, ResolvedInstance>,
    pub picker: Picker,
    /// Why the last update failed.
    pub error: Option<Arc<Error>>,
}

impl LocalCopy {
    fn replace(&mut self, instances: Vec<ResolvedInstance>, strategy: Option<&str>) {
        let strategy = Strategy::named(strategy);
        if strategy != self.picker.strategy {
            self.picker = Picker::new(strategy);
        }
        let previous = std::mem::take(&mut self.instances);
        for instance in instances {
            self.set(instance.id.clone(), Some(instance));
        }
        for id in previous.keys().filter(|id| !self.instances.contains_key(*id)) {
            self.picker.set(id, 0);
        }
    }

    fn set(&mut self, id: String, instance: Option<ResolvedInstance>) {
        self.picker.set(&id, instance.as_ref().map_or(0, |it| it.weight));
        match instance {
            Some(instance) => self.instances.insert(id, instance),
            None => self.instances.remove(&id),
        };
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct SharedCopy(Arc<Mutex<LocalCopy>>);

impl SharedCopy {
    pub fn lock(&self) -> MutexGuard<'_, LocalCopy> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An update of the watch, with the `strategy` of a snapshot.
type Update = (WatchUpdate<ResolvedInstance>, Option<String>);

/// The source of one resolver's updates.
pub(super) struct Feed {
    service: Service,
    copy: SharedCopy,
    watch: Option<BoxStream<'static, Result<Update, Error>>>,
    /// The parts of a snapshot so far, and its strategy.
    arriving: (Vec<ResolvedInstance>, Option<String>),
}

impl Feed {
    /// Fills the copy.
    pub async fn start(service: Service, copy: SharedCopy) -> Result<Self, Error> {
        let mut feed = Self { service, copy, watch: None, arriving: Default::default() };
        while !feed.update().await? {}
        Ok(feed)
    }

    /// Updates the copy until the client is closed.
    pub async fn run(mut self) {
        let mut backoff = Backoff::default();
        loop {
            let Err(error) = self.update().await else {
                backoff.reset();
                continue;
            };
            let pause = error.retry_delay(backoff.next());
            let is_closed = matches!(error, Error::Closed { .. });
            self.record_failure(error);
            if is_closed {
                return;
            }
            self.watch = None;
            tokio::time::sleep(pause).await;
        }
    }

    /// Applies the next update. Returns whether it has replaced the copy.
    async fn update(&mut self) -> Result<bool, Error> {
        let client = &self.service.client;
        let call = self.call();
        let frames = || ServiceFrames(WatchFrameHandler::from_snapshot());
        let watch =
            self.watch.get_or_insert_with(|| open_resumable(client.clone(), call, HEARTBEAT, frames()));

        let closed = Err(Error::Closed { effect: Effect::None });
        match watch.next().await.unwrap_or(closed)? {
            (WatchUpdate::Snapshot { items, first, more, .. }, strategy) => {
                if first {
                    self.arriving = Default::default();
                }
                self.arriving.0.extend(items);
                self.arriving.1 = strategy.or(self.arriving.1.take());
                if !more {
                    let (instances, strategy) = std::mem::take(&mut self.arriving);
                    self.replace(instances, strategy.as_deref());
                }
                return Ok(!more);
            }
            // Only a snapshot has the strategy.
            (WatchUpdate::Change { events, .. }, _) if events.iter().any(changes_settings) => {
                self.watch = None;
                tokio::time::sleep(MIN_DOWNLOAD_INTERVAL).await;
            }
            (WatchUpdate::Change { events, .. }, _) => self.apply(&events)?,
            (WatchUpdate::Synced { .. } | WatchUpdate::Progress { .. }, _) => self.copy.lock().error = None,
            (WatchUpdate::Reconnecting { detail }, _) => {
                self.record_failure(Error::Unreachable { detail, effect: Effect::None });
            }
            (WatchUpdate::Gap { .. } | WatchUpdate::Lagged { .. } | WatchUpdate::Bye { .. }, _) => {}
        }
        Ok(false)
    }

    /// Applies the events of one revision atomically.
    fn apply(&self, events: &[EventInfo]) -> Result<(), Error> {
        let mut changes = Vec::new();
        for event in events {
            let Some(id) = &event.item else { continue };
            let instance = event.value.as_ref().map(|value| serde_json::from_slice(&value.bytes)).transpose();
            changes.push((
                id.clone(),
                instance.map_err(|error| Error::Protocol(format!("{error} instance={id}")))?,
            ));
        }
        let mut copy = self.copy.lock();
        for (id, instance) in changes {
            copy.set(id, instance);
        }
        Ok(())
    }

    fn call(&self) -> ApiCall {
        ApiCall::get(service_path(&self.service.name)).flag("healthy", true)
    }

    fn replace(&self, instances: Vec<ResolvedInstance>, strategy: Option<&str>) {
        let mut copy = self.copy.lock();
        copy.replace(instances, strategy);
        copy.error = None;
    }

    fn record_failure(&self, error: Error) {
        let is_closed = matches!(error, Error::Closed { .. });
        let error = Arc::new(error);
        if self.copy.lock().error.replace(Arc::clone(&error)).is_none() && !is_closed {
            tracing::warn!(service = self.service.name, %error, "a resolver's instances may be out of date");
        }
    }
}

fn changes_settings(event: &EventInfo) -> bool {
    matches!(&*event.op, "configured" | "reset")
}

/// Reads the frames of a watch, and also the `strategy` that a service's snapshot has.
struct ServiceFrames(WatchFrameHandler<ResolvedInstance>);

impl FrameHandler for ServiceFrames {
    type Frame = Box<RawValue>;
    type Update = Update;

    fn resume(&self, call: ApiCall) -> ApiCall {
        self.0.resume(call)
    }

    fn on_connect(&mut self) {
        self.0.on_connect();
    }

    fn recover_from_restore(&mut self) -> bool {
        self.0.recover_from_restore()
    }

    fn start_over(&mut self) -> Result<Option<Update>, Error> {
        Ok(self.0.start_over()?.map(|update| (update, None)))
    }

    fn handle_frame(&mut self, text: Box<RawValue>) -> Result<FrameOutcome<Update>, Error> {
        #[derive(Deserialize)]
        struct Settings {
            strategy: Option<String>,
        }
        let frame = serde_json::from_str(text.get()).map_err(|error| Error::Protocol(error.to_string()))?;
        Ok(match self.0.handle_frame(frame)? {
            FrameOutcome::Nothing => FrameOutcome::Nothing,
            FrameOutcome::Update(snapshot @ WatchUpdate::Snapshot { .. }) => {
                let settings = serde_json::from_str::<Settings>(text.get()).ok();
                FrameOutcome::Update((snapshot, settings.and_then(|it| it.strategy)))
            }
            FrameOutcome::Update(update) => FrameOutcome::Update((update, None)),
            FrameOutcome::Last { update, leave } => FrameOutcome::Last { update: (update, None), leave },
        })
    }

    fn reconnecting(detail: String) -> Update {
        (WatchUpdate::Reconnecting { detail }, None)
    }
}
