//! Handlers for `/v1/versions`: list, compare, purge and roll back the versions of keys, and manage their policies.

mod body;

use std::cmp::Reverse;

use coracle_api::{self as api, CodeV2 as Code, Problem, Span};
use coracle_app::resources::kv::cursor_name;
use coracle_app::resources::versions as app;
use coracle_store::auth::Verb;
use coracle_store::versions::Scope;
use coracle_store::{Key, Millis, ResourceType, Revision, Selection, limits};
use http::StatusCode;

use crate::handlers::keys::check_key;
use crate::handlers::shared::list::{ITEMS_DEFAULT, ITEMS_MAX};
use crate::request::call::HttpCall;
use crate::response::cursor::{ListCursor, list_hash};
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::respond;

const KEEP_DEFAULT: u64 = 20;
const KEEP_DELETED_DEFAULT: Millis = Millis(30 * 86_400_000);
pub const KEEP_DELETED_MIN: Span = Span::from_millis_saturating(*limits::KEEP_DELETED_MS.start());
pub const KEEP_DELETED_MAX: Span = Span::from_millis_saturating(*limits::KEEP_DELETED_MS.end());

fn parse_prefix(call: &mut HttpCall) -> HandlerResult<Option<Key>> {
    match call.query.bytes("prefix") {
        Some(prefix) if prefix.len() > limits::KEY_BYTES => {
            Err(bad_query("prefix", "is longer than the maximum key length"))
        }
        prefix => Ok(prefix.map(|prefix| Key::new(ResourceType::KV, &prefix))),
    }
}

/// Parses `key` or `prefix`, and requires `verb` and `read` on those keys.
async fn parse_scope(call: &mut HttpCall, verb: Verb) -> HandlerResult<Scope> {
    let scope = match (call.query.bytes("key"), parse_prefix(call)?) {
        (Some(key), None) => check_key(&key, false).map(|()| Scope::Key(Key::new(ResourceType::KV, &key)))?,
        (None, Some(prefix)) => Scope::Prefix(prefix),
        (None, None) => return Err(bad_query("key", "required unless prefix is given")),
        (Some(_), Some(_)) => return Err(bad_query("prefix", "cannot be combined with key")),
    };
    for verb in [verb, Verb::Read] {
        call.require(|| verb.on(scope.names())).await?;
    }
    Ok(scope)
}

/// Parses the prefix of a policy, and requires permission to configure it.
async fn parse_policy_prefix(call: &mut HttpCall) -> HandlerResult<Key> {
    let prefix = parse_prefix(call)?.ok_or_else(|| bad_query("prefix", "required"))?;
    call.require(|| Verb::Configure.on(Scope::Prefix(prefix.clone()).names())).await?;
    Ok(prefix)
}

fn parse_revision(call: &mut HttpCall, name: &'static str) -> HandlerResult<Option<Revision>> {
    Ok(call.query.number(name, 0..=u64::MAX)?.map(Revision))
}

/// The page of a list or diff that a request selects.
struct Page {
    limit: usize,
    /// The revision and the key at which a later page starts.
    start: Option<(Revision, Key)>,
    list: u64,
}

impl Page {
    /// Parses the remaining parameters, and waits until this node can read the page. `what` identifies the list.
    async fn prepare(call: &mut HttpCall, scope: &Scope, what: &[u8]) -> HandlerResult<Self> {
        let limit = call.query.number("limit", 1..=ITEMS_MAX)?.unwrap_or(ITEMS_DEFAULT);
        let list = list_hash(&[what, &[u8::from(matches!(scope, Scope::Key(_)))], scope.first().name()]);
        let cursor = call.query.text("cursor")?.map(|text| ListCursor::decode(&text, list)).transpose()?;
        let mut freshness = call.freshness()?;
        freshness.min_revision = freshness.min_revision.max(cursor.as_ref().map(|cursor| cursor.revision));
        call.query.finish()?;
        call.await_freshness(&Selection::Prefix(scope.first().as_bytes().to_vec()), freshness).await?;
        let mut start = None;
        if let Some(cursor) = cursor {
            let detail = "the cursor's key no longer has versions; restart the list without a cursor";
            let key = app::resolve_cursor_name(&call.state, &cursor.last).await;
            start = Some((cursor.revision, key.ok_or_else(|| Problem::new_v2(Code::CursorExpired, detail))?));
        }
        Ok(Self { limit: usize::try_from(limit).unwrap_or(usize::MAX), start, list })
    }

