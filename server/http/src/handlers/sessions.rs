//! Handlers for `/v1/sessions`: open, renew, hold, close and inspect sessions.

mod body;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use coracle_api::{self as api, Span};
use coracle_app::auth::AuthRequirement;
use coracle_app::auth::audit::Audit;
use coracle_app::error::rejection::session_not_found;
use coracle_app::request::objects::{self, ObjectLister};
use coracle_app::request::scan::SESSIONS;
use coracle_app::resources::session::{self as app, HeldSession, SessionSnapshot, TTL_DEFAULT};
use coracle_app::stream::hold::{HoldOptions, HoldSession, HoldStream};
use coracle_app::{AppReply, generate_session_id};
use coracle_store::auth::{NameSet, SessionAccess, Verb};
use coracle_store::command::{OnExpire, OpenSession, UpdateSession};
use coracle_store::{Millis, ResourceType, Revision, Selection, SessionId, View, limits, session};
use http::{StatusCode, header};

use crate::handlers::shared::filter::{self, FILTER_PARAMS, ListFilter};
use crate::handlers::shared::holds::{self, PreparedHold};
use crate::handlers::shared::watch;
use crate::request::call::{HttpCall, check_name};
use crate::request::lifetime::ttl_range;
use crate::response::problem::{HandlerResult, bad_body, bad_query, too_large};
use crate::response::{frame, legacy, respond, wire};

/// Index of the ID segment in `/v1/sessions/{id}`.
const ID_SEGMENT: usize = 2;

