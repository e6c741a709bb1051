//! Handlers that read or watch one key.

use std::sync::Arc;

use axum::response::IntoResponse;
use coracle_api::ErrorCode::{Compacted, KeyNotFound, RevisionMismatch};
use coracle_app::error::rejection::{key_not_found, rejection_to_error};
use coracle_app::resources::kv as app;
use coracle_store::auth::NameSet;
use coracle_store::{Key, Record, Rejection};

use super::body;
use super::conditions::ReadConditions;
use super::list::{self, HistoryParams};
use crate::handlers::prelude::*;
use crate::handlers::shared::list::REVISION;
use crate::hints;
use crate::request::read::formats;
use crate::state::HttpState;

pub fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/kv/{*key}", get, Authenticated)
            .summary("Read a key.")
            .description(
                "Returns the value as it was stored. With `format=json`, returns an entry with the value \
                 and its metadata.",
            )
            .with_values()
            .watches::<api::Entry>()
            .responds(200, Content::Value)
            .problems(&[KeyNotFound, Compacted, RevisionMismatch]),
        Endpoint::head("/v1/kv/{*key}", head, Authenticated)
            .summary("Read a key's metadata as headers.")
            .responds(200, Content::None)
            .problems(&[KeyNotFound, Compacted, RevisionMismatch]),
    ]
}

/// A key's entry, or its versions with `history=true`.
#[derive(schemars::JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
#[allow(dead_code, reason = "for its schema only")]
pub enum One {
    Entry(api::Entry),
    History(api::KvHistory),
}

params! {
    struct KeyRead {
        revision: Option<Revision> = REVISION.when(reads_value),
        conditions: ReadConditions = param().when(reads_value),
        /// Return the key's retained versions.
        _history: bool = UNLESS_WATCH.named("history"),
        format: Format = formats(&["raw", "json"]).when(reads_value),
        read: ReadOptions = param().when(reads_value),
        history: Option<HistoryParams> =
            param().when(|input| !input.is_watch && !reads_value(input)).requires("history=true"),
        _watch: bool = watch::WATCH,
        watch: Option<watch::WatchParams> = watch::WATCH_PARAMS,
    }

    struct HeadParams {
        read: KeyRead = param().documents(OF_HEAD),
    }
}

/// The parameters that have an effect on headers.
const OF_HEAD: &[&str] = &[
    "revision",
    "if_match",
    "if_none_match",
    "format",
    "consistency",
    "max_stale",
    "min_revision",
    "wait",
    "after",
];

fn reads_value(input: &Input<'_>) -> bool {
    !input.is_watch && input.query.peek_flag("history") != Some(true)
}

async fn head(
    key: PathParams<Key>,
    QueryParams(params): QueryParams<HeadParams>,
    call: Call,
) -> HandlerResult {
    Ok(get(key, QueryParams(params.read), call).await?.into_response())
}

pub(super) async fn get(
    PathParams(key): PathParams<Key>,
    QueryParams(params): QueryParams<KeyRead>,
    mut call: Call,
) -> ApiResult<One> {
    call.require(|| Verb::Read.on(NameSet::One(key.clone()))).await?;

    // The rare paths are boxed, so that the future of a plain read stays small.
    if let Some(watch) = params.watch {
        let warning = hint_if_missing(&call.state, &key);
        let scope = watch::HttpWatchScope::kv(Selection::Key(key)).with_warning(warning);
        return Box::pin(watch::open(call, watch, scope)).await.map(Reply::from);
    }
    if let Some(history) = params.history {
        return Ok(Box::pin(list::history(call, key, history)).await?.widen(One::History));
    }

    let KeyRead { revision: at, conditions, format, read: ReadOptions { freshness, poll }, .. } = params;
    let wanted = KeyReadParams { key, format, conditions };
    let reply = match poll {
        Some(_) if at.is_some() => {
            Err(bad_query("wait", "cannot be combined with revision, because a past revision never changes"))
        }
        Some(poll) => {
            let selection = Selection::Key(wanted.key.clone());
            let answer = move |state: &HttpState, quiet: Option<Revision>| match quiet {
                Some(revision) => Ok(Reply::from(respond::not_modified(revision))
                    .header(respond::WARNING, hint_if_missing(state, &wanted.key))),
                None => wanted.response(app::read_current(state, &wanted.key)),
            };
            Box::pin(call.respond_on_change(poll, selection, freshness, answer)).await
        }
        None => {
            call.await_freshness(&Selection::Key(wanted.key.clone()), freshness).await?;
            wanted.response(match at {
                None => app::read_current(&call.state, &wanted.key),
                Some(_) => Box::pin(app::read(&call.state, &wanted.key, at)).await?,
            })
        }
    };
    Ok(reply?.widen(One::Entry))
}

/// Returns a hint if the key looks like a prefix, and does not exist.
fn hint_if_missing(state: &HttpState, key: &Key) -> Option<String> {
    hints::for_prefix("kv", key.name()).filter(|_| app::read_current(state, key).0.is_none())
}

/// The parameters of a single-key read, which is performed once this node is fresh enough.
struct KeyReadParams {
    key: Key,
    format: Format,
    conditions: ReadConditions,
}

impl KeyReadParams {
    fn response(&self, (found, revision): (Option<Arc<Record>>, Revision)) -> ApiResult<api::Entry> {
        let key = &self.key;
        let Some(record) = found else {
            let error = HttpError::from(key_not_found(key, revision));
            return Err(match hints::for_prefix("kv", key.name()) {
                Some(hint) => hints::add(error, &hint),
                None => error,
            });
        };

        if self.conditions.if_match.as_ref().is_some_and(|tags| !tags.matches(record.mod_revision)) {
            // This is the same error as for a write.
            let mismatch = Rejection::RevisionMismatch(key.clone(), record.mod_revision);
            return Err(rejection_to_error(&mismatch, revision).into());
        }
        if self.conditions.if_none_match.as_ref().is_some_and(|tags| tags.matches(record.mod_revision)) {
            let mut response = respond::not_modified(revision);
            respond::item_headers(response.headers_mut(), &record);
            return Ok(response.into());
        }

        Ok(match self.format {
            Format("json") => body::entry(revision, key, &record),
            _ => respond::raw(revision, &record).into(),
        })
    }
}
