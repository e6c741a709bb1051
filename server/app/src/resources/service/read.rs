//! Reads services: lists and filters instances, waits until enough are healthy, and picks one to call.

use std::sync::Arc;

use coracle_api::{ErrorCode, Span};
use coracle_raft::runtime::run_blocking;
use coracle_recipes::service::{
    self, Filter, PickRequest, PickResult, Rotation, RotationCounts, Settings, StoredInstance,
};
use coracle_store::{Revision, Selection, Store, View};
use tokio::time::Instant;

use super::{InstanceSnapshot, SERVICES};
use crate::cache::pools::{InstanceRows, read_rows};
use crate::request::objects::{ListNames, ObjectAtRevision, ObjectLister, ReadObject, one_or};
use crate::wait::deferred::Deferred;
use crate::{ApiError, App};

/// The number of services read per batch, and the most instances that are decoded on the serving thread.
const BATCH_SIZE: usize = 64;

/// The instances of a service that match a request's filter.
pub struct MatchingInstances {
    /// Not decoded: a decoded instance with many labels takes twenty times the memory.
    rows: Vec<StoredInstance>,
    /// The removed instances whose overrides are kept. Empty if the request has a filter.
    pub kept: Vec<StoredInstance>,
    /// Whether one of them has no session.
    pub has_permanent: bool,
    /// How many of them are healthy.
    pub healthy: usize,
    /// Too few instances are healthy, so unhealthy ones are in rotation.
    pub degraded: bool,
    /// `None` if the service uses the default settings.
    pub settings: Option<Settings>,
}

/// An instance that passes a filter, apart from its health.
struct InstanceMatch {
    row: StoredInstance,
    class: Option<Rotation>,
    weight: u16,
    is_permanent: bool,
}

impl MatchingInstances {
    /// `None` if the service has no instances, settings or kept overrides.
    pub(crate) fn of_service(taken: InstanceRows, filter: &Filter) -> Option<Self> {
        let exists = !taken.rows.is_empty() || !taken.kept.is_empty() || taken.settings.is_some();
        exists.then(|| Self::of(taken, filter))
    }

    fn of(taken: InstanceRows, filter: &Filter) -> Self {
        let any = Filter { healthy: false, ..filter.clone() };
        let admitted = |row: StoredInstance| {
            let (_, it) = row.read();
            let is_permanent = it.session().is_none();
            any.admits(&it).then_some(InstanceMatch {
                row,
                class: Rotation::of(&it),
                weight: it.weight(),
                is_permanent,
            })
        };
        let mut matches: Vec<_> = taken.rows.into_iter().filter_map(admitted).collect();

        let mut counts = RotationCounts::default();
        for instance in &matches {
            counts.add(instance.class, instance.weight);
        }

        let settings = taken.settings;
        let rotation = counts.rotation(&settings.clone().unwrap_or_default());
        if filter.healthy {
            matches.retain(|it| rotation.includes(it.class));
        }
        let has_permanent = matches.iter().any(|it| it.is_permanent);
        Self {
            rows: matches.into_iter().map(|it| it.row).collect(),
            kept: if filter.is_empty() { taken.kept } else { Vec::new() },
            has_permanent,
            healthy: counts.healthy(),
            degraded: rotation.is_degraded(),
            settings,
        }
    }

    /// The instances with their ids, decoded one at a time.
    pub fn items(&self) -> impl Iterator<Item = (String, service::Instance)> {
        self.rows.iter().map(StoredInstance::read)
    }
}

/// Reads the instances of a service that match a filter. `None` if there is no such service.
pub async fn read(app: &App, name: &str, filter: Filter) -> ObjectAtRevision<Option<MatchingInstances>> {
    let taken = read_rows(&app.node, name).await;
    let revision = taken.revision;
    let is_large = taken.rows.len() + taken.kept.len() > BATCH_SIZE;
    let matching = move || MatchingInstances::of_service(taken, &filter);
    let snapshot = if is_large { run_blocking(matching).await } else { matching() };
    ObjectAtRevision { value: snapshot, revision, is_large }
}

/// Whether a service has so many instances that its readers should share one list.
#[must_use]
pub fn is_large(app: &App, name: &str) -> bool {
    app.node.read(|store| service::read(store.view(), name).instances) > BATCH_SIZE as u64
}

/// Like [`read`], for all services whose names start with `prefix`. Each result is at least as new as the returned
/// revision.
pub async fn all(app: &App, prefix: &str, filter: &Filter) -> (Vec<(String, MatchingInstances)>, Revision) {
    let revision = app.revision();
    let mut found = Vec::new();
    let mut last = None::<String>;

    loop {
        let names = app.node.read(|store| service::names(store.view(), prefix, last.as_deref(), BATCH_SIZE));
        let mut services = Vec::with_capacity(names.len());
        for name in &names {
            services.push((name.clone(), read_rows(&app.node, name).await));
        }

        let filter = filter.clone();
        let filtered = move || {
            let filtered =
                |(name, taken): (String, InstanceRows)| (name, MatchingInstances::of(taken, &filter));
            services.into_iter().map(filtered).collect::<Vec<_>>()
        };
        found.extend(run_blocking(filtered).await);

        if names.len() < BATCH_SIZE {
            return (found, revision);
        }
        last = names.into_iter().next_back();
    }
}

