//! Invalid requests for keys, transactions, sessions, locks, queues and cluster members.
//!
//! Each gets a problem with a stable code, changes nothing and leaves the node healthy. The tables hold only what the
//! OpenAPI document cannot express: errors that depend on state, mutually exclusive parameters, bounds that are in no
//! schema, headers and the fields of bodies. `hostile.rs` sends values that violate a schema and malformed JSON to every
//! endpoint, and `document.rs` sends unknown parameters, so those need no row here.

use coracle_test_support::wait;

use crate::support::client::Client;
use crate::support::rejections::{all_are_rejected, bad};
use crate::support::server::{TestServer, start};

/// A node with the key `a` and the lock `l`, and the session that holds the lock.
async fn populated() -> (TestServer, String) {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/kv/a", "1").await;
    let session = server.session().await;
    server.expect(200, "POST", &format!("/v1/locks/l/acquire?session={session}"), "").await;
    (server, session)
}

/// A malformed parameter is reported before any other error.
#[tokio::test]
async fn invalid_key_requests_are_rejected() {
    let (server, _) = populated().await;
    let long = "k".repeat(513);
    let parameters: Vec<String> = (0..129).map(|n| format!("p{n}=1")).collect();
    let session = "7000000000000001";
    let table = vec![
        bad("GET", "/v1/kv/a?if_match=77&if_none_match=x", "", 400, "invalid_argument"),
        bad("GET", "/v1/kv/nothing?if_match=x", "", 400, "invalid_argument"),
        bad("PUT", "/v1/kv", "x", 405, "method_not_allowed"),
        bad("POST", "/v1/kv/a", "x", 405, "method_not_allowed"),
        bad("POST", "/v1/kv/", "x", 405, "method_not_allowed"),
        bad("PATCH", "/v1/kv/a", "x", 405, "method_not_allowed"),
        bad("PUT", "/v1/kv/a?if_match=1,2", "2", 400, "invalid_argument"),
        bad("PUT", "/v1/kv/a?if_match=18446744073709551616", "2", 400, "invalid_argument"),
        bad("PUT", "/v1/kv/a?if_match=18446744073709551615", "2", 412, "revision_mismatch"),
        bad("PUT", "/v1/kv/a?if_match=9007199254740993", "2", 412, "revision_mismatch"),
        bad("PUT", "/v1/kv/a?if_match=9223372036854775808", "2", 412, "revision_mismatch"),
        bad("PUT", "/v1/kv/a", "2", 412, "revision_mismatch").with("if-match", "\"77\""),
        bad("PUT", "/v1/kv/a", "2", 412, "revision_mismatch").with("if-none-match", "*"),
        bad("PUT", "/v1/kv/a", "2", 400, "invalid_argument").with("if-none-match", "\"5\""),
        bad("PUT", "/v1/kv/a?if_match=2", "2", 400, "invalid_argument").with("if-match", "\"3\""),
        bad("PUT", "/v1/kv/a?if_match=2&if_none_match=*", "2", 400, "invalid_argument"),
        bad("PUT", "/v1/kv/a?ttl=1s&ttl=2s", "2", 400, "invalid_argument"),
        bad("PUT", "/v1/kv/a?ttl=0", "2", 400, "invalid_argument"),
        bad("PUT", "/v1/kv/a?ttl=999ms", "2", 400, "invalid_argument"),
        bad("PUT", "/v1/kv/a?ttl=99999999999999999999h", "2", 400, "invalid_argument"),
        bad("PUT", format!("/v1/kv/a?session={session}"), "2", 410, "session_expired"),
        bad("PUT", format!("/v1/kv/a?session={session}&ttl=5s"), "2", 400, "invalid_argument"),
        bad("PUT", "/v1/kv/a?on_disconnect=expire", "2", 400, "invalid_argument"),
        bad("PUT", "/v1/kv/a?if_held=locks/l;token=x", "2", 400, "invalid_argument"),
        bad("PUT", "/v1/kv/a?if_held=queues/l;token=4", "2", 400, "invalid_argument"),
        bad("PUT", "/v1/kv/a?if_held=locks/l;token=999999", "2", 412, "fence_stale"),
        bad("PUT", "/v1/kv/a?if_held=locks/nobody;token=1", "2", 412, "fence_stale"),
        bad("PUT", "/v1/kv/a", vec![0; 1024 * 1024 + 1], 413, "too_large"),
        bad("DELETE", "/v1/kv", "", 400, "invalid_argument"),
        bad("DELETE", "/v1/kv?prefix=", "", 400, "invalid_argument"),
        bad("DELETE", "/v1/kv?prefix=a&start=b", "", 400, "invalid_argument"),
        bad("DELETE", "/v1/kv/a?if_match=7", "", 412, "revision_mismatch"),
        bad("DELETE", "/v1/kv/a?recursive=true", "", 400, "unknown_parameter"),
        bad("GET", "/v1/kv/absent", "", 404, "key_not_found"),
        bad("GET", "/v1/kv/a?revision=99999", "", 400, "invalid_argument"),
        bad("GET", "/v1/kv/a?watch=true&heartbeat=1ms", "", 400, "invalid_argument"),
        bad("GET", "/v1/kv/a?watch=true&limit=0", "", 400, "invalid_argument"),
        bad("GET", "/v1/kv/a?watch=true&after=-1", "", 400, "invalid_argument"),
        bad("GET", "/v1/kv/a?wait=11m", "", 400, "invalid_argument"),
        bad("GET", "/v1/kv/a?after=3", "", 400, "invalid_argument"),
        bad("GET", "/v1/kv/a?max_stale=5s", "", 400, "invalid_argument"),
        bad("GET", "/v1/kv?limit=1001", "", 400, "invalid_argument"),
        bad("GET", "/v1/kv?delimiter=", "", 400, "invalid_argument"),
        bad("GET", "/v1/kv?cursor=garbage", "", 400, "invalid_argument"),
        bad("GET", format!("/v1/kv?prefix={long}"), "", 400, "invalid_argument"),
        bad("GET", format!("/v1/kv?{}", parameters.join("&")), "", 400, "invalid_argument"),
        bad("GET", "/v1/kv?%FF=1", "", 400, "invalid_argument"),
        bad("GET", "/v1/kv/a", "", 412, "revision_mismatch").with("if-match", "\"99\""),
    ];
    all_are_rejected(&server, table).await;
}

