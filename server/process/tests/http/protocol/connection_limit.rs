//! Tests that a node at its limits of connections and streams still serves health checks, renewals, releases and claims.

use coracle_test_support::wait;

use crate::support::client::{Client, Frames, request};
use crate::support::server::start;

#[tokio::test]
async fn a_lock_is_acquired_renewed_and_released_beyond_the_limit() {
    let server = start(|config| config.max_connections = 0).await;
    let session = server.session().await;

    for path in [
        format!("/v1/locks/a/acquire?session={session}&wait=1m"),
        format!("/v1/sessions/{session}/renew"),
        format!("/v1/locks/a/release?session={session}"),
    ] {
        let response = server.expect(200, "POST", &path, "").await;
        assert_eq!(response.header("connection"), Some("close"));
    }
}

#[tokio::test]
async fn other_requests_and_waits_are_rejected_beyond_the_limit() {
    let server = start(|config| config.max_connections = 0).await;
    let holder = server.session().await;
    server.expect(200, "POST", &format!("/v1/locks/a/acquire?session={holder}"), "").await;

    for (method, path) in [
        ("PUT", "/v1/kv/a"),
        ("GET", "/v1/kv/a?watch=true"),
        ("POST", "/v1/locks/a/acquire?ttl=1h&wait=1m"),
        ("POST", "/v1/locks/b/acquire?ttl=1m&hold=true"),
    ] {
        assert_eq!(server.expect(503, method, path, "").await.code(), "overloaded");
    }

    // The rejected waiter has left no claim behind.
    server.expect(200, "POST", &format!("/v1/locks/a/release?session={holder}"), "").await;
    server.expect(200, "POST", "/v1/locks/a/acquire?ttl=1h", "").await;
}

#[tokio::test]
async fn silent_connections_and_holds_do_not_use_up_the_reserve() {
    let server = start(|config| {
        config.max_connections = 0;
        config.budget.reserved_connections = 4;
        config.header_timeout = "1h".parse().unwrap();
    })
    .await;
    let session = server.session().await;
    let hold = format!("/v1/sessions/{session}/hold");
    let mut holds = Vec::new();
    wait::until_mut("holds have half of the reserve", async || {
        let mut client = Client::connect(server.address).await;
        client.send(&request("POST", &hold, &[], b"")).await;
        if client.head().await.is_some_and(|head| head.status == 200) {
            holds.push(client);
        }
        holds.len() == 2
    })
    .await;
    server.expect(503, "POST", &hold, "").await;
    server.expect(503, "POST", "/v1/queues/a/renew?receipt=r1:1-0.2", "").await;

    let mut silent = Vec::new();
    for _ in 0..6 {
        silent.push(Client::connect(server.address).await);
    }
    server.expect(200, "POST", &format!("/v1/sessions/{session}/renew"), "").await;
    for path in ["/readyz?exclude=space", "/livez", "/health", "/readyz/serializable_read"] {
        server.expect(200, "GET", path, "").await;
    }
}

#[tokio::test]
async fn holds_beyond_the_limit_displace_other_connections_and_leave_the_reserve_free() {
    let server = start(|config| {
        config.max_connections = 6;
        config.budget.reserved_connections = 4;
    })
    .await;
    let hold = format!("/v1/sessions/{}/hold", server.session().await);

    let mut streams = Vec::new();
    for (method, path) in [("GET", "/v1/kv/a?watch=true"), ("POST", &hold)] {
        let wanted = streams.len() + 6;
        wait::until_mut("six more streams are open", async || {
            let mut client = Client::connect(server.address).await;
            client.send(&request(method, path, &[], b"")).await;
            if client.head().await.is_some_and(|head| head.status == 200) {
                streams.push(client);
            }
            streams.len() == wanted
        })
        .await;
    }
}

#[tokio::test]
async fn an_etcd_lease_is_renewed_beyond_the_limits_of_connections_and_streams() {
    let server = start(|config| {
        config.max_connections = 4;
        config.max_streams = 4;
    })
    .await;
    let mut watches = Vec::new();
    for _ in 0..4 {
        watches.push(Frames::open(server.address, "GET", "/v1/kv/a?watch=true", &[]).await);
    }

    server.expect(200, "POST", "/v3/lease/grant", r#"{"ID":7,"TTL":600}"#).await;
    let renewed = server.expect(200, "POST", "/v3/lease/keepalive", r#"{"ID":7}"#).await;
    assert_eq!(renewed.json()["result"]["TTL"], "600");
}