/// A lister for the instances of a service that `shows` accepts, or only for the instance `id`. `render` converts each.
pub fn instances<B>(
    name: String,
    id: Option<String>,
    shows: impl Fn(&service::Instance) -> bool + Send + Sync,
    render: fn(&str, &service::Instance) -> B,
) -> ObjectLister<impl ListNames, impl ReadObject<B>> {
    let of = name.clone();
    let ids = move |view: View<'_>, after: Option<&str>, limit| service::ids(view, &of, after, limit);
    let show = move |view: View<'_>, id: &str| {
        let instance = service::instance(view, &name, id)?;
        shows(&instance).then(|| render(id, &instance))
    };
    ObjectLister { names: one_or(id, ids), read: show, scanned_recipe: None }
}

/// Reads one instance.
///
/// # Errors
/// There is no such instance.
pub async fn instance(app: &App, name: &str, id: &str) -> Result<(InstanceSnapshot, Revision), ApiError> {
    let (found, revision) =
        app.node.read(|store| (service::instance(store.view(), name, id), store.revision()));
    let Some(instance) = found else {
        let error =
            ApiError::new(ErrorCode::InstanceNotFound, format!("no such instance service={name} id={id}"));
        return Err(error.with("service", name).with("id", id).at_revision(revision));
    };
    let valid_for = match (instance.session(), instance.lost) {
        (Some(session), None) => app.remaining_ttls(&[session]).await.first().copied().flatten(),
        _ => None,
    };
    Ok((InstanceSnapshot { instance, valid_for: valid_for.map(Span::from) }, revision))
}

/// Waits until at least `min` healthy instances match a filter. `None` if that has not happened by `end`.
///
/// # Errors
/// The node is shutting down, or has too many waiters.
pub async fn wait(
    app: &App,
    name: &str,
    filter: &Filter,
    min: u64,
    end: Instant,
) -> Result<Deferred<(Option<()>, Revision)>, ApiError> {
    let selection = SERVICES.selection(name)?;
    if (Filter { healthy: false, ..filter.clone() }).is_empty() {
        // The state already has the count for an empty filter.
        let name = name.to_owned();
        let enough = move |store: &Store| {
            let service_state = service::read(store.view(), &name);
            (service_state.up - service_state.ejected >= min).then_some(())
        };
        return Ok(app.wait_until(selection, end, enough).await);
    }

    let query = Arc::new((app.clone(), name.to_owned(), filter.clone()));
    let enough = move || {
        let query = query.clone();
        async move {
            let (app, name, filter) = &*query;
            let (healthy, revision) = app.pools.healthy(&app.node, name, filter).await;
            ((healthy >= min).then_some(()), revision)
        }
    };
    Ok(app.wait_until_async(selection, end, enough).await)
}

/// Picks the instances to call. If there is none and `end` is set, it waits for one until then.
///
/// # Errors
/// There is no healthy instance.
pub async fn pick(
    app: &App,
    name: &str,
    filter: &Filter,
    pick_request: PickRequest,
    end: Option<Instant>,
) -> Result<Deferred<(PickResult, Revision)>, ApiError> {
    let pick_request = Arc::new(pick_request);
    let picked = app.pools.pick(&app.node, name, filter, &pick_request).await;
    let Some(end) = end.filter(|_| picked.0.is_none()) else {
        return Ok(Deferred::Ready(require_candidate(app, name, picked)?));
    };

    let query = Arc::new((app.clone(), name.to_owned(), filter.clone(), pick_request));
    let again = move || {
        let query = query.clone();
        async move {
            let (app, name, filter, pick_request) = &*query;
            app.pools.pick(&app.node, name, filter, pick_request).await
        }
    };
    let deferred = Box::pin(app.wait_until_async(SERVICES.selection(name)?, end, again)).await;

    let app = app.clone();
    let name = name.to_owned();
    deferred.and_then(move |picked| require_candidate(&app, &name, picked))
}

fn require_candidate(
    app: &App,
    name: &str,
    (picked, revision): (Option<PickResult>, Revision),
) -> Result<(PickResult, Revision), ApiError> {
    let Some(picked) = picked else {
        app.count_rejection(ErrorCode::NoHealthyInstance);
        let error = ApiError::new(
            ErrorCode::NoHealthyInstance,
            format!("the service has no healthy instance that matches the request service={name}"),
        );
        return Err(error.with("service", name).at_revision(revision));
    };
    Ok((picked, revision))
}

/// The `service_not_found` error.
#[must_use]
pub fn not_found(name: &str) -> ApiError {
    let detail = format!("the service has neither instances nor settings service={name}");
    ApiError::new(ErrorCode::ServiceNotFound, detail).with("service", name)
}

/// What to watch for one instance.
#[must_use]
pub fn instance_selection(name: &str, id: &str) -> Selection {
    Selection::Key(service::key(name, id))
}
