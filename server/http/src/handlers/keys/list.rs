//! Handlers that list, count and delete ranges of keys, and list the versions of one key.

use coracle_app::request::text_filter::TextFilter;
use coracle_app::resources::kv::{self as app, KeyListPage, KeyListQuery, KeySelector};
use coracle_store::{Key, Order, Selection, limits};
use futures::TryFutureExt;

use super::{ANY_EXACT, WITH_KEY, WITHOUT_KEY, body, read, write};
use crate::handlers::prelude::*;
use crate::handlers::shared::list::{CURSOR, LIMIT, ListCount, PageParams, Pagination};
use crate::handlers::shared::{filter, watch};
use crate::response::cursor::{self, ListCursor};

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/kv", list, Authenticated)
            .summary("List keys, or read the key given in `key`.")
            .description(
                "With `key`, this behaves like `GET /v1/kv/{key}` and does not accept the list parameters.",
            )
            .with_values()
            .watches::<api::Entry>()
            .responds(200, Content::Value)
            .problems(&[ErrorCode::KeyNotFound, ErrorCode::RevisionMismatch]),
        Endpoint::delete("/v1/kv", delete, Authenticated)
            .summary("Delete a range of keys, or the key given in `key`.")
            .with_values()
            .operation_id("kv.delete_range")
            .example_query("prefix=app/")
            .problems(&[ErrorCode::RevisionMismatch]),
    ]
}

/// A page of keys, one entry with `key=`, or a key's versions with `history=true`.
#[derive(schemars::JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
#[allow(dead_code, reason = "for its schema only")]
pub enum Listed {
    List(api::KvPage),
    History(api::KvHistory),
    Entry(api::Entry),
}

impl From<read::One> for Listed {
    fn from(one: read::One) -> Self {
        match one {
            read::One::Entry(entry) => Self::Entry(entry),
            read::One::History(history) => Self::History(history),
        }
    }
}

params! { struct RangeParams {
    /// Select the keys that start with this prefix.
    prefix: Option<Vec<u8>> = param().example("app/"),
    /// Start of the key range, inclusive.
    start: Option<Vec<u8>> = param().example("a"),
    /// End of the key range, exclusive.
    end: Option<Vec<u8>> = param().example("b"),
}}

/// Returns `None` if no parameter is given.
fn selector(RangeParams { prefix, start, end }: RangeParams) -> HandlerResult<Option<KeySelector>> {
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

params! {
    struct ListKeysParams {
        listing: Listing = WITHOUT_KEY,
        key: Option<Key> = ANY_EXACT,
        one: Option<read::KeyRead> = WITH_KEY.documents(&["history", "if_match", "if_none_match"]),
        page: PageParams = param().when(|input| !input.is_watch && !input.query.has(&["key"])),
        mode: ReadOrWatch = WITHOUT_KEY,
    }

    struct Listing {
        range: RangeParams,
        /// Omit the values, and return their `size`.
        keys_only: bool = UNLESS_WATCH,
        /// Include only keys that contain this text, ignoring case. A filtered page can be short or empty, so follow
        /// `next_cursor` until it is null. Not for a watch.
        contains: Option<TextFilter> = filter::CONTAINS,
        /// Return only the number of keys. With `contains`, a count that has a `next_cursor` is partial.
        count_only: bool = param().not_for_watch(),
        /// Group keys that are equal up to the next delimiter into one folder in `prefixes`.
        delimiter: Option<Vec<u8>> = UNLESS_WATCH.example("/"),
        /// Sort order by key.
        order: Option<Order> = UNLESS_WATCH,
    }
}

words!(Order { "asc" => Ascending, "desc" => Descending });

async fn list(QueryParams(params): QueryParams<ListKeysParams>, mut call: Call) -> ApiResult<Listed> {
    let ListKeysParams { listing, key, one, page, mode } = params;
    if let Some(key) = key
        && let Some(one) = one
    {
        return Ok(read::get(PathParams(key), QueryParams(one), call).await?.widen(Listed::from));
    }

    let Listing { range, keys_only, contains, count_only, delimiter, order } = listing;
    let keys = selector(range)?.unwrap_or(KeySelector::Prefix(Vec::new()));
    call.require(|| Verb::Read.on(keys.names())).await?;
    if let Some(watch) = mode.watch {
        return watch::open(call, watch, watch::HttpWatchScope::kv(keys.selection())).await.map(Reply::from);
    }

    let order = order.unwrap_or(Order::Ascending);
    if delimiter.as_ref().is_some_and(Vec::is_empty) {
        return Err(bad_query("delimiter", "must not be empty"));
    }
    let view = ListView { order, delimiter: delimiter.as_deref(), contains: contains.as_ref(), count_only };
    let pagination = view.pagination(page, &keys)?;
    if let Some(unchanged) = pagination.prepare_read(&mut call, keys.selection(), mode.read).await? {
        return Ok(unchanged.into());
    }

    if count_only && contains.is_none() {
        let found = app::count(&call.state, &keys, pagination.pinned_revision()).await;
        let (count, revision) = found.map_err(|error| pagination.history_error(error))?;
        let count = ListCount { count, scanned: count, next_cursor: None, revision };
        return Ok(body::counted(count).widen(Listed::List));
    }

    let after = cursor_position(&call, &pagination).await?;
    let list = view.query(&keys, &pagination, after.as_deref());
    let read = || app::list(&call.state, &list).map_err(|error| pagination.history_error(error));
    let size = |page: &KeyListPage| if count_only { 0 } else { body::listed_bytes(page, keys_only) };
    let listed = call.state.read_with_room(read, size).await?;

    if count_only {
        return Ok(body::counted(count_of_page(&pagination, &listed)).widen(Listed::List));
    }
    let scanned = contains.is_some().then_some(listed.scanned);
    Ok(body::listed(&pagination, &listed, keys_only, scanned).widen(Listed::List))
}

/// How a range of keys is sorted, grouped and filtered.
struct ListView<'a> {
    order: Order,
    delimiter: Option<&'a [u8]>,
    contains: Option<&'a TextFilter>,
    count_only: bool,
}

