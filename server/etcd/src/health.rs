//! etcd's HTTP health endpoints: `/health`, `/livez/NAME` and `/readyz/NAME`.

use coracle_app::cluster::{health, member};
use coracle_app::{App, etcd};
use http::{StatusCode, Uri};
use serde_json::json;

use crate::gateway::JSON;
use crate::http_message::{Response, full_response};
use crate::services::maintenance::alarms;

const TEXT: &str = "text/plain; charset=utf-8";

/// `GET /health`. Runs the checks of `/readyz`, or those of `/livez` with `serializable=true`. An active alarm also
/// fails it, unless `exclude=` names the alarm.
pub async fn health(app: &App, uri: &Uri) -> Response {
    let has = |pair: &str| uri.query().is_some_and(|query| query.split('&').any(|given| given == pair));
    let checks = if has("serializable=true") {
        health::liveness(app)
    } else {
        health::readiness(app, app.deadline()).await
    };
    let alarm = alarms(app).into_iter().find(|(_, name)| !has(&format!("exclude={name}")));
    // These two checks are reported as alarms.
    let mut others = checks.into_iter().filter(|(name, _)| !["space", "hash"].contains(name));
    // The endpoint needs no credentials, so with authentication enabled it reveals only the name of the failed check.
    let update = |(name, wrong): (&str, Option<String>)| {
        wrong.map(|it| if app.is_auth_enabled() { name.to_owned() } else { it })
    };
    report(alarm.map(|(_, name)| format!("ALARM {name}")).or_else(|| others.find_map(update)))
}

/// The response of `/health`, with the reason why the node is unhealthy.
pub fn report(reason: Option<String>) -> Response {
    let status = if reason.is_some() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
    let body = json!({"health": reason.is_none().to_string(), "reason": reason.unwrap_or_default()});
    full_response(status, JSON, body.to_string())
}

/// `GET /livez/NAME`, `GET /readyz/NAME`: one check, by etcd's name or by Coracle's.
pub async fn single_check(app: &App, uri: &Uri) -> Response {
    let (probe, name) = uri.path()[1..].split_once('/').unwrap_or_default();
    let checks = match (probe, etcd::health_check(name)) {
        ("livez", _) | (_, "stopped") => health::liveness(app),
        (_, "non_learner") => {
            let is_voter = member::read(app, app.id()).is_ok_and(|own| own.voter);
            vec![("non_learner", (!is_voter).then(|| "this member is not a voter".to_owned()))]
        }
        _ => health::readiness(app, app.deadline()).await,
    };
    let is_verbose = uri.query().is_some_and(|query| query.split('&').any(|it| it.starts_with("verbose")));
    let (status, text) = match checks.into_iter().find(|(known, _)| *known == etcd::health_check(name)) {
        None => (StatusCode::NOT_FOUND, format!("no such check; /{probe}?verbose lists the checks\n")),
        Some((_, None)) if is_verbose => (StatusCode::OK, format!("[+]{name} ok\nok\n")),
        Some((_, None)) => (StatusCode::OK, "ok\n".to_owned()),
        Some((_, Some(why))) => (StatusCode::SERVICE_UNAVAILABLE, format!("[-]{name} failed: {why}\n")),
    };
    full_response(status, TEXT, text)
}
