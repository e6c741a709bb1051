//! Tests of authentication and authorization on a single node, and the helpers that they share.

mod audit;
mod authors;
mod bootstrap;
mod browsers;
mod delegation;
mod dry_run;
mod etcd;
mod frames;
mod identity;
mod jwt;
mod limits;
mod matrix;
mod multi_part;
mod proxies;
mod revocation;
mod sessions;
mod summary;
mod tokens;
mod txn;
mod waiters;
mod write_rate;

use std::net::SocketAddr;

use coracle_server::Config;
use coracle_test_support::wait;
use serde_json::{Value, json};

use crate::openapi;
use crate::support::client::{Client, Frames, RawResponse, request};
use crate::support::server::{TestServer, start};

const ADMIN: &str = "cor_0123456789012345678901234567890123456789012";

/// A client that sends a fixed `Authorization` header, or none.
#[derive(Clone)]
pub struct TestPrincipal {
    address: SocketAddr,
    authorization: Option<String>,
}

impl TestPrincipal {
    pub fn anonymous(server: &TestServer) -> Self {
        Self { address: server.address, authorization: None }
    }

    fn with_authorization(&self, authorization: String) -> Self {
        Self { address: self.address, authorization: Some(authorization) }
    }

    fn with_bearer(&self, token: &str) -> Self {
        self.with_authorization(format!("Bearer {token}"))
    }

    fn headers(&self) -> Vec<(&str, &str)> {
        self.authorization.iter().map(|it| ("Authorization", it.as_str())).collect()
    }

    /// Sends `METHOD /path` on a new connection.
    async fn send(&self, line: &str, more: &[(&str, &str)], body: &str) -> Client {
        let (method, target) = line.split_once(' ').unwrap();
        let mut client = Client::connect(self.address).await;
        client.send(&request(method, target, &[&self.headers(), more].concat(), body.as_bytes())).await;
        client
    }

    async fn call_with(&self, line: &str, more: &[(&str, &str)], body: &str) -> RawResponse {
        let answer = self.send(line, more, body).await.response(false).await;
        let (method, target) = line.split_once(' ').unwrap();
        openapi::check(method, target, &answer);
        answer
    }

    pub async fn call(&self, line: &str, body: &str) -> RawResponse {
        self.call_with(line, &[], body).await
    }

    /// Makes a request that must succeed, and returns its JSON body.
    pub async fn expect_ok(&self, line: &str, body: &str) -> Value {
        let answer = self.call(line, body).await;
        assert!(answer.status < 300, "{line}: {}", answer.text());
        serde_json::from_slice(&answer.body).unwrap_or_default()
    }

    /// Makes a request that must fail with `code`, and returns the problem.
    pub async fn expect_error(&self, code: &str, line: &str, body: &str) -> Value {
        let answer = self.call(line, body).await;
        assert_eq!(answer.code(), code, "{line} {body}: {}", answer.text());
        answer.json()
    }

    /// Checks that the request is denied because the rule `missing` is not granted.
    async fn expect_denied(&self, missing: &str, line: &str, body: &str) {
        assert_eq!(
            self.expect_error("permission_denied", line, body).await["missing"],
            missing,
            "{line} {body}"
        );
    }

    async fn stream(&self, line: &str) -> Frames {
        let (method, target) = line.split_once(' ').unwrap();
        let frames = Frames::open(self.address, method, target, &self.headers()).await;
        assert_eq!(frames.head.status, 200, "{line}");
        frames
    }

    pub async fn session(&self, query: &str) -> String {
        self.expect_ok(&format!("POST /v1/sessions?{query}"), "").await["id"].as_str().unwrap().to_owned()
    }

    pub async fn allow(&self, role: &str, rules: &[&str]) {
        self.expect_ok(&format!("PUT /v1/auth/roles/{role}"), &json!({ "allow": rules }).to_string()).await;
    }

    pub async fn token(&self, name: &str, config: Value) -> Self {
        let made = self.expect_ok(&format!("PUT /v1/auth/tokens/{name}"), &config.to_string()).await;
        self.with_bearer(made["token"].as_str().unwrap())
    }

    /// Creates a token with a role of the same name that has `rules`.
    pub async fn token_with_rules(&self, name: &str, rules: &[&str]) -> Self {
        self.allow(name, rules).await;
        self.token(name, json!({ "roles": [name] })).await
    }

    /// Enables authentication and returns the administrator.
    pub async fn enable_auth(&self) -> Self {
        self.expect_ok("POST /v1/auth/init", &json!({ "token": ADMIN }).to_string()).await;
        self.with_bearer(ADMIN)
    }

    /// Waits until `count` requests are waiting on the node.
    pub async fn until_parked(&self, count: usize) {
        let line = format!("\ncoracle_parked_requests {count}\n");
        wait::until(&line, async || self.call("GET /metrics", "").await.text().contains(&line)).await;
    }
}

async fn start_with_auth_config(change: impl FnOnce(&mut Config)) -> (TestServer, TestPrincipal) {
    let server = start(change).await;
    let admin = TestPrincipal::anonymous(&server).enable_auth().await;
    (server, admin)
}

pub async fn start_with_auth() -> (TestServer, TestPrincipal) {
    start_with_auth_config(|_| {}).await
}
