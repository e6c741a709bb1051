//! Tables of requests that the server must reject without changing its state.

use crate::support::client::{Client, RawResponse};
use crate::support::server::TestServer;

/// A request and the problem that it must get.
pub struct RejectionCase {
    method: &'static str,
    path: String,
    headers: Vec<(&'static str, &'static str)>,
    body: Vec<u8>,
    status: u16,
    code: &'static str,
}

/// A row that expects `status` and the problem `code` in response to `method`, `path` and `body`.
pub fn bad(
    method: &'static str,
    path: impl Into<String>,
    body: impl Into<Vec<u8>>,
    status: u16,
    code: &'static str,
) -> RejectionCase {
    RejectionCase { method, path: path.into(), headers: Vec::new(), body: body.into(), status, code }
}

impl RejectionCase {
    /// Adds a request header.
    pub fn with(mut self, name: &'static str, value: &'static str) -> Self {
        self.headers.push((name, value));
        self
    }
}

/// Checks that every request gets its problem and leaves the state unchanged, and that the node stays ready.
pub async fn all_are_rejected(server: &TestServer, table: Vec<RejectionCase>) {
    let state = server.state();
    let mut wrong = Vec::new();
    for RejectionCase { method, path, headers, body, status, code } in table {
        // Some rejections close the connection.
        let answer = Client::connect(server.address).await.call(method, &path, &headers, &body).await;
        let excerpt = String::from_utf8_lossy(&body[..body.len().min(100)]);
        let row = format!("{method} {path} {headers:?} {excerpt} -> {} {}", answer.status, answer.text());
        if answer.status != status || !is_problem(&answer, code) {
            wrong.push(format!("expected the problem {status} {code}: {row}"));
        }
        if server.state() != state {
            wrong.push(format!("the state changed: {row}"));
            break;
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    server.expect(200, "GET", "/readyz", "").await;
}

/// Whether the response is a complete problem document with this code.
fn is_problem(answer: &RawResponse, code: &str) -> bool {
    if answer.header("content-type") != Some("application/problem+json") {
        return false;
    }
    let problem = answer.json();
    let one_of = |field: &str, values: &[&str]| values.iter().any(|value| problem[field] == *value);
    problem["status"] == answer.status
        && problem["code"] == code
        && problem["type"] == format!("/problems/{code}")
        && one_of("retry", &["never", "same_request", "after_reread", "after_change", "other_node"])
        && one_of("effect", &["none", "unknown"])
        && problem["title"].is_string()
        && problem["detail"].is_string()
}
