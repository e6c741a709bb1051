//! Handlers that read services: filter and watch instances, wait until enough are healthy, and serve Prometheus
//! discovery.

use coracle_app::App;
use coracle_app::request::objects::ObjectAtRevision;
use coracle_app::resources::service::{self as app, ListEncoder, SERVICES, ServiceOverview};
use coracle_app::stream::watch::ServiceProtection;
use coracle_app::wait::deferred::Deferred;
use coracle_raft::runtime::run_blocking;
use coracle_recipes::service::{Filter, MAX_INSTANCES};
use coracle_store::{Event, Selection};

use super::parse::{InstanceFilter, ZONE};
use super::{InstancePath, body, filter_hints, prometheus};
use crate::handlers::prelude::*;
use crate::handlers::shared::filter::FilterParams;
use crate::handlers::shared::list::{PageParams, Pagination};
use crate::handlers::shared::objects::PREFIX;
use crate::request::read::formats;

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/services", list, Object(Verb::Read))
            .summary("List services.")
            .description(
                "`format=prometheus` returns the instances of all services for Prometheus HTTP service \
                 discovery, and accepts the instance filters.",
            )
            .param_description(
                "attention",
                "Include only services that cannot be picked, or have an instance that is not healthy or \
                 is ejected.",
            )
            .warning()
            .watches::<api::ServiceInfo>(),
        Endpoint::get("/v1/services/{name}", show, Object(Verb::Read))
            .summary("Get the instances of a service.")
            .description(
                "`format=prometheus` returns them for Prometheus HTTP service discovery. An unknown \
                 service then gives an empty list.",
            )
            .warning()
            .watches::<api::InstanceInfo>()
            .problems(&[ErrorCode::ServiceNotFound]),
        Endpoint::get("/v1/services/{name}/instances", instances, Object(Verb::Read))
            .summary("List the instances of a service in pages.")
            .watches::<api::InstanceInfo>(),
        Endpoint::get("/v1/services/{name}/instances/{id}", instance, Object(Verb::Read))
            .summary("Get an instance.")
            .watches::<api::InstanceInfo>()
            .problems(&[ErrorCode::InstanceNotFound]),
    ]
}

static OBJECTS: ResourceReader<ServiceOverview, api::ServiceInfo> =
    ResourceReader { resource: &SERVICES, to_json: body::service, sessions: None };

/// A page of services, or Prometheus targets with `format=prometheus`.
#[derive(schemars::JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
#[allow(dead_code, reason = "for its schema only")]
pub enum Listed {
    Services(api::ResultPage<api::ServiceInfo>),
    Prometheus(Vec<api::PrometheusGroup>),
}

/// A service's instances, or Prometheus targets with `format=prometheus`.
#[derive(schemars::JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
#[allow(dead_code, reason = "for its schema only")]
pub enum One {
    Instances(api::InstanceList),
    Prometheus(Vec<api::PrometheusGroup>),
}

fn is_for_prometheus(input: &Input<'_>) -> bool {
    input.query.peek("format").is_some_and(|format| format == "prometheus")
}

const PROMETHEUS: Param = formats(&["json", "prometheus"]).when(is_for_prometheus);
const UNLESS_PROMETHEUS: Param = param().when(|input| !is_for_prometheus(input));

params! {
    struct ListServicesParams {
        prefix: Box<str> = PREFIX,
        filter: FilterParams = UNLESS_PROMETHEUS,
        targets: Option<TargetParams> = param().when(is_for_prometheus).requires("format=prometheus"),
        page: PageParams = param().when(|input| !input.is_watch && !is_for_prometheus(input)),
        mode: ReadOrWatch = UNLESS_PROMETHEUS,
        read: ReadOptions = param().when(is_for_prometheus),
    }

    /// Only the format of Prometheus lists instances.
    struct TargetParams {
        _format: Format = PROMETHEUS,
        filter: InstanceFilter,
        zone: Option<Box<str>> = ZONE,
    }
}

