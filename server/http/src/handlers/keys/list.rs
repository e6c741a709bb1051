//! Handlers that list, count and delete ranges of keys, and list the versions of one key.

use coracle_app::auth::audit::Audit;
use coracle_app::resources::kv::{self as app, KeyListQuery, KeySelector};
use coracle_store::Selection;
use coracle_store::auth::Verb;
use coracle_store::{Key, Order, limits};
use http::{Method, StatusCode};

use super::{body, method_not_allowed};
use crate::handlers::shared::list::{ITEMS_DEFAULT, ITEMS_MAX, Pagination};
use crate::handlers::shared::{filter, watch};
use crate::request::call::HttpCall;
use crate::request::read::ResponseFormat;
use crate::response::cursor::{self, ListCursor};
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::respond;

/// Handles every request for `/v1/kv` that names no key.
pub async fn serve(call: HttpCall) -> HandlerResult {
    match call.method {
        Method::GET | Method::HEAD => list(call).await,
        Method::DELETE => delete(call).await,
        _ => Err(method_not_allowed("GET, HEAD, DELETE")),
    }
}

/// Parses `prefix`, or `start` and `end`. Returns `None` if none of them is given.
fn parse_range(call: &mut HttpCall) -> HandlerResult<Option<KeySelector>> {
    let prefix = call.query.bytes("prefix");
    let start = call.query.bytes("start");
    let end = call.query.bytes("end");
    for (name, value) in [("prefix", &prefix), ("start", &start), ("end", &end)] {
        if value.as_ref().is_some_and(|value| value.len() > limits::KEY_BYTES) {
            return Err(bad_query(name, "is longer than the maximum key length"));
        }
    }
    match (prefix, start, end) {
        (None, None, None) => Ok(None),
        (Some(prefix), None, None) => Ok(Some(KeySelector::Prefix(prefix))),
        (None, start, end) => Ok(Some(KeySelector::Range(start.unwrap_or_default(), end))),
        (Some(_), ..) => Err(bad_query("prefix", "cannot be combined with start or end")),
    }
}

/// `GET /v1/kv`
async fn list(mut call: HttpCall) -> HandlerResult {
    let keys = parse_range(&mut call)?.unwrap_or(KeySelector::Prefix(Vec::new()));
    call.require(|| Verb::Read.on(keys.names())).await?;
    if let Some(watch_params) = watch::parse_if_requested(&mut call)? {
        filter::reject_with_watch(&call, &["contains", "count_only"])?;
        return watch::open(call, watch_params, watch::HttpWatchScope::kv(keys.selection())).await;
    }
    let keys_only = call.query.flag("keys_only")?.unwrap_or(false);
    let count_only = call.query.flag("count_only")?.unwrap_or(false);
    let contains = filter::contains(&mut call)?;
    let order = call.query.one_of("order", &[("asc", Order::Ascending), ("desc", Order::Descending)])?;
    let order = order.unwrap_or(Order::Ascending);
    let delimiter = call.query.bytes("delimiter");
    if delimiter.as_ref().is_some_and(Vec::is_empty) {
        return Err(bad_query("delimiter", "must not be empty"));
    }
    let direction: &[u8] = if order == Order::Ascending { b"asc" } else { b"desc" };
    let end = keys.end_name();
    let mut parts = vec![
        keys.start(),
        end.as_deref().unwrap_or(b"\xff\xff"),
        direction,
        delimiter.as_deref().unwrap_or_default(),
    ];
    let mode = [u8::from(count_only)];
    parts.extend(contains.iter().flat_map(|text| [text.as_bytes(), &mode]));
    let pagination = Pagination::parse(&mut call, &parts)?;
    if let Some(unchanged) = pagination.prepare_read(&mut call, keys.selection()).await? {
        return Ok(unchanged);
    }
    if count_only && contains.is_none() {
        let counted = app::count(&call.state, &keys, pagination.pinned_revision()).await;
        let (count, revision) = counted.map_err(|error| pagination.history_error(error))?;
        return Ok(body::counted(count, count, None, revision));
    }
    let after = match pagination.after() {
        Some(mark) => Some(app::resolve_cursor_name(&call.state, mark, pagination.pinned_revision()).await),
        None => None,
    };
    let after = after.transpose().map_err(|error| pagination.history_error(error))?;
    let after =
        after.map(|name| name.ok_or_else(|| bad_query("cursor", "the cursor does not belong to this list")));
    let after = after.transpose()?;
    let list = KeyListQuery {
        keys: &keys,
        order,
        // A count is of keys, not of folders.
        delimiter: delimiter.as_deref().filter(|_| !count_only),
        contains: contains.as_ref(),
        after: after.as_deref(),
        limit: if count_only { usize::MAX } else { pagination.limit },
        at: pagination.pinned_revision(),
    };
    let listed = app::list(&call.state, &list).await.map_err(|error| pagination.history_error(error))?;
    if count_only {
        let resume_after = listed.last_examined().filter(|_| listed.more).map(app::cursor_name);
        let cursor = pagination.next_cursor(listed.revision, resume_after);
        return Ok(body::counted(
            listed.rows.len() as u64,
            listed.scanned,
            cursor.as_deref(),
            listed.revision,
        ));
    }
    Ok(body::listed(&pagination, &listed, keys_only, contains.is_some().then_some(listed.scanned)))
}

/// `DELETE /v1/kv?prefix=`
async fn delete(mut call: HttpCall) -> HandlerResult {
    let all = call.query.flag("all")?.unwrap_or(false);
    let Some(keys) = parse_range(&mut call)? else {
        return Err(bad_query("prefix", "required unless start or end is given"));
    };
    if keys.are_all() && !all {
        return Err(bad_query("all", "this would delete every key; add all=true to confirm"));
    }
    for verb in [Verb::Write, Verb::Read] {
        call.require(|| verb.on(keys.names())).await?;
    }
    let bytes = call.read_ignored_body().await?;
    let caller = call.commented_caller(&bytes).await?;
    let audit = call.start_audit(Audit::InFile, || "delete a range of keys".to_owned());
    let done = app::delete_range(&call.state, caller, keys).await;
    if let Some(audit) = audit {
        audit.finish(done.as_ref().map(|it| it.revision).map_err(|error| error.code));
    }
    let done = done?;
    let body = coracle_api::Deleted { deleted: done.outcome, revision: done.revision.0, previous: None };
    Ok(respond::write_result(&done, StatusCode::OK, &body))
}

/// `GET /v1/kv?key=K&history=true`: the retained versions of one key, newest last. Each further page goes back in time.
pub async fn history(mut call: HttpCall, key: Key) -> HandlerResult {
    let mut freshness = call.freshness()?;
    let limit = call.query.number("limit", 1..=ITEMS_MAX)?.unwrap_or(ITEMS_DEFAULT);
    let list = cursor::list_hash(&[b"history", key.name()]);
    let cursor = call.query.text("cursor")?.map(|text| ListCursor::decode(&text, list)).transpose()?;
    let before = cursor.map(|cursor| cursor.revision);
    freshness.min_revision = freshness.min_revision.max(before);
    call.format(&[("json", ResponseFormat::Json)])?;
    call.query.finish()?;
    call.await_freshness(&Selection::Key(key.clone()), freshness).await?;
    let history =
        app::history(&call.state, &key, before, usize::try_from(limit).unwrap_or(usize::MAX)).await?;
    Ok(body::history(&key, &history, |revision| ListCursor { revision, list, last: Vec::new() }.encode()))
}
