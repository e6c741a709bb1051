//! Handlers for `/v1/versions`: list, compare, purge and roll back the versions of keys, and manage their policies.

pub mod body;

use std::cmp::Reverse;

use coracle_api::ErrorCode::{AlreadyExists, Compacted, CursorExpired, RevisionMismatch};
use coracle_app::resources::kv::cursor_name;
use coracle_app::resources::versions as app;
use coracle_store::Store;
use coracle_store::versions::Scope;
use coracle_store::versions::policy_key;
use coracle_store::{Key, ResourceType, Selection, limits};

use crate::handlers::keys::check_key;
use crate::handlers::prelude::*;
use crate::handlers::shared::list::{CURSOR, LIMIT};
use crate::handlers::shared::settings;
use crate::response::cursor::{ListCursor, list_hash};

pub fn group() -> RouteGroup {
    let description =
        "The last versions of the keys under a versioned prefix: list and compare them, and roll back.";
    RouteGroup::new("Versions", description, &[routes])
}

fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/versions", list, Authenticated)
            .summary("List the versions of a key or a prefix, newest first.")
            .with_values()
            .operation_id("versions.list")
            .example_query("prefix=config/")
            .problems(&[CursorExpired]),
        Endpoint::delete("/v1/versions", purge, Authenticated)
            .summary("Remove all versions of a key or a prefix except the current ones.")
            .description(
                "Requires `purge` on the keys. The history keeps the old values until it is compacted.",
            )
            .audited(Audit::InFile)
            .operation_id("versions.purge")
            .example_query("prefix=config/"),
        Endpoint::get("/v1/versions/diff", diff, Authenticated)
            .summary("List the keys that differ between two revisions.")
            .with_values()
            .operation_id("versions.diff")
            .example_query("prefix=config/")
            .problems(&[Compacted, CursorExpired]),
        Endpoint::post("/v1/versions/rollback", rollback, Authenticated)
            .summary("Restore a key or a prefix to its state at a revision, atomically.")
            .description(
                "The rollback is a new write. It deletes the keys that were created since, and leaves keys \
                 with a session alone.",
            )
            .audited(Audit::InFile)
            .operation_id("versions.rollback")
            .example_query("prefix=config/")
            .problems(&[Compacted, RevisionMismatch]),
        Endpoint::get("/v1/versions/policies", policies, Authenticated)
            .summary("List the versioned prefixes.")
            .operation_id("versions.policies"),
        Endpoint::put("/v1/versions/policies", set_policy, Authenticated)
            .summary("Keep the last versions of each key under a prefix.")
            .description("Requires `configure` on the prefix. Versioned prefixes must not overlap.")
            .audited(Audit::InFile)
            .operation_id("versions.set_policy")
            .problems(&[AlreadyExists]),
        Endpoint::delete("/v1/versions/policies", delete_policy, Authenticated)
            .summary("Stop keeping versions under a prefix, and remove them.")
            .description("Requires `configure` on the prefix. The keys themselves stay.")
            .audited(Audit::InFile)
            .operation_id("versions.delete_policy"),
    ]
}

pub const KEEP_DEFAULT: u64 = 20;
pub const KEEP_DELETED_DEFAULT: Millis = Millis(30 * 86_400_000);
const KEEP_DELETED_MIN: Span = Span::from_millis_saturating(*limits::KEEP_DELETED_MS.start());
pub const KEEP_DELETED_MAX: Span = Span::from_millis_saturating(*limits::KEEP_DELETED_MS.end());

const PREFIX: Param = text(0, limits::KEY_BYTES).example("config/");

params! {
    struct ScopeParams {
        /// Select one key. Exactly one of `key` and `prefix` is required.
        key: Option<Vec<u8>> = text(1, usize::MAX).example("config/a"),
        /// Select the keys that start with this prefix, which must lie within one versioned prefix.
        prefix: Option<Prefix> = PREFIX,
    }

    struct PolicyParams {
        /// The versioned prefix. An empty one covers all keys.
        prefix: Prefix = PREFIX,
    }

    struct PageParams {
        limit: usize = LIMIT,
        cursor: Option<String> = CURSOR,
        freshness: Freshness,
    }
}

pub struct Prefix(Key);

