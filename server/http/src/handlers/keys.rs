//! Handlers for `/v1/kv`: read, write and delete single keys, and dispatch range requests.

mod body;
mod conditions;
mod list;

use std::sync::Arc;

use coracle_api::{CodeV2 as Code, Problem, Span};
use coracle_app::error::rejection::key_not_found;
use coracle_app::resources::kv as app;
use coracle_store::auth::{NameSet, Verb};
use coracle_store::command::{Append, Attach, Delete, Precondition, Put};
use coracle_store::{Key, Record, ResourceType, Revision, Selection, SessionId, Value, limits};
use http::{Method, StatusCode, header};
use percent_encoding::percent_decode_str;

use self::conditions::EntityTags;
use crate::handlers::sessions;
use crate::handlers::shared::{holds, watch};
use crate::request::body::content_type;
use crate::request::call::HttpCall;
use crate::request::lifetime::{SessionLifetime, parse_lifetime};
use crate::request::read::ResponseFormat;
use crate::response::problem::{HandlerResult, HttpError, bad_query};
use crate::response::respond;
use crate::state::HttpState;

pub use conditions::precondition;

/// Length of the path before a key: `/v1/kv/`.
const BEFORE_KEY: usize = "/v1/kv/".len();

/// Handles every request for `/v1/kv` and `/v1/kv/{*key}`.
pub async fn serve(mut call: HttpCall) -> HandlerResult {
    let exact = if call.uri.path().len() > BEFORE_KEY { None } else { call.query.bytes("key") };
    let Some(key) = key_of(&call, exact)? else {
        // Boxed, like the other rare paths below, so that the futures of the hot paths stay small.
        return Box::pin(list::serve(call)).await;
    };
    let need = match call.method {
        Method::GET | Method::HEAD => |key: &Key| Verb::Read.on(NameSet::One(key.clone())),
        Method::POST => |key: &Key| Verb::Write.on(NameSet::Prefix(key.clone())),
        _ => |key: &Key| Verb::Write.on(NameSet::One(key.clone())),
    };
    call.require(|| need(&key)).await?;
    match call.method {
        Method::GET | Method::HEAD => read(call, key).await,
        Method::PUT => put(call, key).await,
        Method::DELETE => delete(call, key).await,
        Method::POST => Box::pin(append(call, key)).await,
        _ => Err(method_not_allowed("GET, HEAD, PUT, DELETE, POST")),
    }
}

fn method_not_allowed(allowed: &'static str) -> HttpError {
    Problem::new_v2(Code::MethodNotAllowed, format!("method not allowed; this path accepts {allowed}"))
        .with("allowed", allowed)
        .into()
}

/// Returns the key named by the path or by `key=`, or `None` for a range request.
fn key_of(call: &HttpCall, exact: Option<Vec<u8>>) -> HandlerResult<Option<Key>> {
    let path = call.uri.path();
    let name = match exact {
        Some(name) => name,
        None if path.len() <= BEFORE_KEY => return Ok(None),
        None => percent_decode_str(&path[BEFORE_KEY..]).collect(),
    };
    check_key(&name, matches!(call.method, Method::PUT | Method::POST))?;
    Ok(Some(Key::new(ResourceType::KV, &name)))
}

/// Checks that a key is not empty and, if `is_bounded`, not too long. The length limit applies only to writes: etcd
/// clients can create longer keys, which must remain readable and deletable.
pub fn check_key(name: &[u8], is_bounded: bool) -> HandlerResult<()> {
    if name.is_empty() || (is_bounded && name.len() > limits::KEY_BYTES) {
        let detail = format!("must be 1 to {} bytes actual={}", limits::KEY_BYTES, name.len());
        return Err(Problem::invalid("path", "key", detail).into());
    }
    Ok(())
}

