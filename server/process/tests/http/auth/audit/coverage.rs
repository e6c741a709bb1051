//! Tests that every destructive or administrative operation is audited, in every protocol.
//!
//! The requests come from the tables of routes and methods. An operation must be audited unless it is listed here.

use std::path::PathBuf;

use coracle_test_support::wait;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::lines;
use crate::auth::matrix::furnish;
use crate::auth::{ADMIN, TestPrincipal, start_with_auth_config};
use crate::openapi::{example, operations};
use crate::support::server::TestServer;

/// The writes that applications make in their ordinary work, by operation ID.
const ORDINARY: &str = "barriers.await barriers.close barriers.enter barriers.leave barriers.open counters.put counters.add \
    elections.campaign elections.proclaim elections.renew elections.resign elections.transfer \
    fences.check groups.members.delete groups.members.put kv.append_exact kv.put_exact kv.delete \
    kv.append kv.put latches.await latches.count_down locks.create locks.acquire locks.release \
    locks.renew locks.transfer queues.ack queues.messages.cancel queues.messages.create queues.nack \
    queues.receive queues.renew queues.send_batch queues.send_combined queues.transfer rates.take \
    semaphores.acquire semaphores.release semaphores.renew \
    semaphores.transfer services.instances.create services.instances.delete services.instances.put \
    services.instances.drain services.instances.renew services.instances.report sessions.create \
    sessions.delete sessions.hold sessions.renew sessions.renew_all topics.messages.create topics.publish_batch topics.subscriptions.ack \
    topics.publish_combined topics.subscriptions.nack topics.subscriptions.receive topics.subscriptions.renew txn";

/// The same for etcd's methods, with its reads.
const ORDINARY_ETCD: &str = "Range Put Txn DeleteRange RangeStream Watch LeaseGrant LeaseRevoke LeaseKeepAlive \
    LeaseTimeToLive LeaseLeases Lock Unlock Campaign Proclaim Leader Observe Resign MemberList Status Alarm Hash \
    HashKV Check AuthStatus UserList UserGet RoleList RoleGet";

struct AuditedNode {
    server: TestServer,
    admin: TestPrincipal,
    log: PathBuf,
    _folder: TempDir,
}

