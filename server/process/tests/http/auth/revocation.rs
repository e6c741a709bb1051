//! Tests that revoking a permission ends the waits and streams that depend on it, and nothing else.

use coracle_test_support::wait;
use serde_json::{Value, json};

use super::{TestPrincipal, start_with_auth};
use crate::support::client::Frames;
use crate::support::server::start;

const STREAMS: &[&str] = &[
    "GET /v1/kv/a.x?watch=true",
    "GET /v1/kv?prefix=a.&watch=true",
    "GET /v1/locks?prefix=a.&watch=true",
    "GET /v1/events?family=kv&prefix=a.",
    "GET /v1/topics/a.%3E/messages?watch=true",
    "GET /v1/queues/a.q/messages?watch=true",
    "PUT /v1/kv/a.held?hold=true&ttl=1h",
    "POST /v1/locks/a.free/acquire?hold=true&ttl=1h",
    "POST /v1/queues/a.q/receive?hold=true&ttl=1h",
    "POST /v1/topics/a.t/subscriptions/s/receive?hold=true&ttl=1h",
];

const WAITS: &[&str] = &[
    "GET /v1/kv/a.x?wait=10m",
    "GET /v1/locks/a.none?wait=10m",
    "GET /v1/groups/a.g?min=9&wait=10m",
    "GET /v1/services/a.s/pick?wait=10m",
    "GET /v1/topics/a.t/messages?from=new&wait=10m",
    "POST /v1/locks/a.busy/acquire?ttl=1h&wait=10m",
    "POST /v1/queues/a.q/receive?wait=10m",
    "POST /v1/topics/a.t/subscriptions/s/receive?wait=10m",
    "POST /v1/latches/a.l/await?wait=10m",
];

/// Returns the problem with which a stream ends.
async fn end_of(mut stream: Frames) -> Value {
    let mut last = Value::Null;
    while let Some(line) = stream.line().await {
        assert!(!line.contains("PLANTED"), "{line}");
        last = serde_json::from_str(&line).unwrap();
    }
    assert_eq!(last["type"], "error", "{last}");
    last["problem"].take()
}

