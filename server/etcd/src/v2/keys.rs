//! The handler of `/v2/keys`: parses the request, makes one application call, and builds the response.

use std::cell::LazyCell;

use bytes::Bytes;
use coracle_api::ErrorCode;
use coracle_app::auth::UsageKind;
use coracle_app::auth::audit::{Audit, PendingAudit};
use coracle_app::etcd_v2::{self, V2ReadRequest, V2ReadResult, V2RequestError, V2WaitRequest, V2Waiter};
use coracle_app::request::objects::aside;
use coracle_app::{App, Caller, cluster};
use coracle_recipes::etcd_v2::{Action, DeleteScope, Operation, TreeOperation};
use coracle_store::auth::{self, RequiredPermission};
use futures::{Stream, StreamExt, future, stream};
use http::request::Parts;
use http::{StatusCode, header};
use tokio::time::Instant;

use super::KEYS;
use super::error::{Error, V2ErrorCode};
use super::form::FormOptions;
use super::redact::{self, PathRedactor};
use super::request::{KeysRequest, parse};
use super::response::{self, JSON, V2Response};
use crate::auth::EtcdCaller;
use crate::http_message::{Response, streaming_response};
use crate::request_body::{MeteredBody, read_body};

const FORM: &str = "application/x-www-form-urlencoded";

pub async fn respond(client: &EtcdCaller, head: &Parts, body: MeteredBody) -> Result<Response, Error> {
    let app = &client.app;
    let form = options(head, &read_body(app, body).await?)?;
    let caller = client.auth.caller(Instant::now(), app.deadline());

    match parse(&head.method, &head.uri.path()[KEYS.len()..], &form)? {
        KeysRequest::Change { operation, omits_nodes } => {
            change(client, caller, operation, omits_nodes).await
        }
        KeysRequest::Read(request) => read(client, &caller, request).await,
        KeysRequest::Wait(request) => wait(client, &caller, request).await,
    }
}

/// Applies a write. With `is_terse`, the response omits the nodes.
async fn change(
    client: &EtcdCaller,
    caller: Caller,
    operation: Operation,
    is_terse: bool,
) -> Result<Response, Error> {
    let app = &client.app;
    let creates =
        matches!(operation.verb, TreeOperation::Set(_) | TreeOperation::Create(_) | TreeOperation::Append(_));
    client
        .require(|| RequiredPermission {
            verb: auth::Verb::Write,
            ..redact::read_permission(&operation.path)
        })
        .await?;

    let redactor = PathRedactor::new(client, &operation.path);
    let is_audited =
        matches!(operation.verb, TreeOperation::Delete(DeleteScope::Tree)) && Audit::InFile.applies(app);
    let audit = is_audited
        .then(|| PendingAudit::start(client, format!("delete directory={:?}", operation.path.as_str())));
    let changed = etcd_v2::change(app, caller, operation).await;
    if let Some(audit) = audit {
        audit.finish(match &changed {
            Ok(_) => Ok(app.revision()),
            Err(V2RequestError::Api(error)) => Err(error.code),
            Err(V2RequestError::Rejected(_)) => Err(ErrorCode::InvalidArgument),
        });
    }

    let event = changed.map_err(|error| redactor.redact_error(error, creates))?;
    let is_new = matches!(event.action, Action::Set | Action::Create) && event.previous.is_none();
    let status = if is_new { StatusCode::CREATED } else { StatusCode::OK };
    let response = response::json(status, &V2Response::event(&event, is_terse));
    Ok(with_index_headers(app, response, event.index))
}

async fn read(client: &EtcdCaller, caller: &Caller, request: V2ReadRequest) -> Result<Response, Error> {
    let app = &client.app;
    client.require(|| redact::read_permission(&request.path)).await?;
    let redactor = PathRedactor::new(client, &request.path);
    let V2ReadResult { tree, index, is_large } =
        etcd_v2::read(app, caller, request).await.map_err(|error| redactor.redact_error(error, false))?;

    let app = app.clone();
    let serialize = move || {
        let now = LazyCell::new(|| etcd_v2::now(&app));
        response::packed_json(&V2Response::tree(&tree, &|| *now))
    };
    let json = if is_large { aside(serialize).await } else { serialize() };
    Ok(with_index_headers(&client.app, response::large_json(&client.app, json), index))
}

async fn wait(client: &EtcdCaller, caller: &Caller, request: V2WaitRequest) -> Result<Response, Error> {
    let app = &client.app;
    let (most, counted) =
        if request.is_stream { (usize::MAX, UsageKind::Stream) } else { (1, UsageKind::Wait) };
    client.require(|| redact::read_permission(&request.path)).await?;
    client.auth.count_usage(app, counted)?;

    let redactor = PathRedactor::new(client, &request.path);
    let waiter = etcd_v2::wait(app, caller, request).await?;
    let index = waiter.index;
    let response = streaming_response(JSON, event_lines(client, waiter, redactor).take(most));
    Ok(with_index_headers(app, response, index))
}

/// Adds the v2 store's `index`, and the Raft index and term.
fn with_index_headers(app: &App, mut response: Response, index: u64) -> Response {
    let status = cluster::status(app);
    let headers = response.headers_mut();
    headers.insert(response::INDEX_HEADER, index.into());
    headers.insert("x-raft-index", status.committed.into());
    headers.insert("x-raft-term", status.term.into());
    response
}

fn options(head: &Parts, body: &[u8]) -> Result<FormOptions, Error> {
    let mut form = FormOptions::default();
    let query = head.uri.query().unwrap_or_default();
    let content_type = head.headers.get(header::CONTENT_TYPE).and_then(|it| it.to_str().ok());
    let media_type = content_type.and_then(|it| it.split(';').next()).unwrap_or_default().trim();
    if head.method.is_safe() || body.is_empty() {
        // There is no form.
    } else if media_type.eq_ignore_ascii_case(FORM) {
        form.read(body)?;
    } else if query.is_empty() {
        return Err(Error::new(V2ErrorCode::InvalidForm, format!("the body is not {FORM}")));
    }
    form.read(query.as_bytes())?;
    Ok(form)
}

/// Streams events, one per line. If the caller loses access, the stream ends without an error, as it does when the node
/// stops. The client's next request gets the reason.
fn event_lines(
    client: &EtcdCaller,
    waiter: V2Waiter,
    redactor: PathRedactor,
) -> impl Stream<Item = Bytes> + use<> {
    let events = stream::unfold(waiter, |mut waiter| async { Some((waiter.next().await?, waiter)) });
    let line =
        move |event| response::json_line(&V2Response::event(&redactor.redact_event(event), false)).into();
    client.clone().stream(Box::pin(events)).filter_map(|event| future::ready(event.ok())).map(line)
}
