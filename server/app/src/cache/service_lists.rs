//! Shares the encoded instance list of a large service among its readers.
//!
//! Released clients read the whole list after every change, and all at the same moment. One of them builds it while the
//! others wait. A list that was built for an earlier revision only gets a new revision, unless the service has changed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_raft::runtime::run_blocking;
use coracle_recipes::service::{self, Filter};
use coracle_store::{Revision, Selection};
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::lru::Lru;
use super::pools::read_rows;
use crate::App;
use crate::request::body_budget::Packed;
use crate::request::read::has_changed_since;
use crate::resources::service::MatchingInstances;

/// The memory of an entry apart from its list, including the longest name and filter.
const ENTRY_OVERHEAD: usize = 16 * 1024;
/// A list shows calendar times, which a clock correction changes without a change of the service.
const MAX_AGE: Duration = Duration::from_secs(10);
/// The number of threads that build lists. More would take the cores from renewals.
const MAX_BUILDS: usize = 1;

/// How a protocol encodes a list.
pub trait ListEncoder: Send + 'static {
    fn encode(self, instances: &MatchingInstances, revision: Revision) -> Packed;

    /// Returns the same list for a later revision.
    fn restamp(&self, list: &Packed, revision: Revision) -> Packed;
}

/// The cached lists, by service and filter. Only one protocol may use them, because the key does not name the encoding.
pub struct ServiceListCache {
    lists: Mutex<Lru<(String, Filter), SharedList>>,
    /// The memory of all cached lists. Above it, the least recently used ones are evicted.
    max_bytes: usize,
    builders: Arc<Semaphore>,
    builds: AtomicU64,
}

type SharedList = Arc<tokio::sync::Mutex<Option<EncodedList>>>;

struct EncodedList {
    body: Packed,
    revision: Revision,
    built: Instant,
}

impl ServiceListCache {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self {
            lists: Mutex::default(),
            max_bytes,
            builders: Arc::new(Semaphore::new(MAX_BUILDS)),
            builds: 0.into(),
        }
    }

    /// Returns a list that is at least as new as this node's state at the call, and its revision. The list is `None` if
    /// there is no such service.
    pub async fn get(
        &self,
        app: &App,
        name: &str,
        filter: Filter,
        encoder: impl ListEncoder,
    ) -> (Option<Packed>, Revision) {
        let required = app.revision();
        let key = (name.to_owned(), filter.clone());
        let shared = self.entry(&key);
        let mut cached = shared.lock().await;

        if let Some(list) = cached.as_mut().filter(|list| list.built.elapsed() < MAX_AGE) {
            let latest = app.revision();
            let selection = Selection::Prefix(service::prefix(name));
            if list.revision < required && !has_changed_since(&app.node, &selection, list.revision).await {
                list.body = encoder.restamp(&list.body, latest);
                list.revision = latest;
            }
            if list.revision >= required {
                return (Some(list.body.clone()), list.revision);
            }
        }

        let (body, revision) = self.build(app, name, filter, encoder).await;
        *cached = body.clone().map(|body| EncodedList { body, revision, built: Instant::now() });
        let bytes = ENTRY_OVERHEAD + body.as_ref().map_or(0, |body| body.bytes.len());
        self.lists().insert(key, shared.clone(), bytes, self.max_bytes);
        (body, revision)
    }

    /// The number of lists that have been built.
    #[must_use]
    pub fn builds(&self) -> u64 {
        self.builds.load(Ordering::Relaxed)
    }

    async fn build(
        &self,
        app: &App,
        name: &str,
        filter: Filter,
        encoder: impl ListEncoder,
    ) -> (Option<Packed>, Revision) {
        let permit = self.builders.clone().acquire_owned().await;
        self.builds.fetch_add(1, Ordering::Relaxed);
        let rows = read_rows(&app.node, name).await;
        let revision = rows.revision;
        let encode = move || {
            // The thread continues if the request is canceled, so it keeps the permit.
            let _permit = permit;
            MatchingInstances::of_service(rows, &filter).map(|found| encoder.encode(&found, revision))
        };
        (run_blocking(encode).await, revision)
    }

    fn entry(&self, key: &(String, Filter)) -> SharedList {
        let mut lists = self.lists();
        if let Some(shared) = lists.get(key) {
            return shared.clone();
        }
        let shared = SharedList::default();
        lists.insert(key.clone(), shared.clone(), ENTRY_OVERHEAD, self.max_bytes);
        shared
    }

    fn lists(&self) -> MutexGuard<'_, Lru<(String, Filter), SharedList>> {
        self.lists.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