async fn list(QueryParams(params): QueryParams<ListServicesParams>, mut call: Call) -> ApiResult<Listed> {
    let ListServicesParams { prefix, filter, targets, page, mode, read } = params;
    let Some(targets) = targets else {
        let listed = OBJECTS.list(QueryParams(ListParams { prefix, filter, page, mode }), call).await?;
        return Ok(listed.widen(Listed::Services));
    };
    let prefix = call.name_prefix(&prefix);
    let filter = targets.filter.in_zone(targets.zone);
    if let Some(unchanged) = call.prepare_read(SERVICES.selection_under(&prefix)?, read).await? {
        return Ok(unchanged.into());
    }
    let (services, revision) = app::all(&call.state, &prefix, &filter).await;
    let is_empty = services.iter().all(|(_, found)| found.items().next().is_none());
    let hint = filter_hints::mistake(&filter).filter(|_| is_empty);
    let reply = run_blocking(move || prometheus::groups(revision, &services)).await;
    Ok(reply.header(respond::WARNING, hint).widen(Listed::Prometheus))
}

/// The parameters of a read of one service.
struct ServiceReadParams {
    name: String,
    filter: Filter,
    for_prometheus: bool,
}

params! { struct ShowParams {
    filter: InstanceFilter,
    zone: Option<Box<str>> = ZONE,
    /// Wait until this many instances are healthy. Returns 304 on timeout.
    min: Option<u64> = number(1, MAX_INSTANCES).when(|input| !input.is_watch).requires("wait=0"),
    format: Format = PROMETHEUS.when(|input| !input.is_watch && is_for_prometheus(input)),
    mode: watch::ReadOrAwait,
}}

async fn show(
    PathParams(name): PathParams<String>,
    QueryParams(params): QueryParams<ShowParams>,
    mut call: Call,
) -> ApiResult<One> {
    let ShowParams { filter, zone, min, format, mode: watch::ReadOrAwait { mode, wait, .. } } = params;
    let filter = filter.in_zone(zone);
    let selection = SERVICES.selection(&name)?;
    if let Some(watch) = mode.watch {
        let hint = hint_if_unmatched(&call.state, &name, &filter).await;
        let stream = watch::open(call, watch, service_scope(selection, name, filter)).await?;
        return Ok(Reply::from(stream).header(respond::WARNING, hint));
    }

    let params = ServiceReadParams { name, filter, for_prometheus: format.0 == "prometheus" };
    let Some(min) = min else {
        return match call.prepare_read(selection, mode.read).await? {
            Some(unchanged) => Ok(unchanged.into()),
            None => service_response(&call.state, params).await,
        };
    };

    let wait = wait.ok_or_else(|| bad_query("min", "requires wait"))?;
    call.await_freshness(&selection, Freshness::default()).await?;
    let app = call.state.app.clone();
    let end = call.received + wait.as_duration();
    let deferred = app::wait(&app, &params.name, &params.filter, min, end).await?;

    let answer = move |(found, revision): (Option<()>, Revision)| async move {
        if found.is_some() {
            return service_response(&app, params).await;
        }
        let hint = hint_if_unmatched(&app, &params.name, &params.filter).await;
        Ok(Reply::from(respond::not_modified(revision)).header(respond::WARNING, hint))
    };
    match deferred {
        Deferred::Ready(found) => answer(found).await,
        Deferred::Pending(found) => Ok(Reply::later(async move {
            let found = found.await?;
            answer(found).await
        })),
    }
}

/// Returns the warning for a response that has no field for one. It reads the service only if the filter looks mistaken.
async fn hint_if_unmatched(app: &App, name: &str, filter: &Filter) -> Option<String> {
    let hint = filter_hints::mistake(filter)?;
    let found = Box::pin(app::read(app, name, filter.clone())).await.value;
    found.is_none_or(|found| found.items().next().is_none()).then_some(hint)
}

