//! The JSON gateway, which serves `POST /v3/…` regardless of the request's content type.
//!
//! A stream is a sequence of JSON documents.

mod documents;

use std::sync::Arc;

use bytes::Bytes;
use coracle_app::App;
use coracle_app::auth::ClientIdentity;
use futures::{StreamExt, future};
use http::{HeaderValue, StatusCode, header};
use http_body_util::BodyExt;
use serde_json::json;
use tonic::Status;

use crate::call::{EncodedRequests, EncodedResponses, GrpcResult, MessageEncoding, OrStatus};
use crate::dispatch::{CallBody, CallResponse, IncomingCall};
use crate::errors::{cause, http_status};
use crate::http_message::{Response, full_response, streaming_response, with_retry_after};
use crate::limits::RequestLimits;
use crate::methods::EtcdMethod;
use crate::request_body::{BODY_BYTES, BodyReservation, MeteredBody, Request, read_body_up_to};

pub const JSON: &str = "application/json";

pub async fn respond(
    app: App,
    identity: Arc<ClientIdentity>,
    method: Option<&'static EtcdMethod>,
    request: Request,
) -> Response {
    let Some(method) = method else { return error_response(&Status::not_found("Not Found")) };
    if request.method() != http::Method::POST {
        let mut response = error_response(&Status::unimplemented("Method Not Allowed"));
        *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
        response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST"));
        return response;
    }

    let incoming = IncomingCall::new(app.clone(), identity, method, MessageEncoding::Json, request.headers());
    match incoming.serve(JsonCallBody(app, request.into_body())).await {
        Ok(CallResponse::Unary(answer)) => full_response(StatusCode::OK, JSON, answer),
        Ok(CallResponse::Stream(responses)) => stream_response(responses),
        Err(status) => error_response(&status),
    }
}

struct JsonCallBody(App, MeteredBody);

impl CallBody for JsonCallBody {
    async fn single_message(self) -> GrpcResult<Bytes> {
        let limit = BODY_BYTES.max(2 * RequestLimits::of(&self.0).message_bytes());
        read_body_up_to(&self.0, self.1, limit).await.or_status()
    }

    fn reservation(&self) -> &BodyReservation {
        &self.1.reservation
    }

    fn message_stream(self) -> EncodedRequests {
        let reservation = self.1.reservation.clone();
        documents::split(self.1.into_data_stream()).inspect(move |_| reservation.clear()).boxed()
    }
}

/// Sends each response on its own line and in its own chunk, because some clients parse each chunk as one document.
fn stream_response(responses: EncodedResponses) -> Response {
    let line = |has_failed: &mut bool, response: GrpcResult<Vec<u8>>| {
        let line = match &response {
            _ if *has_failed => None,
            Ok(result) => Some([b"{\"result\":", result.as_slice(), b"}\n"].concat()),
            Err(status) => {
                let code = i32::from(status.code());
                let http = http_status(status.code());
                let error = json!({
                    "code": code,
                    "message": status.message(),
                    "grpc_code": code,
                    "http_code": http.as_u16(),
                    "http_status": http.canonical_reason(),
                });
                Some(format!("{}\n", json!({ "error": error })).into_bytes())
            }
        };
        *has_failed |= response.is_err();
        future::ready(line.map(Bytes::from))
    };

    streaming_response(JSON, responses.scan(false, line))
}

/// Builds an error response. Older clients read `error`, newer ones `message`.
pub fn error_response(status: &Status) -> Response {
    let body =
        json!({"error": status.message(), "code": i32::from(status.code()), "message": status.message()});
    with_retry_after(full_response(http_status(status.code()), JSON, body.to_string()), cause(status))
}
