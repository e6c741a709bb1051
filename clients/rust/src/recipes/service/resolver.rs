//! Picks instances from a local copy of a service, which a watch keeps current.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Deserialize;
use tokio::task::AbortHandle;

use super::Service;
use super::feed::{Feed, LocalCopy, SharedCopy};
use crate::Error;

/// A local copy of a service's healthy instances, or of all its instances while `protect` applies.
///
/// Picking sends no request, and keeps using the last known instances while the cluster is unavailable. Clones share
/// the copy, which is updated until the last clone is dropped or the client is closed.
#[derive(Debug, Clone)]
pub struct Resolver {
    copy: SharedCopy,
    _task: Arc<FeedTask>,
}

/// What a caller needs to know about an instance. It has none of the instance's enums, so a value that a newer server
/// adds to one cannot stop the updates of a [`Resolver`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct ResolvedInstance {
    pub id: String,
    /// The host name or IP address.
    pub address: String,
    /// The main port, if the instance has one.
    pub port: Option<u16>,
    /// Further ports by name.
    #[serde(default)]
    pub ports: BTreeMap<String, u16>,
    pub scheme: Option<String>,
    pub version: Option<String>,
    pub zone: Option<String>,
    /// The instance's relative share of traffic, 0 to 1000.
    pub weight: u16,
    #[serde(default)]
    pub tags: Vec<String>,
    #[serde(default)]
    pub meta: BTreeMap<String, String>,
}

impl ResolvedInstance {
    /// Returns the address and main port as they appear in a URL, such as `10.0.0.7:8080`.
    #[must_use]
    pub fn authority(&self) -> String {
        coracle_api::authority(&self.address, self.port)
    }
}

#[derive(Debug)]
struct FeedTask(AbortHandle);

impl Drop for FeedTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Service {
    /// Reads the service's healthy instances, and keeps a local copy of them. The service need not exist yet.
    ///
    /// # Errors
    /// Fails if the first read does. See [`Error`].
    pub async fn resolver(&self) -> Result<Resolver, Error> {
        let copy = SharedCopy::default();
        let task = tokio::spawn(Feed::start(self.clone(), copy.clone()).await?.run());
        Ok(Resolver { copy, _task: Arc::new(FeedTask(task.abort_handle())) })
    }
}

impl Resolver {
    /// Picks an instance by the service's `strategy`, or else in proportion to the weights. Returns `None` if none has a
    /// weight above 0.
    ///
    /// The service's `slow_start` does not apply. Use [`Service::pick`] for that and for the other strategies.
    #[must_use]
    pub fn pick(&self) -> Option<ResolvedInstance> {
        let LocalCopy { instances, picker, .. } = &mut *self.copy.lock();
        instances.get(picker.pick()?).cloned()
    }

    /// Returns all instances in the copy.
    #[must_use]
    pub fn instances(&self) -> Vec<ResolvedInstance> {
        self.copy.lock().instances.values().cloned().collect()
    }

    /// Returns why the last update failed, or `None` if it succeeded.
    #[must_use]
    pub fn error(&self) -> Option<Arc<Error>> {
        self.copy.lock().error.clone()
    }
}