impl<'a> ListView<'a> {
    /// The pagination of this view of `keys`, which rejects the cursors of other lists.
    fn pagination(&self, page: PageParams, keys: &KeySelector) -> HandlerResult<Pagination> {
        let direction: &[u8] = if self.order == Order::Ascending { b"asc" } else { b"desc" };
        let end = keys.end_name();
        let mut parts = vec![
            keys.start(),
            end.as_deref().unwrap_or(b"\xff\xff"),
            direction,
            self.delimiter.unwrap_or_default(),
        ];
        let counts = [u8::from(self.count_only)];
        parts.extend(self.contains.iter().flat_map(|text| [text.as_bytes(), &counts]));
        Pagination::new(page, &parts)
    }

    /// The query for the page that follows the name `after`.
    fn query(
        &self,
        keys: &'a KeySelector,
        pagination: &Pagination,
        after: Option<&'a [u8]>,
    ) -> KeyListQuery<'a> {
        KeyListQuery {
            keys,
            order: self.order,
            // A count is of keys, not of folders.
            delimiter: self.delimiter.filter(|_| !self.count_only),
            contains: self.contains,
            after,
            limit: if self.count_only { usize::MAX } else { pagination.limit },
            at: pagination.pinned_revision(),
        }
    }
}

/// The full name of the key or folder after which the request's cursor continues, if it has a cursor.
async fn cursor_position(call: &Context, pagination: &Pagination) -> HandlerResult<Option<Vec<u8>>> {
    let Some(mark) = pagination.after() else { return Ok(None) };
    let name = app::resolve_cursor_name(&call.state, mark, pagination.pinned_revision()).await;
    let name = name.map_err(|error| pagination.history_error(error))?;
    name.map(Some).ok_or_else(|| bad_query("cursor", "the cursor does not belong to this list"))
}

/// The number of keys on a filtered page, with a cursor if the count is partial.
fn count_of_page(pagination: &Pagination, listed: &KeyListPage) -> ListCount {
    let resume_after = listed.last_examined().filter(|_| listed.more).map(app::cursor_name);
    ListCount {
        count: listed.rows.len() as u64,
        scanned: listed.scanned,
        next_cursor: pagination.next_cursor(listed.revision, resume_after),
        revision: listed.revision,
    }
}

params! { struct DeleteRangeParams {
    range: RangeParams = WITHOUT_KEY,
    /// Confirms that an empty prefix should delete every key.
    all: bool = WITHOUT_KEY,
    key: Option<Key> = ANY_EXACT,
    one: Option<write::DeleteParams> = WITH_KEY.documents(&["if_match", "if_none_match", "return"]),
    comment: Comment = WITHOUT_KEY,
}}

async fn delete(
    QueryParams(params): QueryParams<DeleteRangeParams>,
    Write(mut call, mut caller, ()): Write,
) -> ApiResult<api::Deleted> {
    if let Some(key) = params.key
        && let Some(one) = params.one
    {
        return write::delete(PathParams(key), QueryParams(one), Write(call, caller, ())).await;
    }

    let Some(keys) = selector(params.range)? else {
        return Err(bad_query("prefix", "required unless start or end is given"));
    };
    if keys.are_all() && !params.all {
        return Err(bad_query("all", "this would delete every key; add all=true to confirm"));
    }
    for verb in [Verb::Write, Verb::Read] {
        call.require(|| verb.on(keys.names())).await?;
    }

    params.comment.add_to(&mut caller);
    let audit = call.start_audit(Audit::InFile, || "delete a range of keys".to_owned());
    let done = app::delete_range(&call.state, caller, keys).await;
    if let Some(audit) = audit {
        audit.finish(done.as_ref().map(|it| it.revision).map_err(|error| error.code));
    }
    Ok(Reply::deleted(&done?))
}

params! { struct HistoryParams {
    freshness: Freshness,
    limit: usize = LIMIT,
    cursor: Option<String> = CURSOR,
    _format: Format = JSON,
}}

/// `GET /v1/kv?key=K&history=true`: the retained versions of one key, newest last. Each further page goes back in time.
pub async fn history(call: Call, key: Key, params: HistoryParams) -> ApiResult<api::KvHistory> {
    let HistoryParams { mut freshness, limit, cursor, .. } = params;
    let list = cursor::list_hash(&[b"history", key.name()]);
    let cursor = cursor.map(|text| ListCursor::decode(&text, list)).transpose()?;
    let before = cursor.map(|cursor| cursor.revision);
    freshness.min_revision = freshness.min_revision.max(before);
    call.await_freshness(&Selection::Key(key.clone()), freshness).await?;
    let read = || app::history(&call.state, &key, before, limit);
    let history = call.state.read_with_room(read, |history| body::history_bytes(&key, history)).await?;
    Ok(body::history(&key, &history, |revision| ListCursor { revision, list, last: Vec::new() }.encode()))
}
