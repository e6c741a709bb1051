//! Handlers that read services: filter and watch instances, wait until enough are healthy, and serve Prometheus
//! discovery.

use coracle_api as api;
use coracle_app::App;
use coracle_app::look::One;
use coracle_app::read::Freshness;
use coracle_app::service::{self as app, SERVICES, Summary};
use coracle_app::soon::Soon;
use coracle_raft::world::aside;
use coracle_recipes::service::{Filter, INSTANCES};
use coracle_store::{Event, Revision, Selection};
use http::StatusCode;

use super::asked::filter;
use super::{ID, body};
use crate::ask::call::Call;
use crate::ask::read::Format;
use crate::forms::list::Listing;
use crate::forms::objects::{NAME, Objects};
use crate::forms::watch;
use crate::say::problem::{Answer, bad_query};
use crate::say::respond;

static OBJECTS: Objects<Summary, api::Service> =
    Objects { family: &SERVICES, say: body::service, sessions: None };

/// `GET /v1/services`
pub async fn list(mut call: Call) -> Answer {
    if !call.query.takes("format", b"prometheus") {
        return OBJECTS.list(call).await;
    }
    let prefix = call.prefix()?.unwrap_or_default();
    let filter = filter(&mut call, true)?;
    if let Some(revision) = call.ready(SERVICES.selection_under(&prefix)?).await? {
        return Ok(respond::not_modified(revision));
    }
    let (services, revision) = app::all(&call.edge, &prefix, &filter).await;
    Ok(aside(move || respond::json(StatusCode::OK, revision, &super::prometheus::groups(&services))).await)
}

/// The parameters of a read of one service.
struct Asked {
    name: String,
    filter: Filter,
    for_prometheus: bool,
}

/// `GET /v1/services/{name}`: with `min`, waits until that many instances are healthy, and returns 304 on timeout.
pub async fn show(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let filter = filter(&mut call, true)?;
    let selection = SERVICES.selection(&name)?;
    if let Some(watching) = watch::asked(&mut call)? {
        return watch::open(call, watching, scope(selection, name, None, filter)).await;
    }
    let asked = Asked { name, filter, for_prometheus: call.query.takes("format", b"prometheus") };
    let Some(min) = call.query.number("min", 1..=INSTANCES)? else {
        return match call.ready(selection).await? {
            Some(revision) => Ok(respond::not_modified(revision)),
            None => answer(&call.edge, asked).await,
        };
    };
    let wait = call.wait()?.ok_or_else(|| bad_query("min", "requires wait"))?;
    call.format(&[("json", Format::Json)])?;
    call.query.done()?;
    call.settle(&selection, Freshness::default()).await?;
    let (app, end) = (call.edge.app.clone(), call.received + wait.as_duration());
    match app::wait(&app, &asked.name, &asked.filter, min, end).await? {
        Soon::Now(found) => waited(&app, asked, found).await,
        Soon::Later(found) => Ok(respond::later(async move { waited(&app, asked, found.await?).await })),
    }
}

async fn waited(app: &App, asked: Asked, (found, revision): (Option<()>, Revision)) -> Answer {
    match found {
        Some(()) => answer(app, asked).await,
        None => Ok(respond::not_modified(revision)),
    }
}

async fn answer(app: &App, asked: Asked) -> Answer {
    let Asked { name, filter, for_prometheus } = asked;
    let One { shown, revision, is_crowd } = app::read(app, &name, filter).await;
    let json = move || match shown {
        // Return an empty list for an unknown service, because Prometheus keeps its old targets after an error.
        _ if for_prometheus => {
            let service = shown.map(|instances| (name, instances));
            Ok(respond::json(StatusCode::OK, revision, &super::prometheus::groups(service.as_slice())))
        }
        Some(instances) => {
            Ok(respond::json(StatusCode::OK, revision, &body::instances(name, &instances, revision)))
        }
        None => Err(app::not_found(&name).at_revision(revision).into()),
    };
    if is_crowd { aside(json).await } else { json() }
}

/// `GET /v1/services/{name}/instances`
pub async fn instances(mut call: Call) -> Answer {
    let name = call.name(NAME)?;
    let selection = SERVICES.selection(&name)?;
    if let Some(watching) = watch::asked(&mut call)? {
        return watch::open(call, watching, scope(selection, name, None, Filter::default())).await;
    }
    let listing = Listing::of(&mut call, &[b"services", name.as_bytes(), b"instances"])?;
    if let Some(unchanged) = listing.ready(&mut call, selection).await? {
        return Ok(unchanged);
    }
    let instances = app::instances(name, None, Filter::default(), body::instance);
    Ok(listing.page(&call, &instances).await?.answer())
}

/// `GET /v1/services/{name}/instances/{id}`
pub async fn instance(mut call: Call) -> Answer {
    let (name, id) = (call.name(NAME)?, call.name(ID)?);
    let selection = app::changes_of(&name, &id);
    if let Some(watching) = watch::asked(&mut call)? {
        return watch::open(call, watching, scope(selection, name, Some(id), Filter::default())).await;
    }
    if let Some(revision) = call.ready(selection).await? {
        return Ok(respond::not_modified(revision));
    }
    let (shown, revision) = app::instance(&call.edge, &name, &id).await?;
    Ok(respond::json(StatusCode::OK, revision, &body::shown(&id, &shown)))
}

/// Builds the watch scope for the instances of a service, or for one of them. An event with a `value` gives the
/// instance's new state. An event without one means that the instance is gone or no longer matches the filter.
fn scope(selection: Selection, name: String, id: Option<String>, filter: Filter) -> watch::Scope {
    let instances = app::instances(name, id, filter.clone(), body::instance);
    let told = move |out: &mut Vec<u8>, event: &Event| body::event(out, event, &filter);
    watch::Scope::family(selection, instances, Box::new(told))
}
