//! The JSON gateway, which serves `POST /v3/…` regardless of the request's content type.
//!
//! A stream is a sequence of JSON documents.

mod documents;

use std::sync::Arc;

use bytes::Bytes;
use coracle_app::App;
use coracle_app::access::Visitor;
use futures::{StreamExt, future};
use http::{HeaderValue, StatusCode, header};
use http_body_util::BodyExt;
use serde_json::json;
use tonic::Status;

use crate::call::{Answer, Dialect, Said};
use crate::errors::{cause, http_status};
use crate::intake::{Intake, Load};
use crate::message::{Request, Response, read_body, streamed, whole, with_retry};
use crate::methods::{Answers, Method, Requests};
use crate::serve::{Arrival, Input, Served};

pub const JSON: &str = "application/json";

pub async fn answer(
    app: App,
    visitor: Arc<Visitor>,
    method: Option<&'static Method>,
    request: Request,
) -> Response {
    let Some(method) = method else { return refusal(&Status::not_found("Not Found")) };
    if request.method() != http::Method::POST {
        let mut response = refusal(&Status::unimplemented("Method Not Allowed"));
        *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
        response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST"));
        return response;
    }
    let arrival = Arrival::new(app.clone(), visitor, method, Dialect::Json, request.headers());
    match arrival.serve(Documents(app, request.into_body())).await {
        Ok(Served::One(answer)) => whole(StatusCode::OK, JSON, answer),
        Ok(Served::Stream(answers)) => lines(answers),
        Err(status) => refusal(&status),
    }
}

struct Documents(App, Intake);

impl Input for Documents {
    async fn one(self) -> Answer<Bytes> {
        read_body(&self.0, self.1).await.said()
    }

    fn load(&self) -> &Load {
        &self.1.load
    }

    fn all(self) -> Requests {
        let load = self.1.load.clone();
        documents::split(self.1.into_data_stream()).inspect(move |_| load.clear()).boxed()
    }
}

/// Sends each response on its own line and in its own chunk, because some clients parse each chunk as one document.
fn lines(answers: Answers) -> Response {
    let line = |has_failed: &mut bool, answer: Answer<Vec<u8>>| {
        let line = match &answer {
            _ if *has_failed => None,
            Ok(result) => Some([b"{\"result\":", result.as_slice(), b"}\n"].concat()),
            Err(status) => {
                let (code, http) = (i32::from(status.code()), http_status(status.code()));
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
        *has_failed |= answer.is_err();
        future::ready(line.map(Bytes::from))
    };
    streamed(JSON, answers.scan(false, line))
}

/// Builds an error response. Older clients read `error`, newer ones `message`.
pub fn refusal(status: &Status) -> Response {
    let body =
        json!({"error": status.message(), "code": i32::from(status.code()), "message": status.message()});
    with_retry(whole(http_status(status.code()), JSON, body.to_string()), cause(status))
}
