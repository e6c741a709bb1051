//! Tests of `--trusted-proxy`. The test's own connections play the proxy.

use base64::Engine as _;
use coracle_server::Config;
use coracle_server::config::proxies::ProxyHeader;
use coracle_test_support::wait;
use http_body_util::Full;
use hyper_util::rt::{TokioExecutor, TokioIo};

use super::audit::lines;
use super::{TestPrincipal, start_with_auth_config};
use crate::support::client::{Client, Frames};
use crate::support::server::start;

const FOR: &str = "X-Forwarded-For";

fn trust_loopback(config: &mut Config) {
    config.trusted_proxy = "127.0.0.0/8".parse().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_logins_throttle_only_their_own_client_on_a_shared_connection() {
    let (server, admin) = start_with_auth_config(trust_loopback).await;
    admin.expect_ok("PUT /v1/auth/users/ann", r#"{"password":"right"}"#).await;
    let proxy = tokio::sync::Mutex::new(Client::connect(server.address).await);
    let login = async |from: &str, password: &str| {
        let body = format!(r#"{{"user":"ann","password":"{password}"}}"#);
        proxy.lock().await.call("POST", "/v1/auth/login", &[(FOR, from)], body.as_bytes()).await.status
    };
    let attempts = std::cell::Cell::new(0);
    wait::until("the client is throttled, whichever address it claims", async || {
        attempts.set(attempts.get() + 1);
        login(&format!("198.51.100.{}, 192.0.2.1", attempts.get()), "wrong").await == 429
    })
    .await;
    assert_eq!(login("192.0.2.2", "right").await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_configured_header_of_a_trusted_proxy_is_believed() {
    for (proxies, header, expected) in [
        ("", ProxyHeader::XForwardedFor, "127.0.0.1"),
        ("10.0.0.0/8", ProxyHeader::XForwardedFor, "127.0.0.1"),
        ("127.0.0.1", ProxyHeader::XForwardedFor, "192.0.2.1"),
        ("127.0.0.1", ProxyHeader::Forwarded, "2001:db8::1"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit");
        let (_running, admin) = start_with_auth_config(|config| {
            config.trusted_proxy = proxies.parse().unwrap();
            config.trusted_proxy_header = header;
            config.audit_log = Some(path.clone());
        })
        .await;
        let both = [(FOR, "192.0.2.1"), ("Forwarded", r#"for="[2001:db8::1]:4711""#)];
        let other = both[usize::from(header == ProxyHeader::XForwardedFor)];
        admin.call_with("PUT /v1/auth/users/a", &both, "").await;
        admin.call_with("PUT /v1/auth/users/b", &[other], "").await;
        let written = lines(&path, 3).await;
        assert_eq!(
            [&written[1]["from"], &written[2]["from"]],
            [expected, "127.0.0.1"],
            "{proxies} {header:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_etcd_protocols_use_the_forwarded_address() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit");
    let (server, _) = start_with_auth_config(|config| {
        trust_loopback(config);
        config.audit_log = Some(path.clone());
    })
    .await;
    let mut proxy = Client::connect(server.address).await;
    let basic = format!("Basic {}", base64::engine::general_purpose::STANDARD.encode("ann:wrong"));
    proxy.call("GET", "/v2/keys/k", &[(FOR, "192.0.2.1"), ("Authorization", &basic)], b"").await;
    proxy.call("POST", "/v3/kv/range", &[(FOR, "192.0.2.2")], br#"{"key":"aw=="}"#).await;

    let tcp = TokioIo::new(tokio::net::TcpStream::connect(server.address).await.unwrap());
    let (mut grpc, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), tcp).await.unwrap();
    tokio::spawn(connection);
    for from in ["192.0.2.3", "192.0.2.4"] {
        let range = hyper::Request::post("http://localhost/etcdserverpb.KV/Range")
            .header("content-type", "application/grpc")
            .header(FOR, from)
            .body(Full::new(&b"\0\0\0\0\x03\x0a\x01k"[..]));
        grpc.send_request(range.unwrap()).await.unwrap();
    }
    let written = lines(&path, 5).await;
    let addresses: Vec<_> = written[1..].iter().map(|line| line["from"].as_str().unwrap()).collect();
    assert_eq!(addresses, ["192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_forwarded_host_is_checked_and_compared_with_the_origin() {
    let server = start(|config| {
        trust_loopback(config);
        config.allowed_host = vec!["ops.example".parse().unwrap()];
    })
    .await;
    let untrusted = start(|_| {}).await;
    for (node, host, origin, status) in [
        (&server, "ops.example:8443", "https://ops.example:8443", 200),
        (&server, "ops.example", "http://ops.example", 200),
        (&server, "ops.example", "http://other.example", 403),
        (&server, "rebound.example", "http://rebound.example", 421),
        (&untrusted, "ops.example", "http://ops.example", 403),
    ] {
        let headers =
            [("Host", "127.0.0.1"), (FOR, "192.0.2.1"), ("X-Forwarded-Host", host), ("Origin", origin)];
        let response =
            Client::connect(node.address).await.call("POST", "/v1/counters/c/add", &headers, b"").await;
        assert_eq!(response.status, status, "{host} {origin}: {}", response.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_loopback_port_behind_a_proxy_counts_as_exposed() {
    let server = start(trust_loopback).await;
    let is_exposed = async || server.expect(200, "GET", "/", "").await.text().contains("WARNING");
    assert!(is_exposed().await);
    TestPrincipal::anonymous(&server).enable_auth().await;
    assert!(!is_exposed().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_tell_the_proxy_not_to_buffer_them() {
    let server = start(|_| {}).await;
    for (method, target, body) in [
        ("GET", "/v1/events", ""),
        ("GET", "/v2/keys/k?wait=true&stream=true", ""),
        ("POST", "/v3/watch", r#"{"create_request":{"key":"aw=="}}"#),
    ] {
        let stream = Frames::open_with(server.address, method, target, &[], body.as_bytes()).await;
        assert_eq!(
            (stream.head.status, stream.head.header("x-accel-buffering")),
            (200, Some("no")),
            "{target}"
        );
    }
}