/// Bodies that are not valid transactions.
const MALFORMED: &[&str] = &[
    "null",
    "{\"then\":{}}",
    "{\"then\":null}",
    "{\"then\":[],\"then\":[]}",
    "{\"then\":[7]}",
    "{\"then\":[{}]}",
    "{\"then\":[{\"op\":\"explode\",\"key\":\"a\"}]}",
    "{\"then\":[{\"op\":\"put\",\"key\":\"a\"}]}",
    "{\"then\":[{\"op\":\"put\",\"value\":\"a\"}]}",
    "{\"then\":[{\"op\":\"put\",\"key\":7,\"value\":\"a\"}]}",
    "{\"then\":[{\"op\":\"put\",\"key\":\"\",\"value\":\"a\"}]}",
    "{\"then\":[{\"op\":\"put\",\"key\":\"a\",\"key\":\"b\",\"value\":\"a\"}]}",
    "{\"then\":[{\"op\":\"put\",\"key\":\"a\",\"value\":\"a\",\"value_base64\":\"YQ==\"}]}",
    "{\"then\":[{\"op\":\"put\",\"key\":\"a\",\"value_base64\":\"!\"}]}",
    "{\"then\":[{\"op\":\"put\",\"key_base64\":\"====\",\"value\":\"a\"}]}",
    "{\"then\":[{\"op\":\"put\",\"key\":\"a\",\"value\":\"a\",\"lock\":\"l\"}]}",
    "{\"then\":[{\"op\":\"get\",\"key\":\"a\",\"value\":\"a\"}]}",
    "{\"then\":[{\"op\":\"delete\",\"key\":\"a\",\"prefix\":\"b\"}]}",
    "{\"then\":[{\"op\":\"release\",\"lock\":\"l\"}]}",
    "{\"then\":[{\"op\":\"release\",\"lock\":\"l\",\"session\":\"zz\"}]}",
    "{\"then\":[{\"op\":\"put\",\"key\":\"\\ud800\",\"value\":\"a\"}]}",
    "{\"if\":[{\"key\":\"a\"}]}",
    "{\"if\":[{\"key\":\"a\",\"value\":\"1\",\"exists\":true}]}",
    "{\"if\":[{\"key\":\"a\",\"mod_revision\":-1}]}",
    "{\"if\":[{\"key\":\"a\",\"mod_revision\":1.5}]}",
    "{\"if\":[{\"key\":\"a\",\"mod_revision\":18446744073709551616}]}",
    "{\"if\":[{\"key\":\"a\",\"mod_revision\":\"2\"}]}",
    "{\"if\":[{\"held\":\"locks/l\"}]}",
    "{\"if\":[{\"held\":\"nothing/l\",\"token\":1}]}",
    "{\"if\":[{\"session\":\"x\"}]}",
];

