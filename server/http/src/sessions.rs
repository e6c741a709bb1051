//! Handlers for `/v1/sessions`: open, renew, hold, close and inspect sessions.

mod body;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use coracle_api::{self as api, Span};
use coracle_app::access::Want;
use coracle_app::hold::{Hold, Opened, Stream};
use coracle_app::look::{self, Many};
use coracle_app::session::{self as app, Kept, Shown, TTL_DEFAULT};
use coracle_app::{Done, draw_session};
use coracle_store::access::{Names, Use, Verb};
use coracle_store::command::{OnExpire, OpenSession, UpdateSession};
use coracle_store::{Family, Millis, Revision, Selection, SessionId, View, limits, session};
use http::{StatusCode, header};

use crate::ask::call::{Call, check_name};
use crate::ask::ephemeral::ttl_range;
use crate::door::exit::Noted;
use crate::forms::holds::{self, Opening};
use crate::forms::list::Listing;
use crate::forms::watch;
use crate::say::problem::{Answer, Refused, bad_body, bad_query, too_large};
use crate::say::{former, frame, respond, wire};

/// Index of the ID segment in `/v1/sessions/{id}`.
const ID: usize = 2;

/// `POST /v1/sessions`
pub async fn open(mut call: Call) -> Answer {
    let (body, bytes) = call.json::<api::SessionCreate>().await?;
    let ttl = match (call.query.span("ttl", ttl_range())?, body.ttl) {
        (Some(_), Some(_)) => {
            return Err(bad_query("ttl", "is also given in the body; send only one of them"));
        }
        (Some(ttl), None) => ttl,
        (None, ttl) => {
            within("ttl", ttl, ttl_range())?;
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
    within("stall_after", body.stall_after, ttl_range())?;
    within("lock_delay", body.lock_delay, Span::ZERO..=Span::from_millis_saturating(limits::LOCK_DELAY_MS))?;
    let is_held = call.query.flag("hold")?.unwrap_or(false);
    let on_disconnect = call.query.word("on_disconnect", &[("grace", false), ("expire", true)])?;
    if on_disconnect.is_some() && !is_held {
        return Err(bad_query("on_disconnect", "requires hold=true"));
    }
    let hold = is_held.then_some(Hold { ttl, expire_at_once: on_disconnect == Some(true) });
    let opening = hold.map(|hold| holds::opening(&mut call, hold)).transpose()?;
    let open = OpenSession {
        id: draw_session(call.edge.epoch()),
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
    let caller = call.caller(&bytes)?;
    let opened = app::open(&call.edge, caller, open).await?;
    let ((id, valid_for), revision) = (opened.outcome, opened.revision);
    if let Some(opening) = opening {
        return held(&call, opening, opened.map(|_| id), Kept::session(&call.edge, id, revision)).await;
    }
    let body = api::SessionCreated { id: wire::session(id), ttl, valid_for, revision: revision.0 };
    let mut response = respond::done(&opened, StatusCode::CREATED, &body);
    if let Ok(location) = format!("/v1/sessions/{id}").try_into() {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

/// Opens the hold stream for a key, instance or group member that was just written and attached to a session.
pub async fn written(call: &Call, opening: Opening, done: Done<SessionId>) -> Answer {
    let kept = Kept::written(&call.edge, done.outcome, done.revision);
    // Boxed, so that it does not enlarge the future of a plain put.
    Box::pin(held(call, opening, done, kept)).await
}

async fn held(call: &Call, opening: Opening, done: Done<SessionId>, kept: Kept) -> Answer {
    let Opening { hold, reader, place } = opening;
    let opened = Opened { session: done.outcome, replayed: done.replayed, wait: None };
    let stream = Stream::open(&call.edge, &call.plain(), hold, opened, place, kept).await?;
    Ok(holds::response(reader, done.revision, stream, body::taken))
}

/// Checks that a duration in the body, if present, is within `range`.
fn within(name: &str, span: Option<Span>, range: RangeInclusive<Span>) -> Answer<()> {
    match span.filter(|span| !range.contains(span)) {
        None => Ok(()),
        Some(span) => {
            let (min, max) = (range.start(), range.end());
            Err(bad_body(format!("{name}: out of range min={min} max={max} actual={span}")))
        }
    }
}

fn meta_text(meta: &BTreeMap<String, String>) -> Answer<Box<str>> {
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
fn id(call: &Call) -> Answer<SessionId> {
    let name = call.name(ID)?;
    Ok(name.parse().map_err(|()| app::not_found(&name))?)
}

/// `POST /v1/sessions/{id}/renew`
pub async fn renew(mut call: Call) -> Answer {
    let id = id(&call)?;
    let (body, bytes) = call.json::<api::SessionRenew>().await?;
    let after = call.query.number("after", 0..=u64::MAX)?.map(Revision);
    let update = update(id, &body)?;
    let caller = call.caller(&bytes)?;
    let renewed = app::renew(&call.edge, caller, update, after.unwrap_or_default()).await?;
    Ok(body::renewed(renewed, former::asks(&call.headers).then_some(&call.edge.aliases)))
}

/// Validates the progress and metadata that a renewal can carry.
fn update(id: SessionId, body: &api::SessionRenew) -> Answer<UpdateSession> {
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
pub async fn hold(mut call: Call) -> Answer {
    let id = id(&call)?;
    let on_disconnect = call.query.word("on_disconnect", &[("grace", false), ("expire", true)])?;
    let expire_at_once = on_disconnect == Some(true);
    if expire_at_once {
        call.pass.demand(&call.edge, Want::Session(id, Use::Close)).await?;
    }
    let after = call.query.number("after", 0..=u64::MAX)?.map(Revision);
    let hold = Hold { ttl: TTL_DEFAULT, expire_at_once };
    let Opening { reader, place, .. } = holds::opening(&mut call, hold)?;
    let caller = call.asks().await?;
    let stream = app::hold(&call.edge, caller, id, after, expire_at_once, place).await?;
    Ok(holds::response(reader, stream.revision, stream.outcome, body::taken))
}

/// `DELETE /v1/sessions/{id}`
pub async fn close(mut call: Call) -> Answer {
    let id = id(&call)?;
    let caller = call.changes().await?;
    call.pass.count_closing(&call.edge, id).await?;
    let is_foreign = call.edge.is_anothers(&call.pass.principal, id);
    let answer = app::close(&call.edge, caller, id).await.map(|Done { revision, replayed, outcome }| {
        let sight = call.pass.sight();
        let released = outcome.into_iter().filter(|it| sight.object(it)).map(body::released).collect();
        let body = api::SessionClosed { released, revision: revision.0 };
        respond::replayed(respond::json(StatusCode::OK, revision, &body), replayed)
    });
    let mut response = answer.unwrap_or_else(|fault| Refused::from(fault).into_response());
    if is_foreign {
        response.extensions_mut().insert(Noted("the session belongs to another principal".to_owned(), None));
    }
    Ok(response)
}

/// `GET /v1/sessions/{id}`
pub async fn show(mut call: Call) -> Answer {
    let id = id(&call)?;
    // A change of what is attached to the session also counts as a change of the session.
    let selection = Selection::Session(id);
    if let Some(watching) = watch::asked(&mut call)? {
        let names = look::only(id.to_string());
        let (family, pass) = (Many { names, show: told(&call), whole: None }, call.pass.clone());
        // A client that may read the session may read its events, even if the session had no owner.
        let event: watch::Told = Box::new(move |out, event| {
            (event.key.family() == Family::SESSION || pass.sight().event(event))
                && frame::any_event(out, event)
        });
        let scope = watch::Scope::family(selection, family, event);
        return watch::open(call, watching, scope).await;
    }
    if let Some(revision) = call.ready(selection).await? {
        return Ok(respond::not_modified(revision));
    }
    let (shown, revision) = app::read(&call.edge, id).await?;
    Ok(respond::json(StatusCode::OK, revision, &body::session(shown)))
}

/// `GET /v1/sessions`
pub async fn list(mut call: Call) -> Answer {
    let prefix = call.query.text("prefix")?.unwrap_or_default().to_ascii_lowercase();
    let selection = Selection::Prefix(vec![Family::SESSION.0]);
    let sight = call.pass.sight();
    if let Some(watching) = watch::asked(&mut call)? {
        let (start, pass) = (prefix.clone(), call.pass.clone());
        let names =
            move |view: View<'_>, after: Option<&str>, limit| app::ids(view, &sight, &start, after, limit);
        let event: watch::Told = Box::new(move |out, event| {
            let id = session::id_of(&event.key);
            id.is_some_and(|id| id.to_string().starts_with(&prefix))
                && pass.sight().event(event)
                && frame::any_event(out, event)
        });
        let scope = watch::Scope::family(selection, Many { names, show: told(&call), whole: None }, event);
        return watch::open(call, watching, scope).await;
    }
    // Being woken by a long poll would reveal activity in other principals' sessions.
    if call.query.has(&["wait"]) || call.preferred_wait().is_some() {
        call.demand(|| Verb::Read.on(Names::all(Family::SESSION))).await?;
    }
    let listing = Listing::of(&mut call, &[b"sessions", prefix.as_bytes()])?;
    if let Some(unchanged) = listing.ready(&mut call, selection).await? {
        return Ok(unchanged);
    }
    let names = |view: View<'_>, after: Option<&str>, limit| app::ids(view, &sight, &prefix, after, limit);
    let mut page =
        listing.page_sized(&call, &Many { names, show: Shown::by_id, whole: None }, body::size).await?;
    app::fill_in(&call.edge, &mut page.items, page.revision).await;
    let sessions = std::mem::take(&mut page.items).into_iter().map(body::session).collect();
    Ok(page.with::<api::Session>(sessions).answer())
}

/// Returns the function that renders a session in a watch snapshot, which is sent a few sessions at a time.
fn told(call: &Call) -> impl look::Show<api::Session> + use<> {
    let pass = call.pass.clone();
    move |view: View<'_>, id: &str| {
        let mut shown = Shown::by_id(view, id).filter(|it| pass.sight().session(view, &it.session))?;
        shown.attached.count_places(view);
        Some(body::session(shown))
    }
}
