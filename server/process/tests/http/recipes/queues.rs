//! Tests what an operator can find out about a queue and do to it. This file has the requests that the tests share.

mod events;
mod expedite;
mod redrive;
mod search;
mod selectors;
mod status;

use serde_json::Value;

use crate::openapi;
use crate::support::server::TestServer;

/// Sends a request under `/v1/queues/`, and checks the response against its status and the OpenAPI document.
async fn call(server: &TestServer, status: u16, method: &str, path: &str, body: impl Into<Vec<u8>>) -> Value {
    let path = format!("/v1/queues/{path}");
    let response = server.expect(status, method, &path, body).await;
    openapi::check(method, &path, &response);
    response.json()
}

async fn get(server: &TestServer, path: &str) -> Value {
    call(server, 200, "GET", path, "").await
}

async fn post(server: &TestServer, path: &str) -> Value {
    call(server, 200, "POST", path, "").await
}

/// Sends a message to the queue `q`, and returns its ID.
async fn send(server: &TestServer, query: &str, value: impl Into<Vec<u8>>) -> String {
    text(&call(server, 201, "POST", &format!("q/messages?{query}"), value).await["id"])
}

/// Receives the next message of the queue `q`, and settles it with a verb and its parameters, such as `nack?fatal=true`.
async fn settle_next(server: &TestServer, verb: &str) {
    let receipt = text(&post(server, "q/receive").await["items"][0]["receipt"]);
    let separator = if verb.contains('?') { '&' } else { '?' };
    post(server, &format!("q/{verb}{separator}receipt={receipt}")).await;
}

/// Returns one text field of each item of a page.
fn column(page: &Value, field: &str) -> Vec<String> {
    page["items"].as_array().unwrap().iter().map(|item| text(&item[field])).collect()
}

#[track_caller]
fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("not a string: {value}")).to_owned()
}