/// Opens all waits and streams, and checks that `end` terminates them with this code.
async fn all_end(
    who: &TestPrincipal,
    looker: &TestPrincipal,
    code: &str,
    end: impl AsyncFnOnce() -> TestPrincipal,
) {
    looker.expect_ok("POST /v1/locks/a.busy/acquire?ttl=1h", "").await;
    looker.expect_ok("PUT /v1/latches/a.l", r#"{"count":1}"#).await;
    looker.expect_ok("PUT /v1/topics/a.t/subscriptions/s", "{}").await;
    let mut streams = Vec::new();
    let mut waits = Vec::new();
    for line in STREAMS {
        streams.push((line, who.stream(line).await));
    }
    for line in WAITS {
        waits.push((line, who.send(line, &[], "").await));
    }
    looker.until_parked(WAITS.len()).await;
    let admin = end().await;
    for line in ["PUT /v1/kv/a.x", "POST /v1/queues/a.q/messages", "POST /v1/topics/a.t/messages"] {
        admin.expect_ok(line, "PLANTED").await;
    }
    for (line, stream) in streams {
        assert_eq!(end_of(stream).await["code"], code, "{line}");
    }
    for (line, mut wait) in waits {
        assert_eq!(wait.response(false).await.code(), code, "{line}");
    }
    // What waited has left its line, though nobody may ask for that any more; what is held stays for its ttl.
    wait::until("the line is empty", async || {
        admin.expect_ok("GET /v1/locks/a.busy", "").await["waiters"] == json!([])
    })
    .await;
    assert_eq!(admin.expect_ok("GET /v1/locks/a.free", "").await["holders"].as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_rule_ends_waits_and_streams() {
    let (_running, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["admin */a.*", "read kv/stays"]).await;
    let mut surviving = team.stream("GET /v1/kv/stays?watch=true&initial=false").await;
    let end = async || {
        admin.allow("team", &["read kv/stays"]).await;
        admin.clone()
    };
    all_end(&team, &admin, "permission_denied", end).await;
    admin.expect_ok("PUT /v1/kv/stays", "v").await;
    assert_eq!(
        [&surviving.next_non_progress().await["type"], &surviving.next_non_progress().await["type"]],
        ["synced", "change"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn revoking_a_token_ends_waits_and_streams() {
    let (_running, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["admin */a.*"]).await;
    let end = async || {
        admin.expect_ok("DELETE /v1/auth/tokens/team", "").await;
        admin.clone()
    };
    all_end(&team, &admin, "unauthenticated", end).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn enabling_authentication_ends_waits_and_streams() {
    let server = start(|_| {}).await;
    let nobody = TestPrincipal::anonymous(&server);
    let early = nobody.token_with_rules("early", &["read kv/stays"]).await;
    let mut surviving = early.stream("GET /v1/kv/stays?watch=true&initial=false").await;
    let beyond = early.stream("GET /v1/kv/other?watch=true").await;
    all_end(&nobody, &nobody, "unauthenticated", async || nobody.enable_auth().await).await;
    assert_eq!(end_of(beyond).await["missing"], "read kv/other");
    nobody.with_bearer(super::ADMIN).expect_ok("PUT /v1/kv/stays", "v").await;
    assert_eq!(
        [&surviving.next_non_progress().await["type"], &surviving.next_non_progress().await["type"]],
        ["synced", "change"]
    );
}

/// No revocation watcher observes a read that waits for `min_revision`, so only the check of its response protects it.
#[tokio::test(flavor = "multi_thread")]
async fn a_read_is_denied_if_its_permission_ends_before_its_response() {
    let (server, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["read kv/a"]).await;
    let in_flight = async || {
        let metrics = admin.call("GET /metrics", "").await.text();
        let count = metrics.lines().find_map(|line| line.strip_prefix("coracle_requests_in_flight "));
        count.unwrap().parse::<u64>().unwrap()
    };
    let idle = in_flight().await;
    let after_both_writes = server.state().0.next().next();
    let mut read = team.send(&format!("GET /v1/kv/a?min_revision={after_both_writes}"), &[], "").await;
    wait::until("the read is admitted", async || in_flight().await > idle).await;
    admin.allow("team", &["read kv/b"]).await;
    admin.expect_ok("PUT /v1/kv/a", "secret").await;
    let response = read.response(false).await;
    assert_eq!(response.status, 403, "{}", response.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn token_expiry_ends_idle_waits_and_streams() {
    let (_running, admin) = start_with_auth().await;
    // A loaded machine may be late for one that is short.
    for ttl in [1, 4, 16] {
        let short =
            admin.token(&ttl.to_string(), json!({ "roles": ["admin"], "ttl": format!("{ttl}s") })).await;
        let stream =
            Frames::open(short.address, "GET", "/v1/kv/k?watch=true&heartbeat=10m", &short.headers()).await;
        if stream.head.status == 200 {
            return assert_eq!(end_of(stream).await["code"], "unauthenticated");
        }
    }
    panic!("no stream was opened in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_with_forbidden_holds_can_be_closed_but_not_renewed() {
    let (_running, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["write locks/*", "write services/*"]).await;
    let id = team.session("ttl=1h").await;
    for lock in ["kept", "lost"] {
        team.expect_ok(&format!("POST /v1/locks/{lock}/acquire?session={id}"), "").await;
    }
    team.expect_ok(
        &format!("PUT /v1/services/s/instances/i?session={id}"),
        r#"{"address":"10.0.0.1","port":1}"#,
    )
    .await;
    let stream = team.stream(&format!("POST /v1/sessions/{id}/hold")).await;
    admin.allow("team", &["write locks/kept", "write services/*"]).await;
    assert_eq!(end_of(stream).await["missing"], "write locks/lost");
    for line in [format!("POST /v1/sessions/{id}/renew"), format!("POST /v1/locks/kept/renew?session={id}")] {
        team.expect_denied("write locks/lost", &line, "").await;
    }
    team.expect_error("permission_denied", "POST /v1/services/s/instances/i/renew", "").await;

    let validity_of_grant = async || {
        let granted = team.expect_ok(&format!("POST /v1/locks/kept/acquire?session={id}"), "").await;
        granted["valid_for"].as_str().unwrap().parse::<coracle_api::Span>().unwrap().as_millis()
    };
    let earlier = validity_of_grant().await;
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    assert!(validity_of_grant().await < earlier - 100, "a grant must not renew it either");

    assert_eq!(admin.expect_ok("GET /v1/locks/lost", "").await["holders"][0]["session"], *id);
    team.expect_ok(&format!("DELETE /v1/sessions/{id}"), "").await;
    assert_eq!(admin.expect_ok("GET /v1/locks", "").await["items"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_cannot_keep_forbidden_holds_alive() {
    let (_running, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["write locks/*"]).await;
    let mut streams = Vec::new();
    for (n, line) in ["POST /v1/sessions?hold=true&ttl=1h", "POST /v1/locks/kept/acquire?hold=true&ttl=1h"]
        .iter()
        .enumerate()
    {
        let mut stream = team.stream(line).await;
        let id = stream.frame().await["session"].take();
        team.expect_ok(&format!("POST /v1/locks/lost{n}/acquire?session={}", id.as_str().unwrap()), "").await;
        streams.push(stream);
    }
    admin.allow("team", &["write locks/kept"]).await;
    for (n, stream) in streams.into_iter().enumerate() {
        assert_eq!(end_of(stream).await["missing"], format!("write locks/lost{n}"));
    }
}

/// Regression test: ending the stream closed the session as if its client had left, so the lock had two holders.
#[tokio::test(flavor = "multi_thread")]
async fn revocation_does_not_expire_a_connection_bound_hold() {
    let (_running, admin) = start_with_auth().await;
    let team = admin.token_with_rules("team", &["write locks/*", "admin sessions/*"]).await;
    let worker = &admin;
    let id = worker.session("ttl=1h").await;
    worker.expect_ok(&format!("POST /v1/locks/kept/acquire?session={id}"), "").await;
    let mut streams = Vec::new();
    for line in
        ["POST /v1/locks/own/acquire?hold=true&ttl=1h&".into(), format!("POST /v1/sessions/{id}/hold?")]
    {
        let mut stream = team.stream(&format!("{line}on_disconnect=expire")).await;
        stream.frame().await;
        streams.push(stream);
    }
    let mut waiter = team.stream("POST /v1/locks/own/acquire?hold=true&ttl=1h&on_disconnect=expire").await;
    assert_eq!(waiter.frame().await["type"], "waiting");
    admin.expect_ok("DELETE /v1/auth/tokens/team", "").await;
    for stream in streams.into_iter().chain([waiter]) {
        assert_eq!(end_of(stream).await["code"], "unauthenticated");
    }
    wait::until("who only waited has left", async || {
        admin.call("GET /v1/locks/own", "").await.json()["waiters"].as_array().is_none_or(Vec::is_empty)
    })
    .await;
    for lock in ["own", "kept"] {
        let tried = admin.call(&format!("POST /v1/locks/{lock}/acquire?ttl=1h&wait=200ms"), "").await;
        assert!(tried.status >= 400, "{lock}: {}", tried.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_stream_cannot_keep_forbidden_holds_alive() {
    let (_running, admin) = start_with_auth().await;
    let ann = admin.token_with_rules("ann", &["write services/s"]).await;
    let bob = admin.token_with_rules("bob", &["write services/s"]).await;
    ann.expect_ok("PUT /v1/services/s/instances/i?ttl=1h", r#"{"address":"10.0.0.1","port":1}"#).await;
    bob.expect_ok("POST /v1/services/s/instances/i/renew", "").await;
    admin.allow("ann", &[]).await;
    bob.expect_error("permission_denied", "POST /v1/services/s/instances/i/renew", "").await;
    // But who may renew the session itself, as the heir of a token does.
    admin.expect_ok("DELETE /v1/auth/tokens/ann", "").await;
    admin.allow("bob", &["write services/s", "write sessions/token:ann"]).await;
    bob.expect_ok("POST /v1/services/s/instances/i/renew", "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_credentials_cannot_complete_a_started_write() {
    let (_running, admin) = start_with_auth().await;
    for (line, body) in [
        ("PUT /v1/kv/k", "v"),
        ("PUT /v1/auth/tokens/more", r#"{"roles":["admin"]}"#),
        ("POST /v1/settings", r#"{"history_count":5}"#),
        ("POST /v1/members", r#"{"name":"n9","peer":"127.0.0.1:9","client_url":"http://127.0.0.1:9"}"#),
    ] {
        admin.expect_ok("PUT /v1/auth/users/root", r#"{"roles":["admin"],"password":"old"}"#).await;
        let mut begun = Vec::new();
        for who in [
            admin.token("of-root", json!({ "user": "root" })).await,
            super::identity::basic(&admin, "root", "old"),
        ] {
            let length = body.len();
            let authorization = who.authorization.unwrap();
            let mut client = crate::support::client::Client::connect(who.address).await;
            let head = format!(
                "{line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {authorization}\r\nExpect: 100-continue\r\nContent-Length: {length}\r\n\r\n"
            );
            client.send(head.as_bytes()).await;
            // It is asked for the body once it has passed the gate.
            client.fill().await;
            assert!(client.buffer.starts_with(b"HTTP/1.1 100"));
            begun.push(client);
        }
        admin.expect_ok("DELETE /v1/auth/tokens/of-root", "").await;
        admin.expect_ok("PUT /v1/auth/users/root", r#"{"password":"new"}"#).await;
        for mut client in begun {
            client.send(body.as_bytes()).await;
            assert_eq!(client.response(false).await.status, 401, "{line}");
        }
    }
}
