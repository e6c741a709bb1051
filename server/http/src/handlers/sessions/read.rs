//! Handlers that read, list and watch sessions.

use coracle_app::auth::ReadFilter;
use coracle_app::request::objects::{self, ObjectLister};
use coracle_app::request::scan::SESSIONS;
use coracle_app::request::text_filter::TextFilter;
use coracle_app::resources::session::{self as app, SessionSnapshot};
use coracle_store::auth::{NameSet, SessionAccess};
use coracle_store::{ResourceType, Selection, View, session};

use super::body;
use crate::handlers::prelude::*;
use crate::handlers::shared::filter::{self, FilterParams, ListFilter};
use crate::handlers::shared::list::PageParams;
use crate::response::frame;

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/sessions", list, Authenticated)
            .summary("List sessions.")
            .watches::<api::Session>(),
        Endpoint::get("/v1/sessions/{id}", show, Permission::Session(SessionAccess::Read))
            .summary("Get a session and everything attached to it.")
            .watches::<api::Session>()
            .problems(&[ErrorCode::SessionNotFound, ErrorCode::SessionExpired]),
    ]
}

async fn show(
    PathParams(id): PathParams<SessionId>,
    QueryParams(mode): QueryParams<ReadOrWatch>,
    mut call: Call,
) -> ApiResult<api::Session> {
    // A change of what is attached to the session also counts as a change of the session.
    let selection = Selection::Session(id);
    if let Some(watch) = mode.watch {
        let names = objects::only(id.to_string());
        let family = ObjectLister { names, read: snapshot_renderer(&call), scanned_recipe: None };
        let auth = call.auth.clone();
        // A client that may read the session may read its events, even if the session had no owner.
        let event: watch::EventWriter = Box::new(move |out, event| {
            (event.key.resource_type() == ResourceType::SESSION || auth.read_filter().allows_event(event))
                && frame::any_event(out, event)
        });
        let scope = watch::HttpWatchScope::objects(selection, family, event);
        return watch::open(call, watch, scope).await.map(Reply::from);
    }

    if let Some(unchanged) = call.prepare_read(selection, mode.read).await? {
        return Ok(unchanged.into());
    }
    let (snapshot, revision) = app::read(&call.state, id).await?;
    Ok(Reply::read(revision, &body::session(snapshot)))
}

/// A page of sessions, which are brief with `brief=true`.
#[derive(schemars::JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
#[allow(dead_code, reason = "for its schema only")]
pub enum Listed {
    Full(api::ResultPage<api::Session>),
    Brief(api::ResultPage<api::SessionBrief>),
}

params! { struct ListSessionsParams {
    /// Include only IDs that start with this prefix.
    prefix: Box<str> = param().example("75"),
    /// Include only sessions whose name or ID contains this text, ignoring case. A filtered page can be short or
    /// empty, so follow `next_cursor` until it is null. Not for a watch.
    contains: Option<TextFilter> = filter::CONTAINS,
    count_only: bool = filter::COUNT_ONLY,
    /// Return `counts` instead of `holds`, `waits`, `items` and `keys`. Not for a watch.
    brief: bool = param().not_for_watch(),
    /// Include only sessions that are suspect or stalled.
    attention: bool = param().not_for_watch(),
    page: PageParams = UNLESS_WATCH,
    mode: ReadOrWatch,
}}

async fn list(QueryParams(params): QueryParams<ListSessionsParams>, mut call: Call) -> ApiResult<Listed> {
    let ListSessionsParams { prefix, contains, count_only, brief: is_brief, attention, page, mode } = params;
    let prefix = prefix.to_ascii_lowercase();
    let selection = Selection::Prefix(vec![ResourceType::SESSION.0]);
    let read_filter = call.auth.read_filter();

    if let Some(watch) = mode.watch {
        let scope = list_scope(&call, selection, prefix, read_filter);
        return watch::open(call, watch, scope).await.map(Reply::from);
    }

    // Being woken by a long poll would reveal activity in other principals' sessions.
    if mode.read.poll.is_some() {
        call.require(|| Verb::Read.on(NameSet::all(ResourceType::SESSION))).await?;
    }
    let (filter, pagination) =
        ListFilter::new(SESSIONS, &prefix, FilterParams { contains, count_only, attention }, page)?;
    if let Some(unchanged) = pagination.prepare_read(&mut call, selection, mode.read).await? {
        return Ok(unchanged.into());
    }
    if let Some(count) = filter.count(&call, &pagination).await? {
        return Ok(count.reply().widen(Listed::Full));
    }

    let names =
        |view: View<'_>, after: Option<&str>, limit| app::ids(view, &read_filter, &prefix, after, limit);
    if is_brief {
        let all = ObjectLister { names, read: SessionSnapshot::brief_by_id, scanned_recipe: None };
        let mut page = filter.page(&call, pagination, all, |(snapshot, _)| body::size(snapshot)).await?;
        let (mut snapshots, counts): (Vec<_>, Vec<_>) = std::mem::take(&mut page.items).into_iter().unzip();
        app::fill_in(&call.state, &mut snapshots, page.revision).await?;
        let brief = |(snapshot, counts)| api::SessionBrief::new(body::session(snapshot), counts);
        let items = snapshots.into_iter().zip(counts).map(brief).collect();
        return Ok(page.with_items(items).reply().widen(Listed::Brief));
    }

    let all = ObjectLister { names, read: SessionSnapshot::by_id, scanned_recipe: None };
    let mut page = filter.page(&call, pagination, all, body::size).await?;
    app::fill_in(&call.state, &mut page.items, page.revision).await?;
    let sessions = std::mem::take(&mut page.items).into_iter().map(body::session).collect();
    Ok(page.with_items(sessions).reply().widen(Listed::Full))
}

/// What a watch of the sessions whose IDs start with `prefix` reports to this caller.
fn list_scope(
    call: &Context,
    selection: Selection,
    prefix: String,
    read_filter: ReadFilter,
) -> watch::HttpWatchScope {
    let start = prefix.clone();
    let auth = call.auth.clone();
    let names =
        move |view: View<'_>, after: Option<&str>, limit| app::ids(view, &read_filter, &start, after, limit);
    let event: watch::EventWriter = Box::new(move |out, event| {
        let id = session::id_of(&event.key);
        id.is_some_and(|id| id.to_string().starts_with(&prefix))
            && auth.read_filter().allows_event(event)
            && frame::any_event(out, event)
    });

    let all = ObjectLister { names, read: snapshot_renderer(call), scanned_recipe: None };
    watch::HttpWatchScope::objects(selection, all, event)
}

/// Returns the function that renders a session in a watch snapshot, which is sent a few sessions at a time.
fn snapshot_renderer(call: &Context) -> impl objects::ReadObject<api::Session> + use<> {
    let auth = call.auth.clone();
    move |view: View<'_>, id: &str| {
        let mut snapshot = SessionSnapshot::by_id(view, id)
            .filter(|it| auth.read_filter().allows_session(view, &it.session))?;
        snapshot.attached.count_positions(view);
        Some(body::session(snapshot))
    }
}
