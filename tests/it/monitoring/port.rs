//! Tests `--metrics-listen`. The port responds regardless of the client port's TLS settings and load, and does not
//! serve the API.

use anyhow::ensure;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::certificates::TestCa;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use coracle_tests::node::Node;
use coracle_tests::raw;
use rustix::process::Signal;
use tokio::net::TcpStream;

use super::{Samples, at, open_port};

/// Polls until a response has this status, and returns its body.
async fn wait_for_status(http: &HttpClient, path: &str, status: u16) -> String {
    wait::until(&format!("{path} says {status}"), || async {
        let reply = http.get(path).send().await?;
        ensure!(reply.status == status, "{reply:?}");
        Ok(reply.text())
    })
    .await
}

async fn ask(address: &str, line: &str) -> raw::Exchange {
    let request = format!("{line} HTTP/1.1\r\nHost: pod.cluster.test:7072\r\n\r\n");
    raw::exchange(address, request.as_bytes(), TIMEOUT).await
}

#[tokio::test]
async fn metrics_port_needs_no_certificate_and_does_not_serve_the_api() {
    let mut cluster = Cluster::prepare(1);
    let ca = TestCa::new(&cluster.folder().join("ca"), "ours");
    let identity = ca.issue("node");
    let node = &mut cluster.nodes[0];
    for (flag, file) in [("cert", identity.certificate), ("key", identity.key), ("client-ca", ca.file())] {
        node.add_args(&[format!("--tls-{flag}={}", file.display())]);
    }
    node.add_args(&["--tls-client-auth", "required"]);
    let address = open_port(node);
    node.start();
    wait_for_status(&at(&address), "/readyz", 200).await;
    for (line, status, words) in [
        ("GET /livez", 200, "\r\n\r\nok\n"),
        ("GET /readyz?verbose", 200, "[+]read ok"),
        ("GET /metrics", 200, "\ncoracle_is_leader 1\n"),
        ("GET /metrics?a=1&a=2", 200, "\ncoracle_is_leader 1\n"),
        ("GET /health?exclude=NOSPACE&serializable=true", 200, r#""health":"true""#),
        ("GET /health", 200, r#""health":"true""#),
        ("GET /readyz/linearizable_read", 200, "\r\n\r\nok\n"),
        ("POST /v3/kv/range", 404, "--listen"),
        ("GET /readyz?verbos", 400, "verbos"),
        ("POST /metrics", 405, "allow: GET, HEAD"),
        ("GET /", 404, "--listen"),
        ("GET /v1/kv", 404, "--listen"),
        ("GET /v1/cluster", 404, "--listen"),
        ("PUT /v1/kv/a", 404, "--listen"),
        ("GET /metrics/../v1/kv", 404, "--listen"),
    ] {
        let answer = ask(&address, line).await;
        assert_eq!(answer.statuses(), [status], "{line}: {}", answer.text());
        assert!(answer.text().contains(words), "{line}: {}", answer.text());
    }
    let head = ask(&address, "HEAD /readyz").await;
    assert_eq!(head.statuses(), [200], "{}", head.text());
    assert!(head.text().ends_with("\r\n\r\n"), "{}", head.text());
}

#[tokio::test]
async fn metrics_port_responds_when_other_ports_are_saturated() {
    let mut cluster = Cluster::prepare(1);
    let node = &mut cluster.nodes[0];
    node.add_args(&["--max-connections", "2", "--header-timeout", "10m"]);
    let address = open_port(node);
    node.start();
    wait_for_status(&at(&address), "/readyz", 200).await;
    let mut silent = Vec::new();
    for address in [node.address(), address.clone()] {
        for _ in 0..50 {
            silent.push(TcpStream::connect(&address).await.expect("a connection"));
        }
    }
    // A node at its connection limit still serves monitoring and renewals, but no ordinary read.
    node.http().get("/v1/kv/a").expect(503).await;
    for path in ["/livez", "/readyz", "/metrics"] {
        at(&address).get(path).expect(200).await;
    }
    assert!(Samples::of(&at(&address)).await.value("connections_refused_total") >= 48.0);
}

#[tokio::test]
async fn a_node_is_alive_and_not_ready_while_it_waits_to_join_and_while_it_leaves() {
    let mut cluster = Cluster::prepare(1);
    let mut newcomer = Node::new("n2", cluster.folder());
    newcomer.add_args(&["--join", &cluster.nodes[0].url(), "--shutdown-delay", "10m"]);
    let http = at(&open_port(&mut newcomer));
    newcomer.start();
    wait_for_status(&http, "/livez", 200).await;
    assert!(wait_for_status(&http, "/readyz", 503).await.starts_with("[-]started failed: "));
    wait_for_status(&http, "/metrics", 503).await;
    wait_for_status(&http, "/health", 503).await;
    wait_for_status(&http, "/health?serializable=true", 200).await;

    cluster.nodes[0].restart().await;
    wait_for_status(&http, "/readyz", 200).await;
    wait_for_status(&http, "/metrics", 200).await;

    newcomer.signal(Signal::TERM);
    wait::until("the node reports that it is shutting down", || async {
        let text = wait_for_status(&http, "/readyz", 503).await;
        if text.contains("[-]draining") { Ok(()) } else { Err(text) }
    })
    .await;
    http.get("/livez").expect(200).await;
}

#[tokio::test]
async fn occupied_port_is_reported_before_anything_is_written() {
    let mut cluster = Cluster::prepare(1);
    let node = &mut cluster.nodes[0];
    let address = open_port(node);
    let _taken = std::net::TcpListener::bind(&address).expect("a free port");
    let output = node.expect_start_failure().await;
    assert!(output.contains(&format!("cannot listen for metrics on {address}")), "{output}");

    node.clear_arguments();
    node.add_args(&["--metrics-listen", &node.address()]);
    let output = node.expect_start_failure().await;
    assert!(output.contains("metrics_listen needs its own port"), "{output}");
    assert!(!node.data().exists());
}
