//! Handlers that list, count and delete ranges of keys, and list the versions of one key.

use coracle_app::kv::{self as app, Keys, List};
use coracle_store::Selection;
use coracle_store::access::Verb;
use coracle_store::{Key, Order, limits};
use http::{Method, StatusCode};

use super::{body, method_not_allowed};
use crate::ask::call::Call;
use crate::ask::read::Format;
use crate::forms::list::{ITEMS_DEFAULT, ITEMS_MAX, Listing};
use crate::forms::watch;
use crate::say::cursor::{self, Cursor};
use crate::say::problem::{Answer, bad_query};
use crate::say::respond;

/// Handles every request for `/v1/kv` that names no key.
pub async fn serve(call: Call) -> Answer {
    match call.method {
        Method::GET | Method::HEAD => list(call).await,
        Method::DELETE => delete(call).await,
        _ => Err(method_not_allowed("GET, HEAD, DELETE")),
    }
}

/// Parses `prefix`, or `start` and `end`. Returns `None` if none of them is given.
fn asked(call: &mut Call) -> Answer<Option<Keys>> {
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
        (Some(prefix), None, None) => Ok(Some(Keys::Prefix(prefix))),
        (None, start, end) => Ok(Some(Keys::Range(start.unwrap_or_default(), end))),
        (Some(_), ..) => Err(bad_query("prefix", "cannot be combined with start or end")),
    }
}

/// `GET /v1/kv`
async fn list(mut call: Call) -> Answer {
    let keys = asked(&mut call)?.unwrap_or(Keys::Prefix(Vec::new()));
    call.demand(|| Verb::Read.on(keys.names())).await?;
    if let Some(watching) = watch::asked(&mut call)? {
        return watch::open(call, watching, watch::Scope::kv(keys.selection())).await;
    }
    let keys_only = call.query.flag("keys_only")?.unwrap_or(false);
    let count_only = call.query.flag("count_only")?.unwrap_or(false);
    let order = call.query.word("order", &[("asc", Order::Ascending), ("desc", Order::Descending)])?;
    let order = order.unwrap_or(Order::Ascending);
    let delimiter = call.query.bytes("delimiter");
    if delimiter.as_ref().is_some_and(Vec::is_empty) {
        return Err(bad_query("delimiter", "must not be empty"));
    }
    let direction: &[u8] = if order == Order::Ascending { b"asc" } else { b"desc" };
    let end = keys.end_name();
    let parts = [
        keys.start(),
        end.as_deref().unwrap_or(b"\xff\xff"),
        direction,
        delimiter.as_deref().unwrap_or_default(),
    ];
    let listing = Listing::of(&mut call, &parts)?;
    if let Some(unchanged) = listing.ready(&mut call, keys.selection()).await? {
        return Ok(unchanged);
    }
    if count_only {
        let counted = app::count(&call.edge, &keys, listing.pinned()).await;
        let (count, revision) = counted.map_err(|error| listing.gone(error))?;
        return Ok(body::counted(count, revision));
    }
    let after = listing.after().map(|mark| app::marked(&call.edge, mark, listing.pinned()));
    let after = after.transpose().map_err(|error| listing.gone(error))?;
    let after =
        after.map(|name| name.ok_or_else(|| bad_query("cursor", "the cursor does not belong to this list")));
    let after = after.transpose()?;
    let list = List {
        keys: &keys,
        order,
        delimiter: delimiter.as_deref(),
        after: after.as_deref(),
        limit: listing.limit,
        at: listing.pinned(),
    };
    let listed = app::list(&call.edge, &list).map_err(|error| listing.gone(error))?;
    Ok(body::listed(&listing, &listed, keys_only))
}

/// `DELETE /v1/kv?prefix=`
async fn delete(mut call: Call) -> Answer {
    let all = call.query.flag("all")?.unwrap_or(false);
    let Some(keys) = asked(&mut call)? else {
        return Err(bad_query("prefix", "required unless start or end is given"));
    };
    if keys.are_all() && !all {
        return Err(bad_query("all", "this would delete every key; add all=true to confirm"));
    }
    for verb in [Verb::Write, Verb::Read] {
        call.demand(|| verb.on(keys.names())).await?;
    }
    let caller = call.changes().await?;
    let done = app::delete_range(&call.edge, caller, keys).await?;
    let body = coracle_api::Deleted { deleted: done.outcome, revision: done.revision.0, previous: None };
    Ok(respond::done(&done, StatusCode::OK, &body))
}

/// `GET /v1/kv?key=K&history=true`: the retained versions of one key, newest last. Each further page goes back in time.
pub async fn history(mut call: Call, key: Key) -> Answer {
    let mut reading = call.reading()?;
    let limit = call.query.number("limit", 1..=ITEMS_MAX)?.unwrap_or(ITEMS_DEFAULT);
    let list = cursor::list_hash(&[b"history", key.name()]);
    let cursor = call.query.text("cursor")?.map(|text| Cursor::decode(&text, list)).transpose()?;
    let before = cursor.map(|cursor| cursor.revision);
    reading.min_revision = reading.min_revision.max(before);
    call.format(&[("json", Format::Json)])?;
    call.query.done()?;
    call.settle(&Selection::Key(key.clone()), reading).await?;
    let history = app::history(&call.edge, &key, before, usize::try_from(limit).unwrap_or(usize::MAX))?;
    Ok(body::history(&key, &history, |revision| Cursor { revision, list, last: Vec::new() }.encode()))
}