impl AuditedNode {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join("audit");
        let (server, admin) = start_with_auth_config(|config| config.audit_log = Some(log.clone())).await;
        Self { server, admin, log, _folder: folder }
    }

    /// Returns the lines since the last call. Lines are written in order, so a marker shows that no more will come.
    async fn take_lines(&self) -> Vec<Value> {
        self.admin.call("DELETE /v1/auth/roles/marker", "").await;
        let is_marked = |text: String| text.contains("roles/marker") && text.ends_with('\n');
        wait::until("the marker", async || std::fs::read_to_string(&self.log).is_ok_and(is_marked)).await;
        let mut lines = lines(&self.log, 1).await;
        std::fs::remove_file(&self.log).unwrap();
        lines.pop();
        lines
    }

    /// Returns the status of a request, and the lines that it caused.
    async fn call(&self, line: &str, body: &str) -> (u16, Vec<Value>) {
        self.take_lines().await;
        let status = self.admin.send(line, &[], body).await.head().await.unwrap().status;
        (status, self.take_lines().await)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_is_audited_unless_it_is_a_read_or_an_ordinary_write() {
    let node = AuditedNode::start().await;
    furnish(&node.admin, "config", "plain").await;
    let mut ordinary = ORDINARY.split_whitespace().collect::<Vec<_>>();
    let mut wrong = Vec::new();
    let mut all = operations();
    all.retain(|(method, path, _)| !matches!(&**method, "GET" | "HEAD") || *path == "/v1/snapshot");
    // Objects are deleted after they are used, and the administrator's token is replaced last.
    all.sort_by_key(|(method, path, _)| {
        (*path == "/v1/auth/rotate", method == "DELETE", path.ends_with("policies"))
    });
    for (method, path, operation) in all {
        let id = operation["operationId"].as_str().unwrap();
        let is_audited = ordinary.extract_if(.., |it| *it == id).count() == 0;
        let path = path.replace("{name}", "config").replace("{topic}", "config");
        let needs = operation["x-needs"].as_str().unwrap_or_default();
        let request = example(&path, operation, None, needs, "7000000000000001");
        // The node would connect to the example's address.
        let body = if path == "/v1/members" { "{}" } else { &request.body };
        let (status, lines) = node.call(&format!("{method} {}", request.target), body).await;
        let what = format!("{method} {}", request.target.split('?').next().unwrap());
        let is_right = |it: &Value| {
            it["what"].as_str().unwrap().starts_with(&what) && (it["outcome"] == "done") == (status < 300)
        };
        if lines.len() != usize::from(is_audited) || !lines.iter().all(is_right) {
            wrong.push(format!("{id}: {status} {}", json!(lines)));
        }
    }
    assert!(wrong.is_empty(), "mark each route as `audited`, or list it in ORDINARY: {wrong:#?}");
    assert!(ordinary.is_empty(), "no such routes: {ordinary:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_many_objects_has_a_short_entry_that_names_them() {
    let node = AuditedNode::start().await;
    let role = json!({"allow": (0..30).map(|it| format!("read kv/{it:0100}")).collect::<Vec<_>>()});
    let roles: serde_json::Map<_, _> = (0..100).map(|it| (format!("r{it}"), role.clone())).collect();
    let body = json!({"roles": roles, "users": {"ann": {"password": "a long password"}}}).to_string();
    let detail = async || {
        let (status, lines) = node.call("POST /v1/auth/txn", &body).await;
        assert_eq!((status, lines.len()), (200, 1));
        lines[0]["detail"].as_str().unwrap().to_owned()
    };
    let first = detail().await;
    assert!(first.starts_with("101 objects changed: roles.r0 "), "{first:.200}");
    assert!(first.ends_with("users.ann, with a password for ann"), "{first}");
    assert!(!detail().await.contains("ann"), "the repetition changes nothing");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_etcd_method_is_audited_unless_it_is_a_read_or_an_ordinary_write() {
    // A test of the etcd crate keeps this table equal to the table of methods.
    let page = include_str!("../../../../../../docs/reference/permissions.md");
    let table = page.split_once("<!-- generated: etcd -->").unwrap().1.lines().skip(4);
    let cells = |row: &'static str| row.split('|').map(|it| it.trim_matches([' ', '`'])).collect::<Vec<_>>();
    let mut methods: Vec<_> = table.take_while(|row| row.starts_with('|')).map(cells).collect();
    methods.retain(|row| !ORDINARY_ETCD.split_whitespace().any(|it| row[1].rsplit('/').next() == Some(it)));
    methods.sort_by_key(|row| row[1].ends_with("/AuthDisable"));
    assert!(methods.len() > 20, "{methods:?}");

    let node = AuditedNode::start().await;
    let tcp = tokio::net::TcpStream::connect(node.server.address).await.unwrap();
    let executor = hyper_util::rt::TokioExecutor::new();
    let io = hyper_util::rt::TokioIo::new(tcp);
    let (mut grpc, connection) = hyper::client::conn::http2::handshake(executor, io).await.unwrap();
    tokio::spawn(connection);
    for row in methods {
        let (_, lines) = node.call(&format!("POST {}", row[2]), "{}").await;
        assert_eq!(lines.len(), 1, "{row:?}: {lines:?}");
        assert_eq!(lines[0]["what"], row[2], "{row:?}: {lines:?}");
        if row[1] != "none" {
            let request = http::Request::post(format!("http://{}{}", node.server.address, row[1]));
            let request = request.header("content-type", "application/grpc").header("token", ADMIN);
            let empty_message = http_body_util::Full::new(&[0_u8; 5][..]);
            grpc.send_request(request.body(empty_message).unwrap()).await.unwrap();
            let lines = node.take_lines().await;
            assert_eq!(lines.len(), 1, "{row:?}: {lines:?}");
            assert_eq!(lines[0]["what"], row[1], "{row:?}: {lines:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_audited_by_what_it_does() {
    let node = AuditedNode::start().await;
    let other = node.admin.token_with_rules("other", &[]).await;
    let close = format!("DELETE /v1/sessions/{}", other.session("ttl=1h").await);
    other.send("POST /v3/lease/grant", &[], r#"{"ID":7,"TTL":3600}"#).await.response(false).await;
    let range = json!({"key": "YQ==", "range_end": "Yg=="});
    let etcd = json!([{"request_delete_range": range}]);
    let native = json!([{"op": "delete", "prefix": "a"}]);
    let deleted = Some(r#"delete start="a" end="b""#);
    for (line, body, words) in [
        ("PUT /v1/versions/policies?prefix=a&keep=2", Value::Null, Some("?prefix=a&keep=2")),
        ("DELETE /v1/versions?%6Bey=a", Value::Null, Some("ey=a")),
        ("DELETE /v1/kv/?prefix=a", Value::Null, Some("?prefix=a")),
        ("DELETE /v1/kv?key=a", Value::Null, None),
        ("POST /v1/txn", json!({"then": native}), deleted),
        ("POST /v1/txn", json!({"then": [{"op": "delete", "key": "a"}], "else": native}), None),
        ("POST /v3/kv/deleterange", range, deleted),
        ("POST /v3/kv/deleterange", json!({"key": "YQ=="}), None),
        ("POST /v3/kv/txn", json!({"success": [{"request_txn": {"success": etcd}}]}), deleted),
        ("POST /v3/kv/txn", json!({"success": [{"request_txn": {"failure": etcd}}]}), None),
        ("POST /v3/kv/compaction", json!({"revision": 2}), Some("revision=2")),
        ("POST /v3/maintenance/alarm", json!({"action": "DEACTIVATE"}), Some("DEACTIVATE")),
        ("PUT /v2/keys/a/b?value=SECRET", Value::Null, None),
        ("DELETE /v2/keys/a?recursive=true", Value::Null, Some(r#"delete directory="/a""#)),
        ("POST /v1/settings", json!({"history_count": 5000}), Some(r#""history_count":5000"#)),
        (&close, Value::Null, Some("another")),
        ("POST /v3/lease/revoke", json!({"ID": 7}), Some("another")),
    ] {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (status, lines) = node.call(line, &body).await;
        assert!(status < 300, "{line} {body}: {status} {lines:?}");
        assert_eq!(lines.len(), usize::from(words.is_some()), "{line} {body}: {status} {lines:?}");
        for (it, words) in lines.iter().zip(words) {
            let text = ["what", "detail"].map(|field| it[field].as_str().unwrap_or_default()).concat();
            assert!(text.contains(words), "{it}");
            assert_eq!(it["who"], "token:admin", "{it}");
            assert_eq!(it["outcome"], "done", "{it}");
        }
    }
    other.expect_error("permission_denied", "POST /v1/txn", &json!({"then": native}).to_string()).await;
    assert_eq!(node.take_lines().await.len(), 1);
}
