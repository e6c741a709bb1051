//! Tests that etcd's APIs check the same permissions as the native one.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::Full;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tokio::net::TcpStream;

use super::{TestPrincipal, start_with_auth, start_with_auth_config};
use crate::support::client::{Frames, RawResponse};

fn key(name: &str) -> String {
    STANDARD.encode(name)
}

impl TestPrincipal {
    async fn v3(&self, path: &str, body: &Value) -> RawResponse {
        self.send(&format!("POST /v3/{path}"), &[], &body.to_string()).await.response(false).await
    }

    async fn v3_ok(&self, path: &str, body: &Value) -> Value {
        let response = self.v3(path, body).await;
        assert_eq!(response.status, 200, "{path} {body}: {}", response.text());
        response.json()
    }

    async fn v3_denied(&self, path: &str, body: &Value) {
        let response = self.v3(path, body).await;
        assert_eq!(response.status, 403, "{path} {body}: {}", response.text());
    }

    async fn v3_stream(&self, path: &str, body: &Value) -> Frames {
        let body = body.to_string();
        Frames::open_with(self.address, "POST", &format!("/v3/{path}"), &self.headers(), body.as_bytes())
            .await
    }

    /// Returns the `grpc-status` in the response's headers, which only a call that fails at once has.
    async fn range_stream_error(&self, key: [u8; 3]) -> Option<http::HeaderValue> {
        let io = TokioIo::new(TcpStream::connect(self.address).await.unwrap());
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
        tokio::spawn(connection);
        let message = [&[0, 0, 0, 0, 5, 0x0a, 3], &key[..]].concat();
        let request = http::Request::post("http://localhost/etcdserverpb.KV/RangeStream")
            .header("content-type", "application/grpc")
            .header("authorization", self.authorization.as_ref().unwrap())
            .body(Full::new(Bytes::from(message)))
            .unwrap();
        sender.send_request(request).await.unwrap().headers_mut().remove("grpc-status")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_key_of_a_call_needs_its_permission() {
    let (server, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["read,write kv/a.*", "read kv/r.*", "write kv/w.*"]).await;
    admin.v3_ok("lease/grant", &json!({"ID": 7, "TTL": 3600})).await;
    let before = server.state();
    let read_only = key("r.x");
    let write_only = key("w.x");
    let range = json!({"request_range": {"key": write_only}});
    let put = json!({"request_put": {"key": read_only}});
    let leader = |key: &str| json!({"leader": {"name": key, "key": key, "rev": 1}});
    for (path, body) in [
        ("kv/range", json!({"key": write_only})),
        ("kv/range", json!({"key": key("a."), "range_end": key("b")})),
        ("kv/put", json!({"key": read_only})),
        ("kv/put", json!({"key": write_only, "prev_kv": true})),
        ("kv/put", json!({"key": write_only, "ignore_value": true})),
        ("kv/deleterange", json!({"key": read_only})),
        ("kv/deleterange", json!({"key": write_only, "prev_kv": true})),
        ("kv/deleterange", json!({"key": key("w.a"), "range_end": key("w.b")})),
        ("kv/txn", json!({"compare": [{"key": write_only, "target": "VERSION", "version": 0}]})),
        ("kv/txn", json!({"success": [range]})),
        ("kv/txn", json!({"failure": [put]})),
        ("kv/txn", json!({"success": [{"request_txn": {"failure": [put]}}]})),
        ("lock/lock", json!({"name": read_only})),
        ("lock/lock", json!({"name": write_only})),
        ("lock/unlock", json!({"key": read_only})),
        ("election/campaign", json!({"name": read_only})),
        ("election/leader", json!({"name": write_only})),
        ("election/proclaim", leader(&read_only)),
        ("election/resign", leader(&write_only)),
    ] {
        team.v3_denied(path, &body).await;
    }
    let mut observed = team.v3_stream("election/observe", &json!({"name": write_only})).await;
    assert!(observed.head.status == 403 || observed.frame().await["error"]["code"] == 7);
    assert_eq!(team.range_stream_error(*b"w.x").await.unwrap(), "7");
    assert_eq!(server.state(), before);

    assert_eq!(team.range_stream_error(*b"r.x").await, None);
    team.v3_ok("kv/range", &json!({"key": read_only})).await;
    team.v3_ok("kv/put", &json!({"key": write_only})).await;
    assert_eq!(
        TestPrincipal::anonymous(&server).v3("kv/range", &json!({"key": read_only})).await.status / 100,
        4
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_needs_read_permission_for_as_long_as_it_lasts() {
    let (_running, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["read kv/a.*"]).await;
    let watch = async |name| team.v3_stream("watch", &json!({"create_request": {"key": key(name)}})).await;
    let is_denied = |frame: &Value| {
        frame["result"]["cancel_reason"].as_str().is_some_and(|it| it.contains("permission denied"))
    };
    let frame = watch("b.x").await.frame().await;
    assert!(is_denied(&frame), "{frame}");

    let mut allowed = watch("a.x").await;
    let frame = allowed.frame().await;
    assert_eq!(frame["result"]["created"], true, "{frame}");
    assert!(!is_denied(&frame), "{frame}");
    admin.allow("team", &["read kv/c.*"]).await;
    admin.expect_ok("PUT /v1/kv/a.x", "secret").await;
    let frame = allowed.frame().await;
    assert!(is_denied(&frame), "{frame}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revocation_discards_the_queued_fragments_of_a_watch() {
    // Changes on disk would be read one at a time, and not form one fragmented response.
    let (server, admin) =
        start_with_auth_config(|config| config.history_memory = "16MiB".parse().unwrap()).await;
    let team = admin.token_with_rules("team", &["read kv/a"]).await;
    let from = server.state().0.next().0;
    // Each value becomes a fragment that is larger than the connection's buffers.
    for _ in 0..3 {
        admin.expect_ok("PUT /v1/kv/a", &"x".repeat(1 << 20)).await;
    }
    let create = json!({"create_request": {"key": key("a"), "start_revision": from, "fragment": true}});
    let mut client = team.send("POST /v3/watch", &[], &create.to_string()).await;
    assert_eq!(client.head().await.unwrap().status, 200);
    while !String::from_utf8_lossy(&client.buffer).contains("\"events\"") {
        assert!(client.fill().await > 0, "the watch ended before its first event");
    }
    admin.allow("team", &["read kv/b"]).await;

    let mut text = String::new();
    while !text.contains("permission denied") {
        text += str::from_utf8(&client.chunk().await.expect("the watch is canceled")).unwrap();
    }
    let last = text.lines().rfind(|line| line.contains("\"events\"")).unwrap();
    assert!(last.contains("\"fragment\":true"), "the last fragment was sent after the revocation");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lease_of_another_principal_appears_expired() {
    let (_running, admin) = start_with_auth().await;
    let ann = admin.token_with_rules("ann", &["read,write kv/*"]).await;
    let bob = admin.token_with_rules("bob", &["read,write kv/*"]).await;
    let lease = json!({"ID": 7, "TTL": 3600});
    ann.v3_ok("lease/grant", &lease).await;
    for (who, is_owner) in [(&bob, false), (&ann, true)] {
        let renewed = who.v3_stream("lease/keepalive", &lease).await.frame().await;
        assert_eq!(renewed["result"]["TTL"] == "3600", is_owner, "{renewed}");
        assert_eq!(who.v3_ok("lease/timetolive", &lease).await["TTL"] != "-1", is_owner);
        assert_eq!(who.v3_ok("lease/leases", &json!({})).await["leases"][0]["ID"] == "7", is_owner);
        for (path, body) in [
            ("kv/put", json!({"key": key("k"), "lease": 7})),
            ("lock/lock", json!({"name": key("l"), "lease": 7})),
            ("lease/revoke", lease.clone()),
        ] {
            let response = who.v3(path, &body).await;
            assert_eq!(response.status == 200, is_owner, "{path}: {}", response.text());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_a_lease_are_listed_only_with_read_permission() {
    let (_running, admin) = start_with_auth().await;
    let writer = admin.token_with_rules("writer", &["write kv/*"]).await;
    writer.v3_ok("lease/grant", &json!({"ID": 7, "TTL": 3600})).await;
    writer.v3_ok("kv/put", &json!({"key": key("k"), "lease": 7})).await;
    writer.v3_denied("lease/timetolive", &json!({"ID": 7, "keys": true})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_and_account_methods_need_more_than_access_to_all_keys() {
    let (server, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["admin kv/*"]).await;
    admin.expect_ok("PUT /v1/auth/users/ann", "{}").await;
    for (path, body) in [
        ("kv/compaction", json!({"revision": 1})),
        ("maintenance/hash", json!({})),
        ("maintenance/defragment", json!({})),
        ("maintenance/alarm", json!({"action": "DEACTIVATE"})),
        ("maintenance/transfer-leadership", json!({"targetID": 1})),
        ("cluster/member/add", json!({})),
        ("auth/user/list", json!({})),
        ("auth/user/get", json!({"name": "ann"})),
        ("auth/role/get", json!({"role": "admin"})),
        ("auth/disable", json!({})),
    ] {
        team.v3_denied(path, &body).await;
    }
    let mut backup = team.v3_stream("maintenance/snapshot", &json!({})).await;
    assert!(backup.head.status == 403 || backup.frame().await["error"]["code"] == 7);

    for (who, sees_all) in [(&admin, true), (&team, false)] {
        assert_eq!(who.v3_ok("maintenance/status", &json!({})).await["raftIndex"].is_string(), sees_all);
    }
    for (who, sees_peers) in [(&team, true), (&TestPrincipal::anonymous(&server), false)] {
        let members = who.v3_ok("cluster/member/list", &json!({})).await;
        assert_eq!(members["members"][0]["peerURLs"][0].is_string(), sees_peers, "{members}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn v2_paths_need_their_own_rules() {
    let (server, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["read,write v2/top/a/*", "read v2/r/*", "admin kv/*"]).await;
    let call =
        async |who: &TestPrincipal, line: &str| who.send(line, &[], "").await.head().await.unwrap().status;
    for line in
        ["GET /v2/keys/b", "GET /v2/keys/b?wait=true", "PUT /v2/keys/r/x?value=1", "DELETE /v2/keys/r/x"]
    {
        assert_eq!(call(&team, line).await, 401, "{line}");
    }
    assert_eq!(call(&TestPrincipal::anonymous(&server), "GET /v2/keys/r").await, 401);
    // The error must not reveal that the unreadable parent is missing too.
    let missing = team.send("GET /v2/keys/top/a/x", &[], "").await.response(false).await;
    assert_eq!(missing.json()["cause"], "/top/a", "{}", missing.text());
    assert_eq!(call(&team, "PUT /v2/keys/top/a/x?value=1").await, 201);
}
