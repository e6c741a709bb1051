//! Tests authorization in the etcd APIs. `tests/etcd/go` compares the `Auth` service with etcd's.

mod compound_requests;
mod delegation;
mod limits;
mod matrix;
mod revocation;
mod users;

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::{FrameReader, HttpClient};
use reqwest::header::{AUTHORIZATION, HeaderMap};
use serde_json::{Value, json};

use super::b64;

/// A marker in every secret, and in all data that only administrators may read.
const PLANTED: &str = "PLANTED";
const DENIED: &str = "etcdserver: permission denied";
const NO_NAME: &str = "etcdserver: user name is empty";
const BAD_TOKEN: &str = "etcdserver: invalid auth token";

/// A single node, with tokens that are named after their roles.
struct Node {
    cluster: Cluster,
    admin: HttpClient,
}

fn token(name: &str) -> String {
    format!("cor_{PLANTED}{name:_<40}")
}

fn client(url: &str, authorization: &str) -> HttpClient {
    let headers = HeaderMap::from_iter([(AUTHORIZATION, authorization.parse().unwrap())]);
    HttpClient::with(url, |builder| builder.default_headers(headers))
}

impl Node {
    async fn open() -> Self {
        let cluster = Cluster::start_with(1, &["--log-level", "debug"]).await;
        Self { admin: client(&cluster.nodes[0].url(), &format!("Bearer {}", token("admin"))), cluster }
    }

    async fn closed() -> Self {
        let node = Self::open().await;
        node.close().await;
        node
    }

    async fn close(&self) {
        self.nobody().post("/v1/auth/init", json!({"token": token("admin")}).to_string()).expect(201).await;
    }

    fn nobody(&self) -> &HttpClient {
        self.cluster.nodes[0].http()
    }

    /// Returns a client that sends the bare token, as etcd's clients do.
    fn by(&self, name: &str) -> HttpClient {
        client(self.nobody().base(), &token(name))
    }

    async fn set_role(&self, name: &str, role: Value) {
        let reply = self.admin.put(&format!("/v1/auth/roles/{name}"), role.to_string()).send().await.unwrap();
        assert!(reply.status < 300, "{reply:?}");
    }

    async fn add(&self, name: &str, role: Value) -> HttpClient {
        self.set_role(name, role).await;
        let made = json!({"roles": [name], "token": token(name)}).to_string();
        self.admin.put(&format!("/v1/auth/tokens/{name}"), made).expect(201).await;
        self.by(name)
    }

    /// Waits for an audit log line that contains all of `words`.
    async fn audits(&self, words: &[&str]) {
        wait::until("a line of the audit log", || async {
            let log = self.cluster.nodes[0].log();
            let is_there = log.lines().any(|line| words.iter().all(|word| line.contains(word)));
            is_there.then_some(()).ok_or_else(|| format!("none with {words:?}"))
        })
        .await;
    }

    async fn has_kept_its_secrets(&self) {
        let metrics = self.admin.get("/metrics").expect(200).await.text();
        for line in metrics.lines().chain(self.cluster.nodes[0].log().lines()) {
            assert!(!is_planted(line), "{line}");
        }
    }
}

/// Whether the text contains the marker, either verbatim or in base64 at any alignment.
fn is_planted(text: &str) -> bool {
    text.contains(PLANTED) || [b64("PLANTE"), b64("LANTED"), b64("ANTED!")].iter().any(|it| text.contains(it))
}

/// Returns the range of keys with the prefix `name/`.
fn under(name: &str) -> Value {
    json!({"key": b64(&format!("{name}/")), "range_end": b64(&format!("{name}0"))})
}

async fn frame(frames: &mut FrameReader) -> Value {
    frames.next_within(TIMEOUT).await.expect("a frame")
}