impl QueryField for Prefix {
    fn parse(param: &Param, input: &mut Input<'_>) -> Parsed<Self> {
        match input.query.bytes(param.name) {
            Some(prefix) if prefix.len() > limits::KEY_BYTES => {
                Err(bad_query(param.name, "is longer than the maximum key length"))
            }
            prefix => Ok(prefix.map(|prefix| Self(Key::new(ResourceType::KV, &prefix)))),
        }
    }
}

/// Returns the prefix of a policy, if the caller may configure it.
async fn authorized_prefix(call: &mut Context, params: PolicyParams) -> HandlerResult<Key> {
    let Prefix(prefix) = params.prefix;
    call.require(|| Verb::Configure.on(Scope::Prefix(prefix.clone()).names())).await?;
    Ok(prefix)
}

/// Returns the selected keys, if the caller has `verb` and `read` on them.
async fn authorized_scope(call: &mut Context, params: ScopeParams, verb: Verb) -> HandlerResult<Scope> {
    let scope = match (params.key, params.prefix) {
        (Some(key), None) => check_key(&key, false).map(|()| Scope::Key(Key::new(ResourceType::KV, &key)))?,
        (None, Some(Prefix(prefix))) => Scope::Prefix(prefix),
        (None, None) => return Err(bad_query("key", "required unless prefix is given")),
        (Some(_), Some(_)) => return Err(bad_query("prefix", "cannot be combined with key")),
    };
    for verb in [verb, Verb::Read] {
        call.require(|| verb.on(scope.names())).await?;
    }
    Ok(scope)
}

/// The page of a list or diff that a request selects.
struct Page {
    limit: usize,
    /// The revision and the key at which a later page starts.
    start: Option<(Revision, Key)>,
    list: u64,
}

impl Page {
    /// Waits until this node can read the page. `what` identifies the list.
    async fn prepare(call: &Context, params: PageParams, scope: &Scope, what: &[u8]) -> HandlerResult<Self> {
        let PageParams { limit, cursor, mut freshness } = params;
        let list = list_hash(&[what, &[u8::from(matches!(scope, Scope::Key(_)))], scope.first().name()]);
        let cursor = cursor.map(|text| ListCursor::decode(&text, list)).transpose()?;

        freshness.min_revision = freshness.min_revision.max(cursor.as_ref().map(|cursor| cursor.revision));
        call.await_freshness(&Selection::Prefix(scope.first().as_bytes().to_vec()), freshness).await?;
        let mut start = None;
        if let Some(cursor) = cursor {
            let detail = "the cursor's key no longer has versions; restart the list without a cursor";
            let key = app::resolve_cursor_name(&call.state, &cursor.last).await;
            let key = key.ok_or_else(|| Problem::from_code(ErrorCode::CursorExpired, detail))?;
            start = Some((cursor.revision, key));
        }
        Ok(Self { limit, start, list })
    }

    fn cursor(&self, revision: Revision, key: &Key) -> String {
        ListCursor { revision, list: self.list, last: cursor_name(key.name()) }.encode()
    }
}

params! { struct VersionsParams {
    scope: ScopeParams,
    /// Start with the versions at or before this revision.
    revision: Revision = param().or(u64::MAX),
    /// Omit the values.
    keys_only: bool,
    page: PageParams,
}}

async fn list(
    QueryParams(params): QueryParams<VersionsParams>,
    mut call: Call,
) -> ApiResult<api::KeyVersions> {
    let scope = authorized_scope(&mut call, params.scope, Verb::Read).await?;
    let newest = params.revision;
    let with_values = !params.keys_only;
    let page = Page::prepare(&call, params.page, &scope, b"versions").await?;
    let (newest, key) = page.start.clone().unwrap_or_else(|| (newest, scope.first().clone()));
    let found = app::list(&call.state, &scope, (Reverse(newest), key), page.limit).await?;
    call.state.await_room(body::versions_bytes(&found, with_values)).await?;
    Ok(body::versions(&found, with_values, |revision, key| page.cursor(revision, key)))
}

params! { struct DiffParams {
    scope: ScopeParams,
    /// The revision to compare.
    from: Revision,
    /// The revision to compare it with. The default is the current one.
    to: Option<Revision>,
    page: PageParams,
}}