async fn read(mut call: HttpCall, key: Key) -> HandlerResult {
    if let Some(watch_params) = watch::parse_if_requested(&mut call)? {
        let scope = watch::HttpWatchScope::kv(Selection::Key(key));
        return Box::pin(watch::open(call, watch_params, scope)).await;
    }
    if call.query.flag("history")?.unwrap_or(false) {
        return Box::pin(list::history(call, key)).await;
    }
    let freshness = call.freshness()?;
    let at = call.query.number("revision", 0..=u64::MAX)?.map(Revision);
    let poll = call.long_poll()?;
    let format = call.format(&[("raw", ResponseFormat::Raw), ("json", ResponseFormat::Json)])?;
    let if_none_match = EntityTags::parse(&mut call, "if_none_match", &header::IF_NONE_MATCH)?;
    let if_match = EntityTags::parse(&mut call, "if_match", &header::IF_MATCH)?;
    call.query.finish()?;
    let wanted = KeyReadParams { key, format, if_match, if_none_match };
    match poll {
        Some(_) if at.is_some() => {
            Err(bad_query("wait", "cannot be combined with revision, because a past revision never changes"))
        }
        Some(poll) => {
            let selection = Selection::Key(wanted.key.clone());
            let answer = move |state: &HttpState, quiet: Option<Revision>| match quiet {
                Some(revision) => Ok(respond::not_modified(revision)),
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
    }
}

/// The parameters of a single-key read, which is performed once this node is fresh enough.
struct KeyReadParams {
    key: Key,
    format: Option<ResponseFormat>,
    if_match: Option<EntityTags>,
    if_none_match: Option<EntityTags>,
}

impl KeyReadParams {
    fn response(&self, (found, revision): (Option<Arc<Record>>, Revision)) -> HandlerResult {
        let key = &self.key;
        let Some(record) = found else { return Err(key_not_found(key, revision).into()) };
        if self.if_match.as_ref().is_some_and(|tags| !tags.matches(record.mod_revision)) {
            return Err(conditions::revision_mismatch(key, &record, revision));
        }
        if self.if_none_match.as_ref().is_some_and(|tags| tags.matches(record.mod_revision)) {
            let mut response = respond::not_modified(revision);
            respond::item_headers(response.headers_mut(), &record);
            return Ok(response);
        }
        Ok(match self.format {
            Some(ResponseFormat::Json) => respond::entry(revision, key, &record),
            _ => respond::raw(revision, &record),
        })
    }
}

async fn put(mut call: HttpCall, key: Key) -> HandlerResult {
    let precondition = precondition(&mut call)?;
    let lifetime = parse_lifetime(&mut call)?;
    let keep = call.query.flag("keep_session")?.unwrap_or(false);
    let return_previous = previous(&mut call)?;
    if keep && lifetime.is_some() {
        return Err(bad_query("keep_session", "cannot be combined with session, ttl or hold"));
    }
    let bytes = call.read_value().await?;
    let content_type = content_type(&call.headers, &bytes)?;
    let otherwise = if keep { Attach::Keep } else { Attach::None };
    let SessionLifetime { attach, private, hold } = lifetime.unwrap_or(SessionLifetime::none(otherwise));
    let prepared = hold.map(|hold| holds::prepare(&mut call, hold)).transpose()?;
    let caller = call.commented_caller(&bytes).await?;
    let put = Put { key, value: Value::from(&*bytes), content_type, attach, precondition, return_previous };
    let done = app::put(&call.state, caller, put).await?;
    if let (Some(prepared), Some(session)) = (prepared, done.outcome.session) {
        return sessions::hold_written(&call, prepared, done.map(|_| session)).await;
    }
    let status = if done.outcome.version == 1 { StatusCode::CREATED } else { StatusCode::OK };
    let valid_for = valid_for(&call, private, done.outcome.session).await;
    Ok(body::written(status, &done, valid_for, return_previous))
}

/// Parses `return=previous`.
fn previous(call: &mut HttpCall) -> HandlerResult<bool> {
    Ok(call.query.one_of("return", &[("previous", true), ("none", false)])?.unwrap_or(false))
}

/// Returns the validity of the private session opened for a key. A client that passed its own session already knows it.
async fn valid_for(
    call: &HttpCall,
    private: Option<(SessionId, Span)>,
    session: Option<SessionId>,
) -> Option<Span> {
    let (Some(_), Some(session)) = (private, session) else { return None };
    Some(call.state.initial_ttl(private, session, call.received).await)
}

async fn delete(mut call: HttpCall, key: Key) -> HandlerResult {
    let precondition = precondition(&mut call)?;
    let return_previous = previous(&mut call)?;
    if return_previous || precondition != Precondition::None {
        call.require(|| Verb::Read.on(NameSet::One(key.clone()))).await?;
    }
    let bytes = call.read_ignored_body().await?;
    let caller = call.commented_caller(&bytes).await?;
    let delete = Delete { key: key.clone(), precondition, return_previous };
    Ok(body::deleted(&key, &app::delete(&call.state, caller, delete).await?, return_previous))
}

/// `POST /v1/kv/{dir}/`: creates a sequential key whose name the server assigns.
async fn append(mut call: HttpCall, key: Key) -> HandlerResult {
    let Some((b'/', directory)) = key.name().split_last() else {
        let problem = Problem::new_v2(Code::MethodNotAllowed, "POST requires a path that ends with a slash");
        return Err(problem.with("allowed", "GET, HEAD, PUT, DELETE").into());
    };
    // The server appends a slash and twenty digits.
    if directory.is_empty() || directory.len() + 21 > limits::KEY_BYTES {
        let detail = format!(
            "must be 1 to {} bytes before the trailing slash actual={}",
            limits::KEY_BYTES - 21,
            directory.len()
        );
        return Err(Problem::invalid("path", "key", detail).into());
    }
    let directory = Key::new(ResourceType::KV, directory);
    let lifetime = parse_lifetime(&mut call)?;
    let bytes = call.read_value().await?;
    let content_type = content_type(&call.headers, &bytes)?;
    let SessionLifetime { attach, private, hold } = lifetime.unwrap_or(SessionLifetime::none(Attach::None));
    let prepared = hold.map(|hold| holds::prepare(&mut call, hold)).transpose()?;
    let caller = call.commented_caller(&bytes).await?;
    let append = Append { directory, value: Value::from(&*bytes), content_type, attach };
    let done = app::append(&call.state, caller, append).await?;
    if let (Some(prepared), Some(session)) = (prepared, done.outcome.session) {
        return sessions::hold_written(&call, prepared, done.map(|_| session)).await;
    }
    let valid_for = valid_for(&call, private, done.outcome.session).await;
    let mut response = body::written(StatusCode::CREATED, &done, valid_for, false);
    if let Ok(location) = format!("/v1/kv/{}", escape_key(done.outcome.key.name())).try_into() {
        response.headers_mut().insert(header::LOCATION, location);
    }
    Ok(response)
}

/// Percent-encodes a key for use in a URL path, leaving its slashes unescaped.
pub fn escape_key(name: &[u8]) -> String {
    const SPECIAL: &percent_encoding::AsciiSet =
        &percent_encoding::NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'~');
    percent_encoding::percent_encode(name, SPECIAL).to_string()
}
