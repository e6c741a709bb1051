//! Handlers for `/v1/sessions`: open, renew, hold and close sessions.

mod body;
pub mod read;
mod renewals;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use coracle_api::ErrorCode::{SessionExpired, SessionNotFound};
use coracle_app::auth::AuthRequirement;
use coracle_app::error::rejection::session_not_found;
use coracle_app::generate_session_id;
use coracle_app::resources::session::{self as app, HeldSession, TTL_DEFAULT};
use coracle_app::stream::hold::{HoldOptions, HoldSession, HoldStream};
use coracle_store::auth::SessionAccess;
use coracle_store::command::{OnExpire, OpenSession, UpdateSession};

use crate::handlers::prelude::*;
use crate::handlers::shared::holds::{self, PreparedHold};
use crate::request::lifetime::{Hold, HoldParams, ON_DISCONNECT, TTL_MAX, TTL_MIN};
use crate::request::read::STREAM_FORMAT;
use crate::response::problem::too_large;
use crate::response::wire;

pub fn group() -> RouteGroup {
    let description = "Lifetimes for keys and claims. If a session is not renewed, everything attached to it ends at \
        once.";
    RouteGroup::new("Sessions", description, &[read::routes, routes, renewals::routes])
}

fn routes() -> Routes {
    vec![
        Endpoint::post("/v1/sessions", open, Authenticated)
            .summary("Open a session.")
            .description(
                "With `hold=true`, the response is a stream that keeps the session alive while the \
                 connection is open.",
            )
            .streams::<api::HoldFrame>("hold=true")
            .statuses(&[201])
            .urgency(Urgency::Claim)
            .problems(&[SessionExpired]),
        Endpoint::delete("/v1/sessions/{id}", close, Authenticated)
            .summary("End a session and everything attached to it.")
            .problems(&[SessionNotFound]),
        Endpoint::post("/v1/sessions/{id}/renew", renew, Permission::Session(SessionAccess::Renew))
            .summary("Renew a session.")
            .description(
                "The response also lists what the session has lost. Pass its `revision` as `after` in the \
                 next renewal. 202 means that the session is renewed, but `progress` may not have been stored.",
            )
            .statuses(&[200, 202])
            .urgency(Urgency::Vital)
            .exposing_state()
            .problems(&[SessionNotFound, SessionExpired]),
        Endpoint::post("/v1/sessions/{id}/hold", hold, Permission::Session(SessionAccess::Renew))
            .summary("Keep a session alive while this connection is open.")
            .streams::<api::HoldFrame>("")
            .urgency(Urgency::Exempt)
            .exposing_state()
            .problems(&[SessionNotFound, SessionExpired]),
    ]
}

const AFTER: Param =
    param().description("The last revision seen. Only what the session lost after it is reported.");

params! {
    /// The name is validated together with the body's.
    struct OpenParams {
        /// How long the session lives without a renewal. Defaults to 15 s. Can be sent in the body instead.
        ttl: Option<Span> = duration(TTL_MIN, TTL_MAX),
        /// Human-readable name of the client. Can be sent in the body instead.
        name: Option<String> = text(0, limits::NAME_BYTES).check(|_| Ok(())),
        hold: HoldParams,
    }
}

async fn open(
    QueryParams(params): QueryParams<OpenParams>,
    Write(call, caller, JsonPayload(body)): Write<JsonPayload<api::SessionCreate>>,
) -> ApiResult<api::SessionCreated> {
    let ttl = query_or_body("ttl", params.ttl, body.ttl)?.unwrap_or(TTL_DEFAULT);
    check_range("ttl", body.ttl, TTL_MIN..=TTL_MAX)?;
    let name = query_or_body("name", params.name, body.name)?.unwrap_or_default();
    if !name.is_empty() {
        check_name(&name).map_err(|detail| bad_body(format!("name: {detail}")))?;
    }
    check_range("stall_after", body.stall_after, TTL_MIN..=TTL_MAX)?;
    check_range("lock_delay", body.lock_delay, Span::ZERO..=wire::span(Millis(limits::LOCK_DELAY_MS)))?;

    let prepared = holds::prepare(&call, params.hold.with_ttl(ttl)?)?;
    let open = OpenSession {
        id: generate_session_id(call.state.epoch()),
        ttl: Millis(ttl.as_millis()),
        name: name.into(),
        meta: meta_text(&body.meta)?,
        on_expire: match body.on_expire {
            Some(api::OnExpire::Release) => OnExpire::Release,
            Some(api::OnExpire::Delete) | None => OnExpire::Delete,
        },
        lock_delay: body.lock_delay.filter(|delay| !delay.is_zero()).map(|delay| Millis(delay.as_millis())),
        stall_after: body.stall_after.map(|after| Millis(after.as_millis())),
    };

    let opened = app::open(&call.state, caller, open).await?;
    let (id, valid_for) = opened.outcome;
    let revision = opened.revision;
    if let Some(prepared) = prepared {
        let held = HeldSession::session(&call.state, id, revision);
        return open_hold_stream(&call, prepared, opened.map(|_| id), held).await.map(Reply::from);
    }

    let body = api::SessionCreated { id: wire::session(id), ttl, valid_for, revision: revision.0 };
    Ok(Reply::written(&opened, &body)
        .status(StatusCode::CREATED)
        .header(header::LOCATION, Some(format!("/v1/sessions/{id}"))))
}

