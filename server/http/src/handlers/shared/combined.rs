//! Handler for a request that carries several independent sends or publishes.
//!
//! Each send runs through the handler of `POST …/messages` as a request of its own. It therefore has the same result and
//! idempotency fingerprint as that request, and a client can repeat it alone at any node.

use axum::body::Body;
use axum::extract::Request;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use coracle_api::{CombinedResults, CombinedSend, CombinedSends, MAX_COMBINED_SENDS};
use coracle_app::request::shared_entry::SharedEntry;
use futures::future::{OptionFuture, join, join_all};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};

use crate::endpoint::operation::SchemaOf;
use crate::handlers::prelude::*;
use crate::handlers::queues::bounds::check_size;
use crate::middleware::part;
use crate::request::body::{self, BodyKind, Payload};
use crate::request::call::ContextSlot;
use crate::request::conditions::IDEMPOTENCY_KEY;
use crate::request::extract::WithBody;
use crate::request::query::QueryString;
use crate::response::combined::write_results;
use crate::response::problem::bad_header;

/// The memory of one send while it waits: its request, its context and its handler's future.
const SEND_BYTES: usize = 10 * 1024;

/// The body of the request.
struct Sends(Vec<CombinedSend>);

impl Payload for Sends {
    const KIND: BodyKind = BodyKind::Json;
    const SCHEMA: Option<SchemaOf> = JsonPayload::<CombinedSends>::SCHEMA;

    fn parse(bytes: &Bytes, headers: &HeaderMap, call: &Context) -> HandlerResult<Self> {
        JsonPayload::parse(bytes, headers, call).map(|JsonPayload(CombinedSends { sends, .. })| Self(sends))
    }

    fn is_repeatable(&self) -> bool {
        let is_key = |name: &String| name.eq_ignore_ascii_case(IDEMPOTENCY_KEY.as_str());
        self.0.iter().all(|send| send.headers.keys().any(is_key))
    }
}

/// Returns the endpoint at `path`, whose last segment replaces `messages` in that of the single send.
pub fn endpoint(path: &'static str) -> Box<Endpoint> {
    Endpoint::post(path, send_each, Permission::Send)
        .description(
            "Each send is a request for `POST …/messages`, with its own result and trace. It can be repeated \
             alone with its idempotency key.",
        )
        .required_body(r#"{"sends":[{"headers":{"content-type":"text/plain"},"base64":"aGVsbG8="}]}"#)
        .problems(&[ErrorCode::TooLarge])
}

async fn send_each(
    PathParams(_): PathParams<String>,
    WithBody(mut call, Sends(sends)): WithBody<Sends>,
) -> ApiResult<CombinedResults> {
    if sends.is_empty() {
        return Err(bad_body("sends: must not be empty"));
    }
    check_size("send_messages", sends.len(), MAX_COMBINED_SENDS as u64)?;
    body::reserve_more(&mut call, sends.len() * SEND_BYTES)?;

    let route = single_path(call.endpoint.path);
    let single = crate::handlers::endpoints().find(|it| it.path == route && it.method == Method::POST);
    let single = single.expect("a queue or topic has a single send");
    let path = single_path(call.uri.path());

    let caller = call.plain_caller();
    call.shared_entry = SharedEntry::new(&call.state, &caller.principal);
    let responses = join_all(sends.into_iter().map(|send| {
        let request = single_request(&call, single, &path, send);
        part::respond(&call, request)
    }));

    // The first poll takes each send to its write. One that gets there later has an entry of its own.
    let proposal = call.shared_entry.as_ref().map(|entry| entry.propose(&call.state, caller));
    let (responses, _) = join(responses, OptionFuture::from(proposal)).await;
    Ok(results(call.state.revision(), responses))
}

fn single_path(combined: &str) -> String {
    let (object, _) = combined.rsplit_once('/').unwrap_or_default();
    format!("{object}/messages")
}

fn single_request(
    call: &Context,
    endpoint: &'static Endpoint,
    path: &str,
    send: CombinedSend,
) -> HandlerResult<Request> {
    let uri = single_uri(path, &send.query)?;
    let query = QueryString::parse(&uri)?;
    let headers = header_map(send.headers)?;
    let body = BASE64.decode(send.base64).map_err(|error| bad_body(format!("base64: {error}")))?;

    // A wait would hold back the other results.
    if let Some(name) = ["wait", "hold", "batch"].into_iter().find(|name| query.has(&[name])) {
        return Err(bad_query(name, "is not allowed in a combined send"));
    }
    if headers.contains_key("prefer") {
        return Err(bad_header("prefer", "is not allowed in a combined send"));
    }

    let mut request = Request::new(Body::from(body));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = uri.clone();
    *request.headers_mut() = headers;
    let context = Context { endpoint, uri, query, ..call.clone() };
    request.extensions_mut().insert(ContextSlot(Some(Box::new(context))));
    Ok(request)
}

fn single_uri(path: &str, query: &str) -> HandlerResult<Uri> {
    let target = if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") };
    // The parser would drop a fragment.
    let uri = Uri::try_from(target).ok().filter(|_| !query.contains('#'));
    uri.ok_or_else(|| bad_body("query: must be percent-encoded"))
}

fn header_map(headers: impl IntoIterator<Item = (String, String)>) -> HandlerResult<HeaderMap> {
    let mut map = HeaderMap::new();
    for (name, value) in headers {
        let invalid = || bad_body(format!("headers: not a valid HTTP header name={name:?}"));
        let parsed = HeaderName::try_from(&name).map_err(|_| invalid())?;
        // An HTTP parser trims a value too.
        let value =
            HeaderValue::from_bytes(value.trim_matches([' ', '\t']).as_bytes()).map_err(|_| invalid())?;
        map.try_append(parsed, value).map_err(|_| invalid())?;
    }
    Ok(map)
}

fn results(revision: Revision, responses: Vec<Response>) -> Reply<CombinedResults> {
    let mut out = br#"{"results":"#.to_vec();
    write_results(&mut out, responses);
    out.push(b'}');
    Reply::hand_written(revision, out)
}