/// `POST /v1/sessions`
pub async fn open(mut call: HttpCall) -> HandlerResult {
    let (body, bytes) = call.json::<api::SessionCreate>().await?;
    let ttl = match (call.query.span("ttl", ttl_range())?, body.ttl) {
        (Some(_), Some(_)) => {
            return Err(bad_query("ttl", "is also given in the body; send only one of them"));
        }
        (Some(ttl), None) => ttl,
        (None, ttl) => {
            check_range("ttl", ttl, ttl_range())?;
            ttl.unwrap_or(TTL_DEFAULT)
        }
    };
    let name = match (call.query.text("name")?, body.name) {
        (Some(_), Some(_)) => {
            return Err(bad_query("name", "is also given in the body; send only one of them"));
        }
        (name, None) | (None, name) => name.unwrap_or_default(),
    };
    if !name.is_empty() {
        check_name(&name).map_err(|detail| bad_body(format!("name: {detail}")))?;
    }
    check_range("stall_after", body.stall_after, ttl_range())?;
    check_range(
        "lock_delay",
        body.lock_delay,
        Span::ZERO..=Span::from_millis_saturating(limits::LOCK_DELAY_MS),
    )?;
    let is_held = call.query.flag("hold")?.unwrap_or(false);
    let on_disconnect = call.query.one_of("on_disconnect", &[("grace", false), ("expire", true)])?;
    if on_disconnect.is_some() && !is_held {
        return Err(bad_query("on_disconnect", "requires hold=true"));
    }
    let hold = is_held.then_some(HoldOptions { ttl, expire_at_once: on_disconnect == Some(true) });
    let prepared = hold.map(|hold| holds::prepare(&mut call, hold)).transpose()?;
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
    let caller = call.write_caller(&bytes)?;
    let opened = app::open(&call.state, caller, open).await?;
    let ((id, valid_for), revision) = (opened.outcome, opened.revision);
    if let Some(prepared) = prepared {
        return open_hold_stream(
            &call,
            prepared,
            opened.map(|_| id),
            HeldSession::session(&call.state, id, revision),
        )
        .await;
    }
    let body = api::SessionCreated { id: wire::session(id), ttl, valid_for, revision: revision.0 };
    let mut response = respond::write_result(&opened, StatusCode::CREATED, &body);
    if let Ok(location) = format!("/v1/sessions/{id}").try_into() {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

/// Opens the hold stream for a key, instance or group member that was just written and attached to a session.
pub async fn hold_written(
    call: &HttpCall,
    prepared: PreparedHold,
    done: AppReply<SessionId>,
) -> HandlerResult {
    let kept = HeldSession::written(&call.state, done.outcome, done.revision);
    // Boxed, so that it does not enlarge the future of a plain put.
    Box::pin(open_hold_stream(call, prepared, done, kept)).await
}

async fn open_hold_stream(
    call: &HttpCall,
    prepared: PreparedHold,
    done: AppReply<SessionId>,
    kept: HeldSession,
) -> HandlerResult {
    let PreparedHold { hold, client: reader, slot: place } = prepared;
    let opened = HoldSession { session: done.outcome, replayed: done.replayed, wait: None };
    let stream = HoldStream::open(&call.state, &call.plain_caller(), hold, opened, place, kept).await?;
    Ok(holds::response(reader, done.revision, stream, body::taken))
}

/// Checks that a duration in the body, if present, is within `range`.
fn check_range(name: &str, span: Option<Span>, range: RangeInclusive<Span>) -> HandlerResult<()> {
    match span.filter(|span| !range.contains(span)) {
        None => Ok(()),
        Some(span) => {
            let (min, max) = (range.start(), range.end());
            Err(bad_body(format!("{name}: out of range min={min} max={max} actual={span}")))
        }
    }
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

/// Parses the session ID in the path. A malformed ID is reported as a session that does not exist.
fn id(call: &HttpCall) -> HandlerResult<SessionId> {
    let name = call.name(ID_SEGMENT)?;
    Ok(name.parse().map_err(|()| session_not_found(&name))?)
}

/// `POST /v1/sessions/{id}/renew`
pub async fn renew(mut call: HttpCall) -> HandlerResult {
    let id = id(&call)?;
    let (body, bytes) = call.json::<api::SessionRenew>().await?;
    let after = call.query.number("after", 0..=u64::MAX)?.map(Revision);
    let update = update(id, &body)?;
    let caller = call.write_caller(&bytes)?;
    let renewed = app::renew(&call.state, caller, update, after.unwrap_or_default()).await?;
    Ok(body::renewed(renewed, legacy::is_legacy_client(&call.headers).then_some(&call.state.aliases)))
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
    let (progress, note) = (body.progress.as_ref().map(|p| p.percent), note.map(Into::into));
    let meta = body.meta.as_ref().map(meta_text).transpose()?;
    Ok(UpdateSession { id, progress, note, meta })
}

/// `POST /v1/sessions/{id}/hold`
pub async fn hold(mut call: HttpCall) -> HandlerResult {
    let id = id(&call)?;
    let on_disconnect = call.query.one_of("on_disconnect", &[("grace", false), ("expire", true)])?;
    let expire_at_once = on_disconnect == Some(true);
    if expire_at_once {
        call.auth.authorize(&call.state, AuthRequirement::Session(id, SessionAccess::Close)).await?;
    }
    let after = call.query.number("after", 0..=u64::MAX)?.map(Revision);
    let hold = HoldOptions { ttl: TTL_DEFAULT, expire_at_once };
    let PreparedHold { client: reader, slot: place, .. } = holds::prepare(&mut call, hold)?;
    let caller = call.read_caller().await?;
    let stream = app::hold(&call.state, caller, id, after, expire_at_once, place).await?;
    Ok(holds::response(reader, stream.revision, stream.outcome, body::taken))
}

/// `DELETE /v1/sessions/{id}`
pub async fn close(mut call: HttpCall) -> HandlerResult {
    let id = id(&call)?;
    let caller = call.write_caller_no_body().await?;
    call.auth.count_session_close(&call.state, id).await?;
    let is_foreign = call.state.is_owned_by_other(&call.auth.principal, id);
    let audit = if is_foreign { Audit::Always } else { Audit::Never };
    let audit = call.start_audit(audit, || "the session belongs to another principal".to_owned());
    let done = app::close(&call.state, caller, id).await;
    if let Some(audit) = audit {
        audit.finish(done.as_ref().map(|it| it.revision).map_err(|error| error.code));
    }
    let AppReply { revision, replayed, outcome } = done?;
    let read_filter = call.auth.read_filter();
    let released =
        outcome.into_iter().filter(|it| read_filter.allows_object(it)).map(body::released).collect();
    let body = api::SessionClosed { released, revision: revision.0 };
    Ok(respond::replayed(respond::json(StatusCode::OK, revision, &body), replayed))
}

/// `GET /v1/sessions/{id}`
pub async fn show(mut call: HttpCall) -> HandlerResult {
    let id = id(&call)?;
    // A change of what is attached to the session also counts as a change of the session.
    let selection = Selection::Session(id);
    if let Some(watch_params) = watch::parse_if_requested(&mut call)? {
        let names = objects::only(id.to_string());
        let (family, auth) =
            (ObjectLister { names, read: snapshot_renderer(&call), scanned_recipe: None }, call.auth.clone());
        // A client that may read the session may read its events, even if the session had no owner.
        let event: watch::EventWriter = Box::new(move |out, event| {
            (event.key.resource_type() == ResourceType::SESSION || auth.read_filter().allows_event(event))
                && frame::any_event(out, event)
        });
        let scope = watch::HttpWatchScope::objects(selection, family, event);
        return watch::open(call, watch_params, scope).await;
    }
    if let Some(revision) = call.prepare_read(selection).await? {
        return Ok(respond::not_modified(revision));
    }
    let (snapshot, revision) = app::read(&call.state, id).await?;
    Ok(respond::json(StatusCode::OK, revision, &body::session(snapshot)))
}

/// `GET /v1/sessions`
pub async fn list(mut call: HttpCall) -> HandlerResult {
    let prefix = call.query.text("prefix")?.unwrap_or_default().to_ascii_lowercase();
    let selection = Selection::Prefix(vec![ResourceType::SESSION.0]);
    let read_filter = call.auth.read_filter();
    if let Some(watch_params) = watch::parse_if_requested(&mut call)? {
        filter::reject_with_watch(&call, &[FILTER_PARAMS, &["brief"]].concat())?;
        let (start, auth) = (prefix.clone(), call.auth.clone());
        let names = move |view: View<'_>, after: Option<&str>, limit| {
            app::ids(view, &read_filter, &start, after, limit)
        };
        let event: watch::EventWriter = Box::new(move |out, event| {
            let id = session::id_of(&event.key);
            id.is_some_and(|id| id.to_string().starts_with(&prefix))
                && auth.read_filter().allows_event(event)
                && frame::any_event(out, event)
        });
        let scope = watch::HttpWatchScope::objects(
            selection,
            ObjectLister { names, read: snapshot_renderer(&call), scanned_recipe: None },
            event,
        );
        return watch::open(call, watch_params, scope).await;
    }
    // Being woken by a long poll would reveal activity in other principals' sessions.
    if call.query.has(&["wait"]) || call.preferred_wait().is_some() {
        call.require(|| Verb::Read.on(NameSet::all(ResourceType::SESSION))).await?;
    }
    let is_brief = call.query.flag("brief")?.unwrap_or(false);
    let (filter, pagination) = ListFilter::parse(&mut call, SESSIONS, &prefix)?;
    if let Some(unchanged) = pagination.prepare_read(&mut call, selection).await? {
        return Ok(unchanged);
    }
    if let Some(count) = filter.count(&call, &pagination).await? {
        return Ok(count);
    }
    let names =
        |view: View<'_>, after: Option<&str>, limit| app::ids(view, &read_filter, &prefix, after, limit);
    if is_brief {
        let all = ObjectLister { names, read: SessionSnapshot::brief_by_id, scanned_recipe: None };
        let mut page = filter.page(&call, pagination, all, |(snapshot, _)| body::size(snapshot)).await?;
        let (mut snapshots, counts): (Vec<_>, Vec<_>) = std::mem::take(&mut page.items).into_iter().unzip();
        app::fill_in(&call.state, &mut snapshots, page.revision).await?;
        let brief = |(snapshot, counts)| api::SessionBrief::new(body::session(snapshot), counts);
        return Ok(page.with_items(snapshots.into_iter().zip(counts).map(brief).collect()).into_response());
    }
    let all = ObjectLister { names, read: SessionSnapshot::by_id, scanned_recipe: None };
    let mut page = filter.page(&call, pagination, all, body::size).await?;
    app::fill_in(&call.state, &mut page.items, page.revision).await?;
    let sessions = std::mem::take(&mut page.items).into_iter().map(body::session).collect();
    Ok(page.with_items::<api::Session>(sessions).into_response())
}

/// Returns the function that renders a session in a watch snapshot, which is sent a few sessions at a time.
fn snapshot_renderer(call: &HttpCall) -> impl objects::ReadObject<api::Session> + use<> {
    let auth = call.auth.clone();
    move |view: View<'_>, id: &str| {
        let mut snapshot = SessionSnapshot::by_id(view, id)
            .filter(|it| auth.read_filter().allows_session(view, &it.session))?;
        snapshot.attached.count_positions(view);
        Some(body::session(snapshot))
    }
}