async fn diff(QueryParams(params): QueryParams<DiffParams>, mut call: Call) -> ApiResult<api::KeyDiff> {
    let scope = authorized_scope(&mut call, params.scope, Verb::Read).await?;
    let from = params.from;
    let to = params.to;
    let page = Page::prepare(&call, params.page, &scope, format!("diff {from} {to:?}").as_bytes()).await?;
    let revision = call.state.revision();
    let (to, start) = page.start.clone().unwrap_or_else(|| (to.unwrap_or(revision), scope.first().clone()));
    let found = app::diff(&call.state, &scope, [from, to], start, page.limit).await?;
    call.state.await_room(body::diff_bytes(&found)).await?;
    Ok(body::diff(&found, [from, to], revision, |key| page.cursor(to, key)))
}

params! { struct RollbackParams {
    scope: ScopeParams,
    /// The revision whose state is restored.
    revision: Revision,
    /// Fail if a selected key has changed after this revision, such as the `to` of a diff.
    if_unchanged_since: Option<Revision>,
    comment: Comment,
}}

async fn rollback(
    QueryParams(params): QueryParams<RollbackParams>,
    Write(mut call, mut caller, ()): Write,
) -> ApiResult<api::RolledBack> {
    let scope = authorized_scope(&mut call, params.scope, Verb::Write).await?;
    params.comment.add_to(&mut caller);
    let done = app::rollback(&call.state, caller, scope, params.revision, params.if_unchanged_since).await?;
    Ok(Reply::written(&done, &body::rolled_back(&done)))
}

async fn purge(
    QueryParams(params): QueryParams<ScopeParams>,
    Write(mut call, caller, ()): Write,
) -> ApiResult<api::Deleted> {
    let scope = authorized_scope(&mut call, params, Verb::Purge).await?;
    Ok(Reply::deleted(&app::purge(&call.state, caller, scope).await?))
}

async fn policies(
    QueryParams(freshness): QueryParams<Freshness>,
    call: Call,
) -> ApiResult<api::VersionPolicies> {
    call.await_freshness(&Selection::All, freshness).await?;
    let (policies, revision) = app::policies(&call.state, &call.auth.read_filter());
    let mut body = api::VersionPolicies::default();
    body.items = policies.iter().map(|(prefix, policy)| body::policy(prefix, policy)).collect();
    body.revision = revision.0;
    Ok(Reply::read(revision, &body))
}

params! { struct SetPolicyParams {
    policy: PolicyParams,
    /// The number of versions per key, including the current one. If omitted, it stays as it is, or is 20 for a new prefix.
    keep: Option<u64> = number(1, limits::KEY_VERSIONS),
    /// How long a deleted key keeps its versions. If omitted, it stays as it is, or is 30 days for a new prefix.
    keep_deleted: Option<Millis> = duration(KEEP_DELETED_MIN, KEEP_DELETED_MAX),
    merge: settings::MergeParams,
}}

async fn set_policy(
    QueryParams(params): QueryParams<SetPolicyParams>,
    Write(mut call, caller, ()): Write,
) -> ApiResult<api::VersionPolicy> {
    let SetPolicyParams { policy, keep: new_keep, keep_deleted: new_keep_deleted, merge: _merge } = params;
    let prefix = authorized_prefix(&mut call, policy).await?;
    let read = |store: &Store| {
        let stored = store.versions().policies().find(|(it, _)| **it == prefix);
        stored.map_or((KEEP_DEFAULT, KEEP_DELETED_DEFAULT), |(_, it)| (it.keep, it.keep_deleted))
    };
    let write = |caller, (keep, keep_deleted): (u64, Millis)| {
        let keep = new_keep.unwrap_or(keep);
        let keep_deleted = new_keep_deleted.unwrap_or(keep_deleted);
        let written = app::set_policy(&call.state, caller, prefix.clone(), keep, keep_deleted);
        async { Ok(written.await?) }
    };

    let done = settings::change(&call.state, &caller, policy_key(&prefix), read, write).await?;
    Ok(Reply::written(&done, &body::policy(&prefix, &done.outcome)))
}

async fn delete_policy(
    QueryParams(params): QueryParams<PolicyParams>,
    Write(mut call, caller, ()): Write,
) -> ApiResult<api::Deleted> {
    let prefix = authorized_prefix(&mut call, params).await?;
    Ok(Reply::deleted(&app::delete_policy(&call.state, caller, prefix).await?))
}