#[tokio::test]
async fn invalid_transactions_are_rejected() {
    let (server, _) = populated().await;
    let deep = [vec![b'['; 100_000], vec![b']'; 100_000]].concat();
    let nested = format!(
        "{{\"then\":[{{\"op\":\"put\",\"key\":\"x\",\"value\":{}1{}}}]}}",
        "{\"a\":".repeat(500),
        "}".repeat(500)
    );
    let put = |n: usize| format!(r#"{{"op":"put","key":"k{n}","value":"v"}}"#);
    let many = |n: usize| format!(r#"{{"then":[{}]}}"#, (0..n).map(put).collect::<Vec<_>>().join(","));
    let value = "v".repeat(1024 * 1024 + 1);
    let mut table = Vec::new();
    for body in MALFORMED {
        table.push(bad("POST", "/v1/txn", *body, 400, "invalid_argument"));
    }
    table.extend([
        bad("POST", "/v1/txn", deep, 400, "invalid_argument"),
        bad("POST", "/v1/txn", nested, 400, "invalid_argument"),
        bad("POST", "/v1/txn", vec![0xff, 0xfe, 0x00], 400, "invalid_argument"),
        bad("POST", "/v1/txn", many(129), 400, "too_many_ops"),
        bad(
            "POST",
            "/v1/txn",
            r#"{"then":[{"op":"put","key":"a","value":"1"},{"op":"delete","key":"a"}]}"#,
            400,
            "duplicate_key",
        ),
        bad(
            "POST",
            "/v1/txn",
            r#"{"then":[{"op":"put","key":"a/b","value":"1"},{"op":"delete","prefix":"a/"}]}"#,
            400,
            "duplicate_key",
        ),
        bad(
            "POST",
            "/v1/txn",
            format!(r#"{{"then":[{{"op":"put","key":"a","value":"{value}"}}]}}"#),
            413,
            "too_large",
        ),
        bad("POST", "/v1/txn", vec![b' '; 4 * 1024 * 1024 + 1], 413, "too_large"),
        bad("POST", "/v1/txn", "<txn/>", 415, "unsupported_media_type")
            .with("content-type", "application/xml"),
        bad(
            "POST",
            "/v1/txn",
            r#"{"then":[{"op":"release","lock":"l","session":"7000000000000001"}]}"#,
            409,
            "not_holder",
        ),
        bad(
            "POST",
            "/v1/txn",
            r#"{"then":[{"op":"put","key":"b","value":"1","session":"7000000000000001"}]}"#,
            410,
            "session_expired",
        ),
        bad("GET", "/v1/txn", "", 405, "method_not_allowed"),
    ]);
    all_are_rejected(&server, table).await;
}

#[tokio::test]
#[allow(clippy::too_many_lines, reason = "one table")]
async fn invalid_session_queue_and_cluster_requests_are_rejected() {
    let (server, session) = populated().await;
    let long = "n".repeat(513);
    let big = "v".repeat(5000);
    let none = "7000000000000001";
    let mut table = vec![
        bad("POST", "/v1/sessions?ttl=1h", r#"{"ttl":"1h"}"#, 400, "invalid_argument"),
        bad("POST", "/v1/sessions", format!(r#"{{"meta":{{"a":"{big}"}}}}"#), 413, "too_large"),
        bad("POST", "/v1/sessions", format!(r#"{{"name":"{long}"}}"#), 400, "invalid_argument"),
        bad("GET", "/v1/sessions/nonsense", "", 404, "session_not_found"),
        bad("GET", format!("/v1/sessions/{none}"), "", 404, "session_not_found"),
        bad("DELETE", format!("/v1/sessions/{none}"), "", 404, "session_not_found"),
        bad("POST", format!("/v1/sessions/{none}/renew"), "", 410, "session_expired"),
        bad("POST", format!("/v1/sessions/{none}/hold"), "", 410, "session_expired"),
        bad("POST", format!("/v1/sessions/{session}/explode"), "", 404, "route_not_found"),
        bad(
            "POST",
            format!("/v1/sessions/{session}/renew"),
            r#"{"progress":{"percent":101}}"#,
            400,
            "invalid_argument",
        ),
        bad(
            "POST",
            format!("/v1/sessions/{session}/renew"),
            r#"{"progress":{"percent":300}}"#,
            400,
            "invalid_argument",
        ),
        bad("POST", "/v1/sessions", r#"{"stall_after":"999ms"}"#, 400, "invalid_argument"),
        bad("POST", "/v1/sessions", r#"{"stall_after":"25h"}"#, 400, "invalid_argument"),
        bad("POST", "/v1/sessions", r#"{"lock_delay":"61s"}"#, 400, "invalid_argument"),
        bad("GET", "/v1/sessions?limit=1001", "", 400, "invalid_argument"),
        bad("GET", "/v1/sessions?revision=1&wait=1s", "", 400, "invalid_argument"),
        bad("GET", "/v1/sessions?cursor=x", "", 400, "invalid_argument"),
        bad("POST", "/v1/locks/m/acquire?ttl=5s&keep=true&hold=true", "", 400, "invalid_argument"),
        bad("POST", "/v1/locks/l/acquire?ttl=5s", "", 409, "lock_held"),
        bad("GET", "/v1/locks/nobody", "", 404, "lock_not_found"),
        bad("GET", "/v1/locks/l/acquire", "", 405, "method_not_allowed"),
        bad("POST", "/v1/queues/q/messages?priority=1", "x", 409, "queue_kind_mismatch"),
        bad("POST", "/v1/queues/q/messages?ttl=0", "x", 400, "invalid_argument"),
        bad("POST", "/v1/queues/q/messages?id=one", "x", 409, "queue_kind_mismatch"),
        bad("POST", "/v1/queues/q/messages?session=7000000000000001", "x", 409, "queue_kind_mismatch"),
        bad("POST", "/v1/queues/q/messages?batch=true", r#"{"items":[]}"#, 400, "invalid_argument"),
        bad(
            "POST",
            "/v1/queues/q/messages?batch=true",
            r#"{"items":[{"valeu":1}]}"#,
            400,
            "invalid_argument",
        ),
        bad("POST", "/v1/queues/q/receive?max=2&format=raw", "", 400, "invalid_argument"),
        bad("POST", "/v1/queues/q/receive?visibility=999ms", "", 400, "invalid_argument"),
        bad("POST", "/v1/queues/q/receive?acks=forged", "", 400, "invalid_argument"),
        bad("POST", "/v1/queues/q/receive?session=7000000000000001", "", 410, "session_expired"),
        bad("POST", "/v1/queues/q/ack?receipt=r1:1-0.2", "", 409, "receipt_stale"),
        bad("POST", "/v1/queues/q/ack?receipt=r1:01-0.2", "", 400, "invalid_argument"),
        bad("POST", "/v1/queues/q/nack?receipt=r1:1-0.2&fatal=true&delay=1s", "", 400, "invalid_argument"),
        bad("POST", "/v1/queues/q/renew", r#"{"receipts":[]}"#, 400, "invalid_argument"),
        bad("POST", "/v1/queues/q/open?signal=go", "", 409, "queue_kind_mismatch"),
        bad("POST", "/v1/queues/q/open?signal=go&now=true", "", 400, "invalid_argument"),
        bad("GET", "/v1/queues/q/messages/1", "", 400, "invalid_argument"),
        bad("GET", "/v1/queues/q/messages/1-0", "", 404, "message_not_found"),
        bad("PUT", "/v1/queues/q", r#"{"kind":"lifo"}"#, 400, "invalid_argument"),
        bad("PUT", "/v1/queues/q", r#"{"dead_letter":"q"}"#, 400, "invalid_argument"),
        bad("PUT", "/v1/queues/q", r#"{"retry":{"min":"2s","max":"1s"}}"#, 400, "invalid_argument"),
        bad("DELETE", "/v1/queues/q", "", 404, "queue_not_found"),
        bad("POST", "/v1/maintenance/compact", "", 400, "invalid_argument"),
        bad("POST", "/v1/maintenance/compact?revision=999999", "", 400, "invalid_argument"),
        bad("POST", "/v1/maintenance/compact?revision=1&keep=1", "", 400, "invalid_argument"),
        bad("POST", "/v1/members", "{}", 400, "invalid_argument"),
        bad("DELETE", "/v1/members/1", "", 409, "would_lose_quorum"),
        bad("GET", "/v1/members/99", "", 404, "member_not_found"),
        bad("POST", "/v1/members/0/promote", "", 404, "member_not_found"),
        bad("PUT", "/v1/limits", "", 405, "method_not_allowed"),
        bad("GET", "/nothing", "", 404, "route_not_found"),
        bad("GET", "/v1", "", 404, "route_not_found"),
        bad("GET", "/v1/nothing/here", "", 404, "route_not_found"),
        bad("GET", "/v2/kv/a", "", 404, "route_not_found"),
        bad("GET", "/v1/kvx", "", 404, "route_not_found"),
        bad("GET", "/problems/nothing", "", 404, "route_not_found"),
        // Cross-origin requests and unknown host names.
        bad("PUT", "/v1/kv/a", "2", 403, "cross_origin_denied").with("sec-fetch-site", "cross-site"),
        bad("DELETE", "/v1/kv/a", "", 403, "cross_origin_denied").with("origin", "http://evil.example"),
        bad("POST", "/v1/txn", "{}", 403, "cross_origin_denied").with("origin", "null"),
        bad("GET", "/v1/kv/a", "", 421, "host_not_allowed").with("host", "evil.example"),
        bad("PUT", "/v1/kv/a", "2", 421, "host_not_allowed").with("host", "evil.example:7070"),
    ];
    for body in [
        r#"{"ttl":1e99}"#,
        r#"{"ttl":-1}"#,
        r#"{"ttl":"0"}"#,
        r#"{"ttl":"25h"}"#,
        r#"{"ttl":"5s","ttl":"6s"}"#,
        r#"{"on_expire":"explode"}"#,
        r#"{"meta":[]}"#,
        r#"{"meta":{"a":1}}"#,
    ] {
        table.push(bad("POST", "/v1/sessions", body, 400, "invalid_argument"));
    }
    all_are_rejected(&server, table).await;
}

#[tokio::test]
async fn invalid_lock_requests_are_rejected() {
    let (server, holder) = populated().await;
    let other = server.session().await;
    let lock = server.expect(200, "GET", "/v1/locks/l", "").await.json();
    let token = lock["holders"][0]["token"].as_u64().unwrap();
    let none = "7000000000000001";
    let post = |path: &str, status, code| bad("POST", format!("/v1/locks/{path}"), "", status, code);
    let table = vec![
        post(&format!("l/release?session={other}"), 409, "not_holder"),
        post(&format!("l/release?session={holder}&token={}", token + 1), 409, "not_holder"),
        post(&format!("l/renew?session={other}"), 409, "not_holder"),
        post(&format!("l/transfer?session={other}&to={holder}"), 409, "not_holder"),
        post(&format!("l/transfer?session={holder}&to={none}"), 410, "session_expired"),
        post(&format!("l/release?session={none}"), 409, "not_holder"),
        post(&format!("nobody/release?session={none}"), 409, "not_holder"),
        post(&format!("l/acquire?session={none}"), 410, "session_expired"),
        post("l/release", 400, "invalid_argument"),
        post("l/release?session=xyz", 400, "invalid_argument"),
        post("l/acquire", 400, "invalid_argument"),
        post("l/acquire?ttl=1ms", 400, "invalid_argument"),
        post("l/acquire?ttl=25h", 400, "invalid_argument"),
        post("l/acquire?ttl=5s&wait=11m", 400, "invalid_argument"),
        post("l/acquire?ttl=5s&mode=both", 400, "invalid_argument"),
        post("l/acquire?ttl=5s&whatever=1", 400, "unknown_parameter"),
        post(&format!("l/acquire?session={holder}&mode=shared"), 409, "would_deadlock"),
        bad("DELETE", "/v1/locks/nobody", "", 404, "lock_not_found"),
    ];
    all_are_rejected(&server, table).await;
    for verb in ["renew", "release"] {
        server.expect(200, "POST", &format!("/v1/locks/l/{verb}?session={holder}&token={token}"), "").await;
    }
}

/// At the quota, reads, renewals, releases and deletes still succeed, and deletes make space for new writes.
#[tokio::test]
async fn a_full_store_still_drains() {
    const QUOTA: u64 = 64 << 10;
    let server = start(|config| config.quota.0 = QUOTA).await;
    let session = server.session().await;
    server.expect(200, "POST", &format!("/v1/locks/l/acquire?session={session}"), "").await;
    let mut client = Client::connect(server.address).await;
    // The node proposes its quota after it has become the leader.
    wait::until_mut("the quota takes effect", async || {
        client.get("/v1/limits").await.json()["quota_bytes"] == QUOTA
    })
    .await;
    let value = vec![7; 4 << 10];
    let mut stored = 0;
    let rejected = loop {
        let answer = client.put(&format!("/v1/kv/q/{stored:03}"), &value).await;
        if answer.status != 201 {
            break answer;
        }
        stored += 1;
        assert!(stored < 40, "the quota is not enforced");
    };
    assert_eq!((rejected.status, rejected.code().as_str()), (507, "quota_exceeded"));
    server.expect(200, "GET", "/v1/kv/q/000", "").await;
    server.expect(200, "POST", &format!("/v1/sessions/{session}/renew"), "").await;
    server.expect(200, "POST", &format!("/v1/locks/l/release?session={session}"), "").await;
    server.expect(200, "DELETE", "/v1/kv/q/000", "").await;
    server.expect(201, "PUT", "/v1/kv/q/small", "x").await;
    server.expect(200, "DELETE", "/v1/kv?prefix=q/", "").await;
    server.expect(201, "PUT", "/v1/kv/q/again", value).await;
}