/// Opens the hold stream for a key, instance or group member that was just written and attached to a session.
pub async fn hold_written(
    call: &Context,
    prepared: PreparedHold,
    done: AppReply<SessionId>,
) -> HandlerResult<UntypedReply> {
    let kept = HeldSession::written(&call.state, done.outcome, done.revision);
    // Boxed, so that it does not enlarge the future of a plain put.
    Box::pin(open_hold_stream(call, prepared, done, kept)).await
}

async fn open_hold_stream(
    call: &Context,
    prepared: PreparedHold,
    done: AppReply<SessionId>,
    kept: HeldSession,
) -> HandlerResult<UntypedReply> {
    let PreparedHold { hold, client, slot } = prepared;
    let opened = HoldSession { session: done.outcome, replayed: done.replayed, wait: None };
    let stream = HoldStream::open(&call.state, &call.plain_caller(), hold, opened, slot, kept).await?;
    Ok(holds::response(client, done.revision, stream, body::taken))
}

fn query_or_body<T>(name: &str, in_query: Option<T>, in_body: Option<T>) -> HandlerResult<Option<T>> {
    if in_query.is_some() && in_body.is_some() {
        return Err(bad_query(name, "is also given in the body; send only one of them"));
    }
    Ok(in_query.or(in_body))
}

/// Checks that a duration in the body, if present, is within `range`.
fn check_range(name: &str, span: Option<Span>, range: RangeInclusive<Span>) -> HandlerResult<()> {
    let Some(span) = span.filter(|span| !range.contains(span)) else { return Ok(()) };
    Err(bad_body(format!("{name}: out of range min={} max={} actual={span}", range.start(), range.end())))
}

fn meta_text(meta: &BTreeMap<String, String>) -> HandlerResult<Box<str>> {
    if meta.is_empty() {
        return Ok("".into());
    }
    let text = serde_json::to_string(meta).map_err(|e| bad_body(e.to_string()))?;
    if text.len() > limits::META_BYTES {
        return Err(too_large("metadata_bytes", limits::META_BYTES as u64, Some(text.len() as u64)));
    }
    Ok(text.into())
}

/// A malformed ID is reported as a session that does not exist.
impl FromPath for SessionId {
    const PARAMS: &[Param] = &[Param::new(Kind::Session).named("id").description("The session's ID.")];

    fn from_path(call: &Context) -> HandlerResult<Self> {
        let name = call.name(0)?;
        Ok(name.parse().map_err(|()| session_not_found(&name))?)
    }
}

params! { struct RenewParams {
    after: Revision = AFTER.or(0),
}}

async fn renew(
    PathParams(id): PathParams<SessionId>,
    QueryParams(params): QueryParams<RenewParams>,
    Write(call, caller, JsonPayload(body)): Write<JsonPayload<api::SessionRenew>>,
) -> ApiResult<api::SessionRenewed> {
    let update = update(id, &body)?;
    let renewed = app::renew(&call.state, caller, update, params.after).await?;
    Ok(body::renewed(renewed))
}

/// Validates the progress and metadata that a renewal can carry.
fn update(id: SessionId, body: &api::SessionRenew) -> HandlerResult<UpdateSession> {
    if body.progress.as_ref().is_some_and(|p| p.percent > 100) {
        return Err(bad_body("progress.percent: must be 0 to 100"));
    }
    let note = body.progress.as_ref().and_then(|p| p.note.as_deref());
    if note.is_some_and(|note| note.len() > limits::NAME_BYTES) {
        return Err(bad_body(format!("progress.note: must be at most {} bytes", limits::NAME_BYTES)));
    }
    let progress = body.progress.as_ref().map(|p| p.percent);
    let note = note.map(Into::into);
    let meta = body.meta.as_ref().map(meta_text).transpose()?;
    Ok(UpdateSession { id, progress, note, meta })
}

params! { struct HoldSessionParams {
    after: Option<Revision> = AFTER,
    on_disconnect: Option<&'static str> = ON_DISCONNECT,
    format: Format = STREAM_FORMAT,
}}

async fn hold(
    PathParams(id): PathParams<SessionId>,
    QueryParams(params): QueryParams<HoldSessionParams>,
    call: Call,
) -> HandlerResult<UntypedReply> {
    let expire_at_once = params.on_disconnect == Some("expire");
    if expire_at_once {
        call.auth.authorize(&call.state, AuthRequirement::Session(id, SessionAccess::Close)).await?;
    }
    let hold =
        Hold { options: HoldOptions { ttl: TTL_DEFAULT, expire_at_once }, sse: params.format.is_sse() };
    let PreparedHold { client, slot, .. } = holds::reserve(&call, hold)?;
    let stream = app::hold(&call.state, call.plain_caller(), id, params.after, expire_at_once, slot).await?;
    Ok(holds::response(client, stream.revision, stream.outcome, body::taken))
}

async fn close(
    PathParams(id): PathParams<SessionId>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::SessionClosed> {
    call.auth.count_session_close(&call.state, id).await?;
    let is_foreign = call.state.is_owned_by_other(&call.auth.principal, id);
    let audit = if is_foreign { Audit::Always } else { Audit::Never };
    let audit = call.start_audit(audit, || "the session belongs to another principal".to_owned());
    let done = app::close(&call.state, caller, id).await;
    if let Some(audit) = audit {
        audit.finish(done.as_ref().map(|it| it.revision).map_err(|error| error.code));
    }
    let mut done = done?;
    let read_filter = call.auth.read_filter();
    let visible = done.outcome.drain(..).filter(|it| read_filter.allows_object(it));
    let released = visible.map(body::released).collect();
    Ok(Reply::written(&done, &api::SessionClosed { released, revision: done.revision.0 }))
}
