//! Handlers that read services: filter and watch instances, wait until enough are healthy, and serve Prometheus
//! discovery.

use coracle_api as api;
use coracle_app::App;
use coracle_app::request::objects::ObjectAtRevision;
use coracle_app::request::read::Freshness;
use coracle_app::resources::service::{self as app, SERVICES, ServiceOverview};
use coracle_app::stream::watch::ServiceProtection;
use coracle_app::wait::deferred::Deferred;
use coracle_raft::runtime::run_blocking;
use coracle_recipes::service::{Filter, MAX_INSTANCES};
use coracle_store::{Event, Revision, Selection};
use http::StatusCode;

use super::parse::filter;
use super::{ID_SEGMENT, body};
use crate::handlers::shared::list::Pagination;
use crate::handlers::shared::objects::ResourceReader;
use crate::handlers::shared::watch;
use crate::request::call::HttpCall;
use crate::request::names::NAME_SEGMENT;
use crate::request::read::ResponseFormat;
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::respond;

static OBJECTS: ResourceReader<ServiceOverview, api::ServiceV2> =
    ResourceReader { resource: &SERVICES, to_json: body::service, sessions: None };

/// `GET /v1/services`
pub async fn list(mut call: HttpCall) -> HandlerResult {
    if !call.query.take_if_equal("format", b"prometheus") {
        return OBJECTS.list(call).await;
    }
    let prefix = call.prefix()?.unwrap_or_default();
    let filter = filter(&mut call, true)?;
    if let Some(revision) = call.prepare_read(SERVICES.selection_under(&prefix)?).await? {
        return Ok(respond::not_modified(revision));
    }
    let (services, revision) = app::all(&call.state, &prefix, &filter).await;
    Ok(run_blocking(move || respond::json(StatusCode::OK, revision, &super::prometheus::groups(&services)))
        .await)
}

/// The parameters of a read of one service.
struct ServiceReadParams {
    name: String,
    filter: Filter,
    for_prometheus: bool,
}

/// `GET /v1/services/{name}`: with `min`, waits until that many instances are healthy, and returns 304 on timeout.
pub async fn show(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let filter = filter(&mut call, true)?;
    let selection = SERVICES.selection(&name)?;
    if let Some(watch_params) = watch::parse_if_requested(&mut call)? {
        return watch::open(call, watch_params, service_scope(selection, name, filter)).await;
    }
    let params =
        ServiceReadParams { name, filter, for_prometheus: call.query.take_if_equal("format", b"prometheus") };
    let Some(min) = call.query.number("min", 1..=MAX_INSTANCES)? else {
        return match call.prepare_read(selection).await? {
            Some(revision) => Ok(respond::not_modified(revision)),
            None => service_response(&call.state, params).await,
        };
    };
    let wait = call.wait()?.ok_or_else(|| bad_query("min", "requires wait"))?;
    call.format(&[("json", ResponseFormat::Json)])?;
    call.query.finish()?;
    call.await_freshness(&selection, Freshness::default()).await?;
    let (app, end) = (call.state.app.clone(), call.received + wait.as_duration());
    match app::wait(&app, &params.name, &params.filter, min, end).await? {
        Deferred::Ready(found) => wait_response(&app, params, found).await,
        Deferred::Pending(found) => {
            Ok(respond::defer(async move { wait_response(&app, params, found.await?).await }))
        }
    }
}

async fn wait_response(
    app: &App,
    params: ServiceReadParams,
    (found, revision): (Option<()>, Revision),
) -> HandlerResult {
    match found {
        Some(()) => service_response(app, params).await,
        None => Ok(respond::not_modified(revision)),
    }
}

async fn service_response(app: &App, params: ServiceReadParams) -> HandlerResult {
    let ServiceReadParams { name, filter, for_prometheus } = params;
    let ObjectAtRevision { value: snapshot, revision, is_large: is_crowd } =
        app::read(app, &name, filter).await;
    let dns_name = coracle_app::dns::service_name(app, &name);
    let json = move || match snapshot {
        // Return an empty list for an unknown service, because Prometheus keeps its old targets after an error.
        _ if for_prometheus => {
            let service = snapshot.map(|instances| (name, instances));
            Ok(respond::json(StatusCode::OK, revision, &super::prometheus::groups(service.as_slice())))
        }
        Some(instances) => Ok(respond::json(
            StatusCode::OK,
            revision,
            &body::instances(name, dns_name, &instances, revision),
        )),
        None => Err(app::not_found(&name).at_revision(revision).into()),
    };
    if is_crowd { run_blocking(json).await } else { json() }
}

/// `GET /v1/services/{name}/instances`
pub async fn instances(mut call: HttpCall) -> HandlerResult {
    let name = call.name(NAME_SEGMENT)?;
    let selection = SERVICES.selection(&name)?;
    if let Some(watch_params) = watch::parse_if_requested(&mut call)? {
        return watch::open(call, watch_params, service_scope(selection, name, Filter::default())).await;
    }
    let pagination = Pagination::parse(&mut call, &[b"services", name.as_bytes(), b"instances"])?;
    if let Some(unchanged) = pagination.prepare_read(&mut call, selection).await? {
        return Ok(unchanged);
    }
    let instances = app::instances(name, None, |_| true, body::instance);
    Ok(pagination.page(&call, &instances).await?.into_response())
}

/// `GET /v1/services/{name}/instances/{id}`
pub async fn instance(mut call: HttpCall) -> HandlerResult {
    let (name, id) = (call.name(NAME_SEGMENT)?, call.name(ID_SEGMENT)?);
    let selection = app::instance_selection(&name, &id);
    if let Some(watch_params) = watch::parse_if_requested(&mut call)? {
        return watch::open(call, watch_params, instance_scope(selection, name, id)).await;
    }
    if let Some(revision) = call.prepare_read(selection).await? {
        return Ok(respond::not_modified(revision));
    }
    let (snapshot, revision) = app::instance(&call.state, &name, &id).await?;
    Ok(respond::json(StatusCode::OK, revision, &body::instance_with_validity(&id, &snapshot)))
}

/// Builds the watch scope for the instances of a service. An event with a `value` gives the instance's new state. An
/// event without one means that the instance is gone or no longer matches the filter.
fn service_scope(selection: Selection, name: String, filter: Filter) -> watch::HttpWatchScope {
    let protection = ServiceProtection::new(name.clone(), filter);
    let (for_snapshots, for_events) = (protection.clone(), protection.clone());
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