    fn cursor(&self, revision: Revision, key: &Key) -> String {
        ListCursor { revision, list: self.list, last: cursor_name(key.name()) }.encode()
    }
}

/// `GET /v1/versions`
pub async fn list(mut call: HttpCall) -> HandlerResult {
    let scope = parse_scope(&mut call, Verb::Read).await?;
    let newest = parse_revision(&mut call, "revision")?.unwrap_or(Revision(u64::MAX));
    let with_values = !call.query.flag("keys_only")?.unwrap_or(false);
    let page = Page::prepare(&mut call, &scope, b"versions").await?;
    let (newest, key) = page.start.clone().unwrap_or_else(|| (newest, scope.first().clone()));
    let found = app::list(&call.state, &scope, (Reverse(newest), key), page.limit).await?;
    Ok(body::versions(&found, with_values, |revision, key| page.cursor(revision, key)))
}

/// `GET /v1/versions/diff`
pub async fn diff(mut call: HttpCall) -> HandlerResult {
    let scope = parse_scope(&mut call, Verb::Read).await?;
    let from = parse_revision(&mut call, "from")?.ok_or_else(|| bad_query("from", "required"))?;
    let to = parse_revision(&mut call, "to")?;
    let page = Page::prepare(&mut call, &scope, format!("diff {from} {to:?}").as_bytes()).await?;
    let revision = call.state.revision();
    let (to, start) = page.start.clone().unwrap_or_else(|| (to.unwrap_or(revision), scope.first().clone()));
    let found = app::diff(&call.state, &scope, [from, to], start, page.limit).await?;
    Ok(body::diff(&found, [from, to], revision, |key| page.cursor(to, key)))
}

/// `POST /v1/versions/rollback`
pub async fn rollback(mut call: HttpCall) -> HandlerResult {
    let scope = parse_scope(&mut call, Verb::Write).await?;
    let revision = parse_revision(&mut call, "revision")?.ok_or_else(|| bad_query("revision", "required"))?;
    let if_unchanged_since = parse_revision(&mut call, "if_unchanged_since")?;
    let bytes = call.read_ignored_body().await?;
    let caller = call.commented_caller(&bytes).await?;
    let done = app::rollback(&call.state, caller, scope, revision, if_unchanged_since).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::rolled_back(&done)))
}

/// `DELETE /v1/versions`
pub async fn purge(mut call: HttpCall) -> HandlerResult {
    let scope = parse_scope(&mut call, Verb::Purge).await?;
    let caller = call.write_caller_no_body().await?;
    Ok(respond::deleted(&app::purge(&call.state, caller, scope).await?))
}

/// `GET /v1/versions/policies`
pub async fn policies(mut call: HttpCall) -> HandlerResult {
    let freshness = call.freshness()?;
    call.query.finish()?;
    call.await_freshness(&Selection::All, freshness).await?;
    let (policies, revision) = app::policies(&call.state, &call.auth.read_filter());
    let mut body = api::VersionPolicies::default();
    body.items = policies.iter().map(|(prefix, policy)| body::policy(prefix, policy)).collect();
    body.revision = revision.0;
    Ok(respond::json(StatusCode::OK, revision, &body))
}

/// `PUT /v1/versions/policies`
pub async fn set_policy(mut call: HttpCall) -> HandlerResult {
    let prefix = parse_policy_prefix(&mut call).await?;
    let keep = call.query.number("keep", 1..=limits::KEY_VERSIONS)?.unwrap_or(KEEP_DEFAULT);
    let keep_deleted = call.query.span("keep_deleted", KEEP_DELETED_MIN..=KEEP_DELETED_MAX)?;
    let keep_deleted = keep_deleted.map_or(KEEP_DELETED_DEFAULT, |span| Millis(span.as_millis()));
    let caller = call.write_caller_no_body().await?;
    let done = app::set_policy(&call.state, caller, prefix.clone(), keep, keep_deleted).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::policy(&prefix, &done.outcome)))
}

/// `DELETE /v1/versions/policies`
pub async fn delete_policy(mut call: HttpCall) -> HandlerResult {
    let prefix = parse_policy_prefix(&mut call).await?;
    let caller = call.write_caller_no_body().await?;
    Ok(respond::deleted(&app::delete_policy(&call.state, caller, prefix).await?))
}
