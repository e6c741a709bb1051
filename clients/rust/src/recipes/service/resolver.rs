//! Picks instances from a local copy of a service, which a long poll keeps current.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use coracle_api::ErrorCode;
use rand::seq::{IndexedRandom, IteratorRandom};
use reqwest::StatusCode;
use serde::Deserialize;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use super::{Service, service_path};
use crate::Error;
use crate::backoff::Backoff;
use crate::call::{ApiCall, MAX_LONG_POLL};

/// The shortest time between two polls, which bounds the load of a service that changes constantly.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A local copy of a service's healthy instances, or of all its instances while `protect` applies.
///
/// Picking sends no request, and keeps using the last known instances while the cluster is unavailable. Clones share
/// the copy, which is updated until the last clone is dropped or the client is closed.
#[derive(Debug, Clone)]
pub struct Resolver {
    copy: watch::Receiver<LocalCopy>,
    turn: Arc<AtomicUsize>,
    _task: Arc<PollTask>,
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

#[derive(Deserialize)]
struct HealthyInstances {
    items: Vec<ResolvedInstance>,
    strategy: Option<String>,
    revision: u64,
}

#[derive(Debug, Default)]
struct LocalCopy {
    instances: Vec<ResolvedInstance>,
    /// The service's strategy as text, because a newer server may have others.
    strategy: Option<String>,
    error: Option<Arc<Error>>,
}

#[derive(Debug)]
struct PollTask(AbortHandle);

impl Drop for PollTask {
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
        let (sender, copy) = watch::channel(LocalCopy::default());
        let after = self.poll(None, &sender).await?;
        let task = tokio::spawn(self.clone().poll_loop(after, sender));
        let turn = Arc::new(usize::from(rand::random::<u16>()).into());
        Ok(Resolver { copy, turn, _task: Arc::new(PollTask(task.abort_handle())) })
    }

    async fn poll_loop(self, mut after: Option<u64>, copy: watch::Sender<LocalCopy>) {
        let (mut backoff, mut cluster) = (Backoff::default(), self.client.transport.affinity.chosen());
        loop {
            // A revision of another cluster could hide this one's instances.
            if std::mem::replace(&mut cluster, self.client.transport.affinity.chosen()) != cluster {
                after = None;
            }
            let next = tokio::time::Instant::now() + MIN_POLL_INTERVAL;
            match self.poll(after, &copy).await {
                Ok(revision) => {
                    after = revision;
                    backoff.reset();
                }
                Err(error) => {
                    let pause = error.retry_delay(backoff.next());
                    let is_closed = matches!(error, Error::Closed { .. });
                    if !is_closed && copy.borrow().error.is_none() {
                        tracing::warn!(service = self.name, %error, "a resolver's instances may be out of date");
                    }
                    copy.send_modify(|copy| copy.error = Some(Arc::new(error)));
                    if is_closed {
                        return;
                    }
                    // The revision may be compacted, or from before a restore.
                    after = None;
                    tokio::time::sleep(pause).await;
                }
            }
            tokio::time::sleep_until(next).await;
        }
    }

    /// Updates the copy, after waiting for a change if `after` is given. Returns the revision that it reflects.
    async fn poll(&self, after: Option<u64>, copy: &watch::Sender<LocalCopy>) -> Result<Option<u64>, Error> {
        let mut call = ApiCall::get(service_path(&self.name)).flag("healthy", true);
        if let Some(after) = after {
            call = call.query("after", after.to_string()).waiting(MAX_LONG_POLL);
        }
        let (instances, strategy, revision) = match self.client.send(call).await {
            Ok(response) if response.status == StatusCode::NOT_MODIFIED => {
                return Ok(response.number_header("coracle-revision").max(after));
            }
            Ok(response) => {
                let HealthyInstances { items, strategy, revision } = response.json()?;
                (items, strategy, Some(revision))
            }
            Err(Error::Problem(problem)) if problem.error_code() == ErrorCode::ServiceNotFound => {
                (Vec::new(), None, problem.revision)
            }
            Err(error) => return Err(error),
        };
        copy.send_replace(LocalCopy { instances, strategy, error: None });
        Ok(revision)
    }
}

impl Resolver {
    /// Picks an instance by the service's `strategy`, or else at random in proportion to the weights. Returns `None` if
    /// none has a weight above 0.
    ///
    /// The service's `slow_start` does not apply. Use [`Service::pick`] for that and for the other strategies.
    #[must_use]
    pub fn pick(&self) -> Option<ResolvedInstance> {
        let LocalCopy { instances, strategy, .. } = &*self.copy.borrow();
        let mut usable = instances.iter().filter(|instance| instance.weight > 0);
        let picked = match strategy.as_deref() {
            Some("round_robin") => {
                let turn = self.turn.fetch_add(1, Ordering::Relaxed);
                usable.nth(turn.checked_rem(usable.clone().count())?)
            }
            Some("random") => usable.choose(&mut rand::rng()),
            _ => instances.choose_weighted(&mut rand::rng(), |instance| u64::from(instance.weight)).ok(),
        };
        picked.cloned()
    }

    /// Returns all instances in the copy.
    #[must_use]
    pub fn instances(&self) -> Vec<ResolvedInstance> {
        self.copy.borrow().instances.clone()
    }

    /// Returns why the last update failed, or `None` if it succeeded.
    #[must_use]
    pub fn error(&self) -> Option<Arc<Error>> {
        self.copy.borrow().error.clone()
    }
}