async fn service_response(app: &App, params: ServiceReadParams) -> ApiResult<One> {
    let ServiceReadParams { name, filter, for_prometheus } = params;
    if for_prometheus {
        let hint = hint_if_unmatched(app, &name, &filter).await;
        let ObjectAtRevision { value, revision, is_large } = app::read(app, &name, filter).await;
        // Return an empty list for an unknown service, because Prometheus keeps its old targets after an error.
        let json = move || prometheus::groups(revision, value.map(|found| (name, found)).as_slice());
        let reply = if is_large { run_blocking(json).await } else { json() };
        return Ok(reply.header(respond::WARNING, hint).widen(One::Prometheus));
    }
    let dns_name = coracle_app::dns::service_name(app, &name);
    let encoder = body::InstanceListEncoder {
        name: name.clone(),
        dns_name,
        hint_if_empty: filter_hints::for_empty(&filter),
    };
    let (list, revision) = if app::is_large(app, &name) {
        Box::pin(app.service_lists.get(app, &name, filter, encoder)).await
    } else {
        let ObjectAtRevision { value, revision, .. } = app::read(app, &name, filter).await;
        (value.map(|found| encoder.encode(&found, revision)), revision)
    };
    let list = list.ok_or_else(|| app::not_found(&name).at_revision(revision))?;
    Ok(body::instances(revision, list).widen(One::Instances))
}

params! { struct InstancesParams {
    page: PageParams = UNLESS_WATCH,
    mode: ReadOrWatch,
}}

async fn instances(
    PathParams(name): PathParams<String>,
    QueryParams(InstancesParams { page, mode }): QueryParams<InstancesParams>,
    mut call: Call,
) -> ApiResult<api::Page<api::InstanceInfo>> {
    let selection = SERVICES.selection(&name)?;
    if let Some(watch) = mode.watch {
        return watch::open(call, watch, service_scope(selection, name, Filter::default()))
            .await
            .map(Reply::from);
    }
    let pagination = Pagination::new(page, &[b"services", name.as_bytes(), b"instances"])?;
    if let Some(unchanged) = pagination.prepare_read(&mut call, selection, mode.read).await? {
        return Ok(unchanged.into());
    }
    let instances = app::instances(name, None, |_| true, body::instance);
    Ok(pagination.page(&call, &instances).await?.unfiltered_reply())
}

async fn instance(
    PathParams(InstancePath(name, id)): PathParams<InstancePath>,
    QueryParams(mode): QueryParams<ReadOrWatch>,
    mut call: Call,
) -> ApiResult<api::InstanceInfo> {
    let selection = app::instance_selection(&name, &id);
    if let Some(watch) = mode.watch {
        return watch::open(call, watch, instance_scope(selection, name, id)).await.map(Reply::from);
    }
    if let Some(unchanged) = call.prepare_read(selection, mode.read).await? {
        return Ok(unchanged.into());
    }
    let (snapshot, revision) = app::instance(&call.state, &name, &id).await?;
    Ok(Reply::read(revision, &body::instance_with_validity(&id, &snapshot)))
}

/// Builds the watch scope for the instances of a service. An event with a `value` gives the instance's new state. An
/// event without one means that the instance is gone or no longer matches the filter.
fn service_scope(selection: Selection, name: String, filter: Filter) -> watch::HttpWatchScope {
    let protection = ServiceProtection::new(name.clone(), filter);
    let for_snapshots = protection.clone();
    let for_events = protection.clone();
    let instances = app::instances(name, None, move |it| for_snapshots.shows(it), body::instance);
    let write_event = move |out: &mut Vec<u8>, event: &Event| body::service_event(out, event, &for_events);
    watch::HttpWatchScope::objects(selection, instances, Box::new(write_event)).with_service(protection)
}

/// Builds the watch scope for one instance.
fn instance_scope(selection: Selection, name: String, id: String) -> watch::HttpWatchScope {
    let instance = app::instances(name, Some(id), |_| true, body::instance);
    let write_event = |out: &mut Vec<u8>, event: &Event| body::instance_event(out, event, |_| true, |_| true);
    watch::HttpWatchScope::objects(selection, instance, Box::new(write_event))
}
