//! Handler for a request that renews several sessions and service instances. Each has its own access check and result.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::response::IntoResponse;
use bytes::Bytes;
use coracle_api::{InstanceRenewal, MAX_RENEWALS, RenewalResults, Renewals, Retry, SessionRenewal};
use coracle_app::auth::AuthRequirement;
use coracle_app::resources::{service as services, session as sessions};
use coracle_recipes::auth;
use coracle_recipes::service::{self, InstanceRef, InstanceUpdate};
use coracle_store::auth::SessionAccess;
use coracle_store::command::UpdateSession;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use http::HeaderMap;
use tokio::time::{Instant, timeout};

use crate::endpoint::operation::SchemaOf;
use crate::handlers::prelude::*;
use crate::handlers::queues::bounds::check_size;
use crate::middleware::part;
use crate::request::body::{BodyKind, Payload};
use crate::request::extract::WithBody;
use crate::request::{body, names};
use crate::response::combined::write_results;

/// The most memory of one renewal while it waits for the leader, with its result.
const RENEWAL_BYTES: usize = 8 * 1024;
/// The shortest wait for a further result, once a renewal has succeeded.
const MIN_PATIENCE: Duration = Duration::from_millis(250);

enum Renewal {
    Session(SessionRenewal),
    Instance(InstanceRenewal),
}

pub fn routes() -> Routes {
    vec![
        Endpoint::post("/v1/renewals", renew_all, Authenticated)
            .operation_id("sessions.renew_all")
            .summary("Renew several sessions and service instances.")
            .description(
                "Each has the result and needs the permission of its single renewal. One that takes much longer \
                 than the others fails with `overloaded`. If none is renewed because the node is unavailable, \
                 the whole request fails.",
            )
            .required_body(r#"{"sessions":[{"id":"7587d8aa00000001","after":0}]}"#)
            .urgency(Urgency::Vital)
            .exposing_state()
            .problems(&[ErrorCode::TooLarge]),
    ]
}

impl Payload for Renewals {
    const KIND: BodyKind = BodyKind::Json;
    const SCHEMA: Option<SchemaOf> = JsonPayload::<Self>::SCHEMA;

    fn parse(bytes: &Bytes, headers: &HeaderMap, call: &Context) -> HandlerResult<Self> {
        JsonPayload::parse(bytes, headers, call).map(|JsonPayload(renewals)| renewals)
    }

    fn is_repeatable(&self) -> bool {
        true
    }
}

async fn renew_all(WithBody(mut call, wanted): WithBody<Renewals>) -> ApiResult<RenewalResults> {
    check(&wanted)?;
    let Renewals { sessions, instances, .. } = wanted;
    let session_count = sessions.len();
    let renewals = sessions.into_iter().map(Renewal::Session);
    let renewals: Vec<_> = renewals.chain(instances.into_iter().map(Renewal::Instance)).collect();

    body::reserve_more(&mut call, renewals.len() * RENEWAL_BYTES)?;
    let mut results = run(&call, renewals).await;

    // The client must fail over, as after a single renewal.
    if results.iter().all(Result::is_err)
        && let Some(index) = results.iter().position(is_unavailable)
    {
        results.swap_remove(index)?;
    }

    let mut responses = results.into_iter().map(|result| part::finish(&call, result));
    let mut out = br#"{"sessions":"#.to_vec();
    write_results(&mut out, responses.by_ref().take(session_count));
    out.extend_from_slice(br#","instances":"#);
    write_results(&mut out, responses);
    out.push(b'}');
    Ok(Reply::hand_written(call.state.revision(), out))
}

/// A repeated session would multiply the size of the response.
fn check(Renewals { sessions, instances, .. }: &Renewals) -> HandlerResult<()> {
    let count = sessions.len() + instances.len();
    if count == 0 {
        return Err(bad_body("must have a session or an instance"));
    }
    check_size("renewals", count, MAX_RENEWALS as u64)?;

    let sessions: BTreeSet<_> = sessions.iter().map(|it| it.id.value()).collect();
    let instances: BTreeSet<_> = instances.iter().map(|it| (&it.service, &it.id, it.generation)).collect();
    if sessions.len() + instances.len() < count {
        return Err(bad_body("must not have the same session or instance twice"));
    }
    Ok(())
}

fn is_unavailable(result: &HandlerResult<Response>) -> bool {
    result.as_ref().is_err_and(|HttpError(problem)| problem.retry == Retry::OtherNode)
}

/// Returns the results in order. A renewal that waits for a disk does not hold back the others.
async fn run(call: &Context, renewals: Vec<Renewal>) -> Vec<HandlerResult<Response>> {
    let started = Instant::now();
    let mut results: Vec<_> = renewals.iter().map(|_| None).collect();
    let mut running: FuturesUnordered<_> = (renewals.into_iter().enumerate())
        .map(|(index, renewal)| async move { (index, renew(call, renewal).await) })
        .collect();

    let mut patience = None;
    while let Ok(Some((index, result))) = timeout(patience.unwrap_or(Duration::MAX), running.next()).await {
        if result.is_ok() {
            patience.get_or_insert(MIN_PATIENCE.max(2 * started.elapsed()));
        }
        results[index] = Some(result);
    }

    let late = || {
        let error =
            ApiError::new(ErrorCode::Overloaded, "the renewal took longer than the others; repeat it");
        Err(error.with_unknown_effect().into())
    };
    results.into_iter().map(|result| result.unwrap_or_else(late)).collect()
}

async fn renew(call: &Context, renewal: Renewal) -> HandlerResult<Response> {
    match renewal {
        Renewal::Session(session) => renew_session(call, session).await,
        Renewal::Instance(instance) => Box::pin(renew_instance(call, instance)).await,
    }
}

async fn renew_session(call: &Context, renewal: SessionRenewal) -> HandlerResult<Response> {
    let id = SessionId(renewal.id.value());
    call.auth.authorize(&call.state, AuthRequirement::Session(id, SessionAccess::Renew)).await?;

    let update = UpdateSession { id, progress: None, note: None, meta: None };
    let renewed = sessions::renew(&call.state, call.plain_caller(), update, Revision(renewal.after)).await?;
    Ok(super::body::renewed(renewed).into_response())
}

async fn renew_instance(call: &Context, renewal: InstanceRenewal) -> HandlerResult<Response> {
    let name = names::object(&call.state, service::NAME, &renewal.service)
        .map_err(|detail| bad_body(format!("service: {detail}")))?;
    let id = names::part(&call.state, service::NAME, (&name, &renewal.id))
        .map_err(|detail| bad_body(format!("id: {detail}")))?;
    for verb in [Verb::Write, Verb::Read] {
        call.auth.authorize(&call.state, verb.on(auth::object(service::RESOURCE_TYPE, &name))).await?;
    }

    let named =
        InstanceRef { service: name.into(), id: id.into(), generation: renewal.generation.map(Revision) };
    let news = InstanceUpdate { status: None, weight: None, load: None, note: None };
    let done = services::renew(&call.state, call.plain_caller(), &named, news).await?;
    Ok(Reply::written(&done, &crate::handlers::services::body::renewed(&done.outcome)).into_response())
}
