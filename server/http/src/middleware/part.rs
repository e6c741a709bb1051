//! Runs a request that another one carries. The carrier has been admitted, authorized and counted for both.

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use coracle_app::auth::pipeline::ResponseGuard;
use futures::FutureExt;

use crate::message::request_id::RequestId;
use crate::middleware::report::{problem_response, run_handler};
use crate::middleware::request_log::RequestRecord;
use crate::middleware::response_guard;
use crate::request::call::Context;
use crate::response::problem::{HandlerResult, HttpError, PendingProblem};

/// Runs the handler of a request's endpoint in the request's own trace, and serializes its error. It must not wait.
pub async fn respond(carrier: &Context, request: HandlerResult<Request>) -> Response {
    let state = &carrier.state;
    let id = RequestId::next();
    let mut record = None;

    let handled = match request {
        Ok(request) => {
            let endpoint = Context::of_request(&request).endpoint;
            record = RequestRecord::open(state, &request, &carrier.client, id, endpoint.label);
            run_handler(state, &id, record.as_deref(), (endpoint.handler)(request).map(Ok).boxed()).await
        }
        Err(error) => Err(error),
    };
    let response = conclude(carrier, handled, &id, record.as_deref_mut());

    if let Some(record) = &mut record {
        record.status = Some(response.status());
    }
    response
}

/// Serializes the result of a part that is no request of its own.
pub fn finish(carrier: &Context, handled: HandlerResult<Response>) -> Response {
    conclude(carrier, handled, &RequestId::next(), None)
}

fn conclude(
    carrier: &Context,
    handled: HandlerResult<Response>,
    id: &RequestId,
    record: Option<&mut RequestRecord>,
) -> Response {
    let mut response = handled.unwrap_or_else(HttpError::into_response);

    // The state machine can deny the request, and the audit log must show that.
    if response.extensions().get::<PendingProblem>().is_some() {
        let guard = ResponseGuard { request: carrier.guarded_request(), audit_detail: None };
        response = response_guard::finish(guard, response);
    }
    if let Some(PendingProblem(problem)) = response.extensions_mut().remove() {
        response = problem_response(&carrier.state, *problem, id, record);
    }
    response
}
