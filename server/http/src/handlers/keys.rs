//! Handlers for `/v1/kv`. A key is in the path, or in `key=` if a path cannot express it.

mod body;
mod conditions;
pub mod lifetime;
mod list;
mod read;
mod write;

use std::borrow::Cow;

use coracle_store::{Key, ResourceType, limits};
use http::{Method, Uri};
use percent_encoding::percent_decode_str;

use crate::handlers::prelude::*;
use crate::handlers::{events, txn};
use crate::request::query::QueryString;

/// The path of all keys, which is also the route of each in metrics.
pub const PATH: &str = "/v1/kv";

const KEY: Param = text(1, limits::KEY_BYTES).named("key").description(
    "The key, which may contain slashes. If it cannot be written in a URL path, use `/v1/kv?key=`.",
);
const FOLDER: Param = KEY.description("The folder, which must end with a slash.").example("jobs/");
const EXACT: Param =
    KEY.description("Selects a single key. Use it for keys that cannot be written in a URL path.");
/// A key that is read or deleted, which has no length limit.
const ANY_EXACT: Param = Param { kind: Kind::Text(1, usize::MAX), ..EXACT };
const WITH_KEY: Param = param().when(|input| input.query.has(&["key"])).requires("key=a");
const WITHOUT_KEY: Param = param().when(|input| !input.query.has(&["key"]));

pub fn group() -> RouteGroup {
    let description = "The key-value store: read, write, list and watch keys, run transactions, and stream all \
        changes.";
    let mut group = RouteGroup::new("Keys", description, &[read::routes, write::routes, list::routes]);
    group.endpoints.iter_mut().for_each(|endpoint| endpoint.label = PATH);
    let others = [txn::routes, events::routes, events::changes::routes, events::history::routes];
    group.endpoints.extend(others.iter().flat_map(|routes| routes()));
    group
}

pub fn wrong_method(uri: &Uri) -> Problem {
    let has_key =
        uri.path().len() > PATH.len() + 1 || QueryString::parse(uri).is_ok_and(|it| it.has(&["key"]));
    let allowed = if has_key { "GET, HEAD, PUT, DELETE, POST" } else { "GET, HEAD, DELETE" };
    let detail = format!("method not allowed; this path accepts {allowed}");
    Problem::from_code(ErrorCode::MethodNotAllowed, detail).with("allowed", allowed)
}

fn creates_key(call: &Context) -> bool {
    matches!(call.endpoint.method, Method::PUT | Method::POST)
}

fn plain_key(call: &Context, name: &[u8]) -> HandlerResult<Key> {
    check_key(name, creates_key(call)).map(|()| Key::new(ResourceType::KV, name))
}

impl FromPath for Key {
    const PARAMS: &[Param] = &[Param { kind: ANY_EXACT.kind, ..KEY }];

    fn from_path(call: &Context) -> HandlerResult<Self> {
        plain_key(call, &Cow::from(percent_decode_str(&call.uri.path()[PATH.len() + 1..])))
    }
}

impl QueryField for Key {
    fn parse(param: &Param, input: &mut Input<'_>) -> Parsed<Self> {
        match input.query.bytes(param.name) {
            None if creates_key(input.call) => Err(wrong_method(&input.call.uri).into()),
            name => name.map(|name| plain_key(input.call, &name)).transpose(),
        }
    }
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

/// Percent-encodes a key for use in a URL path, leaving its slashes unescaped.
pub fn escape_key(name: &[u8]) -> String {
    const SPECIAL: &percent_encoding::AsciiSet =
        &percent_encoding::NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'~');
    percent_encoding::percent_encode(name, SPECIAL).to_string()
}
