//! Caches the decoded instances of each queried service, so that a query neither decodes nor locks the state.
//!
//! A service is read again at the first query after it has changed. Services without instances are not cached, so
//! queries for made-up names cannot fill the cache.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coracle_raft::node::{Node, Watch};
use coracle_raft::runtime;
use coracle_recipes::service::{self, Rotation, RotationCounts, Settings, StoredInstance};
use coracle_store::Selection;
use futures::FutureExt;
use tokio::time::Instant;

use super::{Endpoints, Host, Selector, Target};
use crate::cache::pools::read_rows;

/// The maximum number of cached services. The least recently used one is evicted.
const MAX_SERVICES: usize = 4096;
/// A service is evicted after this long without a query. Only a query would notice that it has been deleted.
const MAX_UNUSED: Duration = Duration::from_mins(5);
/// The maximum number of cached results per service.
const MAX_RESULTS: usize = 32;
/// A service with up to this many instances is decoded and filtered on the serving thread, and is read again
/// after every change.
const SMALL_SERVICE: usize = 256;
/// A larger service is not read again for this long per instance, about ten times what reading takes. That bounds the
/// CPU time that a service with constant changes can use, and is half a second for the largest one.
const REUSE_PER_INSTANCE: Duration = Duration::from_micros(25);

#[derive(Default)]
pub struct ServiceCache(Mutex<BTreeMap<String, (SharedService, Instant)>>);

type SharedService = Arc<tokio::sync::Mutex<CachedService>>;

#[derive(Default)]
struct CachedService {
    /// Reports changes since `instances` was read. `None` if it must be read.
    watch: Option<Watch>,
    reuse_until: Option<Instant>,
    instances: Arc<Instances>,
    results: BTreeMap<Selector, Arc<Endpoints>>,
}

#[derive(Default)]
struct Instances {
    settings: Settings,
    /// Sorted by ID.
    all: Vec<CachedInstance>,
    /// The names in the `ports` of any instance.
    port_names: BTreeSet<Box<str>>,
}

/// What DNS needs of an instance.
struct CachedInstance {
    host: Option<Host>,
    port: u16,
    ports: Vec<(Box<str>, u16)>,
    weight: u16,
    zone: Box<str>,
    tags: Vec<Box<str>>,
    class: Option<Rotation>,
}

impl ServiceCache {
    pub async fn lookup(&self, node: &Node, name: &str, selector: &Selector) -> Arc<Endpoints> {
        let Some(shared) = self.find_or_insert(node, name) else { return Arc::default() };
        let mut cached = shared.lock().await;
        if cached.is_outdated() {
            Box::pin(cached.read(node, name)).await;
            if cached.instances.all.is_empty() {
                self.services().remove(name);
            }
        }

        let selector = cached.instances.simplify(selector);
        if let Some(result) = cached.results.get(&selector) {
            return result.clone();
        }

        let instances = cached.instances.clone();
        let owned = selector.clone();
        let result = Arc::new(compute(instances.all.len(), move || instances.select(&owned)).await);
        if cached.results.len() >= MAX_RESULTS {
            // The result without a filter sorts first, so it stays.
            cached.results.pop_last();
        }
        cached.results.insert(selector, result.clone());
        result
    }

    pub fn evict_unused(&self, now: Instant) {
        let is_unused = |_: &String, (_, used): &mut (SharedService, Instant)| *used + MAX_UNUSED <= now;
        let evicted: Vec<_> = self.services().extract_if(.., is_unused).collect();
        // Freeing a large service takes milliseconds, so it happens after the lock is released.
        drop(evicted);
    }

    /// Returns `None` if the service is not cached and has no instances.
    fn find_or_insert(&self, node: &Node, name: &str) -> Option<SharedService> {
        if let Some((shared, used)) = self.services().get_mut(name) {
            *used = Instant::now();
            return Some(shared.clone());
        }
        node.read(|store| service::instances(store.view(), name, None).next())?;
        let mut services = self.services();
        if services.len() >= MAX_SERVICES
            && let Some(oldest) =
                services.iter().min_by_key(|(_, (_, used))| *used).map(|(name, _)| name.clone())
        {
            services.remove(&oldest);
        }
        Some(services.entry(name.to_owned()).or_insert_with(|| (Arc::default(), Instant::now())).0.clone())
    }

    fn services(&self) -> MutexGuard<'_, BTreeMap<String, (SharedService, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CachedService {
    fn is_outdated(&mut self) -> bool {
        if self.reuse_until.is_none_or(|end| end <= Instant::now()) {
            // A watch reports a change only once. Dropping it keeps the service outdated if the read is canceled.
            self.watch.take_if(|watch| watch.changed().now_or_never().is_some());
        }
        self.watch.is_none()
    }

