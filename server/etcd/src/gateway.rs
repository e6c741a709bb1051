//! ① ⑦ The door for JSON: `POST /v3/…`, whatever the body says it is. A stream is one document after the other.

mod documents;

use bytes::Bytes;
use coracle_app::App;
use coracle_store::Principal;
use futures::{StreamExt, future};
use http::{HeaderValue, StatusCode, header};
use http_body_util::BodyExt;
use serde_json::json;
use tonic::Status;

use crate::call::{Answer, Call, Dialect, Said};
use crate::errors::http_status;
use crate::message::{Request, Response, read_body, streamed, whole};
use crate::methods::{Answers, Method, Run};

pub const JSON: &str = "application/json";

pub async fn answer(
    app: App,
    principal: Principal,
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
    run(app, principal, method, request).await.unwrap_or_else(|status| refusal(&status))
}

async fn run(app: App, principal: Principal, method: &Method, request: Request) -> Answer<Response> {
    let needs_leader = request.headers().get("grpc-metadata-hasleader").is_some_and(|value| value == "true");
    let call = Call::admit(app.clone(), principal, method, Dialect::Json, needs_leader)?;
    let body = request.into_body();
    Ok(match method.run {
        Run::Once(run) => whole(StatusCode::OK, JSON, run(call, read_body(&app, body).await.said()?).await?),
        Run::Answers(run) => lines(run(call, read_body(&app, body).await.said()?).await?),
        Run::Both(run) => {
            let load = body.load.clone();
            lines(run(
                call,
                documents::split(body.into_data_stream()).inspect(move |_| load.clear()).boxed(),
            )?)
        }
    })
}

/// Each answer on a line, and in a piece of its own: some clients take a chunk for a document.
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

/// Older clients read `error`, newer ones `message`.
fn refusal(status: &Status) -> Response {
    let body =
        json!({"error": status.message(), "code": i32::from(status.code()), "message": status.message()});
    whole(http_status(status.code()), JSON, body.to_string())
}