    async fn read(&mut self, node: &Node, name: &str) {
        let watch = node.watch(Selection::Prefix(service::prefix(name)));
        let stored = read_rows(node, name).await;
        let count = stored.rows.len();
        let decode = move || {
            let all = stored.rows.iter().map(CachedInstance::decode).collect();
            Instances::new(stored.settings.unwrap_or_default(), all)
        };
        let instances = Arc::new(compute(count, decode).await);
        let reuse = REUSE_PER_INSTANCE * u32::try_from(count).unwrap_or(u32::MAX);
        let reuse_until = (count > SMALL_SERVICE).then(|| Instant::now() + reuse);
        *self = Self { watch: Some(watch), reuse_until, instances, results: BTreeMap::new() };
    }
}

/// Runs `work` over this many instances, on another thread if it would delay other requests.
async fn compute<T: Send + 'static>(instances: usize, work: impl FnOnce() -> T + Send + 'static) -> T {
    if instances > SMALL_SERVICE { runtime::run_blocking(work).await } else { work() }
}

impl Instances {
    fn new(settings: Settings, all: Vec<CachedInstance>) -> Self {
        let port_names = all.iter().flat_map(|it| &it.ports).map(|(name, _)| name.clone()).collect();
        Self { settings, all, port_names }
    }

    /// Gives selectors with the same meaning the same cached result. Otherwise each query with a made-up port name would
    /// build the list of all instances again, while the service's other queries wait.
    fn simplify(&self, selector: &Selector) -> Selector {
        let mut selector = selector.clone();
        selector.port_name.take_if(|name| !self.port_names.contains(name.as_str()));
        selector.tags.sort_unstable();
        selector.tags.dedup();
        selector
    }

    fn select(&self, selector: &Selector) -> Endpoints {
        let matching: Vec<_> = self.all.iter().filter(|it| it.matches(selector)).collect();
        let mut counts = RotationCounts::default();
        for instance in &matching {
            counts.add(instance.class, instance.weight);
        }

        let rotation = counts.rotation(&self.settings);
        matching
            .into_iter()
            .filter(|it| it.weight > 0 && rotation.includes(it.class))
            .filter_map(|it| it.target(selector.port_name.as_deref()))
            .collect()
    }
}

impl CachedInstance {
    fn decode(row: &StoredInstance) -> Self {
        let (_, instance) = row.read();
        let class = Rotation::of(&instance);
        let weight = instance.weight();
        let description = instance.description;
        Self {
            host: Host::of(&description),
            port: description.port,
            ports: description.ports.into_iter().collect(),
            weight,
            zone: description.zone,
            tags: description.tags,
            class,
        }
    }

    fn matches(&self, selector: &Selector) -> bool {
        selector.zone.as_deref().is_none_or(|zone| zone == &*self.zone)
            && selector.tags.iter().all(|tag| self.tags.iter().any(|own| **own == **tag))
    }

    fn target(&self, port_name: Option<&str>) -> Option<Target> {
        let named = self.ports.iter().find(|(name, _)| Some(&**name) == port_name);
        let port = named.map_or(self.port, |(_, port)| *port);
        Some(Target { host: self.host.clone()?, port, weight: self.weight })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_port_names_and_repeated_tags_share_a_result() {
        let instance = CachedInstance {
            host: None,
            port: 80,
            ports: vec![("grpc".into(), 90)],
            weight: 1,
            zone: "".into(),
            tags: Vec::new(),
            class: Some(Rotation::Healthy),
        };
        let instances = Instances::new(Settings::default(), vec![instance]);
        let selector = |port: Option<&str>, tags: &[&str]| Selector {
            tags: tags.iter().map(|&tag| tag.to_owned()).collect(),
            zone: None,
            port_name: port.map(Into::into),
        };
        assert_eq!(instances.simplify(&selector(Some("x7"), &["b", "a", "b"])), selector(None, &["a", "b"]));
        assert_eq!(instances.simplify(&selector(Some("grpc"), &[])), selector(Some("grpc"), &[]));
    }

    #[test]
    fn only_unused_services_are_evicted() {
        let cache = ServiceCache::default();
        let start = Instant::now();
        for (name, used) in [("old", start), ("recent", start + Duration::from_secs(1))] {
            cache.services().insert(name.to_owned(), (Arc::default(), used));
        }
        cache.evict_unused(start + MAX_UNUSED);
        assert_eq!(cache.services().keys().collect::<Vec<_>>(), ["recent"]);
    }
}
