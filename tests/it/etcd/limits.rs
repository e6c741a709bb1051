//! Tests the capacity limits of the etcd APIs, and clients that are late, slow or silent.

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{b64, framed, grpc, number, put, refused, v3};

/// Sends an HTTP/1.1 request whose `Content-Length` is `more` bytes larger than `body`.
async fn begin(address: &str, line: &str, body: &str, more: usize) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let length = body.len() + more;
    let request = format!("{line} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

async fn until_unsent(http: &HttpClient, is: impl Fn(u64) -> bool) {
    wait::until("the expected number of bytes are in transit", || async {
        let metrics = http.get("/metrics").send().await?.text();
        let bytes = metrics.lines().find_map(|line| line.strip_prefix("coracle_unsent_bytes ")?.parse().ok());
        anyhow::ensure!(bytes.is_some_and(&is), "{bytes:?}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_requests_of_all_apis_share_one_limit() {
    let cluster = Cluster::start_with(1, &["--max-unsent", "100KiB", "--body-timeout", "10m"]).await;
    let node = &cluster.nodes[0];
    let http = &HttpClient::with(&node.url(), reqwest::ClientBuilder::http2_prior_knowledge);
    let stalled = begin(&node.address(), "POST /v3/kv/put", &" ".repeat(400_000), 1).await;
    until_unsent(http, |bytes| bytes > 200_000).await;

    let large = "x".repeat(1 << 17);
    let message = [b"\x0a\x01k\x12\x80\x80\x08", large.as_bytes()].concat();
    assert_eq!(grpc(http, "KV/Put", &message).await.0, "8");
    let output = refused(http, "kv/put", json!({"key": b64("k"), "value": b64(&large)}), 429).await;
    assert_eq!(output, "etcdserver: too many requests");
    let output = http.put("/v2/keys/k", format!("value={large}")).send().await.unwrap().string("cause");
    assert_eq!(output, "too many large requests are in progress; retry later");
    http.put("/v1/kv/k", large).expect_error(503, "overloaded").await;

    // A long stream of short messages does not count as a large request.
    let renewals = format!("{:1000}", r#"{"ID":7}"#).repeat(150);
    let answers = http.post("/v3/lease/keepalive", renewals).timeout(TIMEOUT).expect(200).await.text();
    assert_eq!(answers.matches("result").count(), 150);
    let renewals = framed(&[&b"\x08\x77\x7a\x80\x08"[..], &[0; 1024]].concat()).repeat(150);
    let call = http.post("/etcdserverpb.Lease/LeaseKeepAlive", renewals).timeout(TIMEOUT);
    let answers = call.header("content-type", "application/grpc").expect(200).await.body;
    assert!(answers.windows(2).filter(|field| field == b"\x10\x77").count() >= 150);

    drop(stalled);
    until_unsent(http, |bytes| bytes == 0).await;
    assert_eq!(grpc(http, "KV/Put", &message).await.0, "");
    until_unsent(http, |bytes| bytes == 0).await;
}

/// HTTP/2 frame types and flags.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

async fn next_head(stream: &mut TcpStream) {
    loop {
        let mut head = [0; 9];
        tokio::time::timeout(TIMEOUT, stream.read_exact(&mut head)).await.unwrap().unwrap();
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        stream.read_exact(&mut payload).await.unwrap();
        assert_ne!(head[3], GOAWAY, "{}", payload.escape_ascii());
        if head[3] == HEADERS {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn early_rejection_keeps_the_connection_open() {
    let cluster = Cluster::start_with(1, &["--body-timeout", "10m"]).await;
    let mut stream = TcpStream::connect(cluster.nodes[0].address()).await.unwrap();
    stream
        .write_all(&[&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(SETTINGS, 0, 0, b"")].concat())
        .await
        .unwrap();
    // HPACK headers: method POST, scheme http, a path, an authority and a content type.
    let head = b"\x83\x86\x04\x08/No/Such\x01\x09localhost\x0f\x10\x10application/grpc";
    for round in 0..3 {
        let ids = (300 * round..300 * (round + 1)).map(|call| 2 * call + 1);
        for id in ids.clone() {
            stream.write_all(&frame(HEADERS, END_HEADERS, id, head)).await.unwrap();
        }
        for _ in ids.clone() {
            next_head(&mut stream).await;
        }
        for id in ids {
            stream.write_all(&frame(DATA, END_STREAM, id, &framed(b""))).await.unwrap();
        }
    }
}

/// The kernel's socket table shows the active timer on the node's end of a connection. Timer 2 is TCP keep-alive.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn http_1_waiter_is_probed() {
    let cluster = Cluster::start(1).await;
    let address = cluster.nodes[0].address();
    let http = cluster.nodes[0].http();
    for id in 1..=3 {
        v3(http, "lease/grant", json!({"ID": id, "TTL": 600})).await;
    }
    let line = |lease: i64| json!({"name": b64("l"), "lease": lease});
    v3(http, "lock/lock", line(1)).await;
    for (request, body) in [
        ("POST /v3/lock/lock", line(2).to_string()),
        ("POST /v3/election/campaign", line(3).to_string()),
        ("POST /v3/election/observe", line(0).to_string()),
        ("POST /v3/watch", json!({"create_request": {"key": b64("k")}}).to_string()),
        ("GET /v2/keys/k?wait=true", String::new()),
    ] {
        let stream = begin(&address, request, &body, 0).await;
        let ports =
            [stream.peer_addr(), stream.local_addr()].map(|end| format!(":{:04X}", end.unwrap().port()));
        wait::until(request, || async {
            let table = std::fs::read_to_string("/proc/net/tcp")?;
            let mut rows = table.lines().map(|row| row.split_whitespace().collect::<Vec<_>>());
            let row = rows.find(|row| row[1].ends_with(&ports[0]) && row[2].ends_with(&ports[1]));
            anyhow::ensure!(row.as_ref().is_some_and(|row| row[5].starts_with("02:")), "{row:?}");
            Ok(())
        })
        .await;
    }
}

async fn until_alarms(http: &HttpClient, expected: &Value) {
    wait::until("the alarms", || async {
        let alarm = &v3(http, "maintenance/alarm", json!({})).await["alarms"][0]["alarm"];
        anyhow::ensure!(alarm == expected, "{alarm}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_members_report_nospace_while_the_rejected_write_would_not_fit() {
    let mut cluster = Cluster::start_with(3, &["--quota", "1MiB"]).await;
    let leader = cluster.leader().await;
    let http = cluster.nodes[leader].http();
    let sized = |bytes| json!({"key": b64("c"), "value": b64(&"x".repeat(bytes))});
    for key in ["a", "a", "a", "b"] {
        put(http, key, &"x".repeat(400_000), 0).await;
    }
    let status = v3(http, "maintenance/status", json!({})).await;
    assert!((800_000..801_000).contains(&number(&status["dbSize"])), "without the history: {status}");
    refused(http, "kv/put", sized(1_100_000), 429).await;
    until_alarms(http, &Value::Null).await;

    refused(http, "kv/put", sized(400_000), 429).await;
    put(http, "small", "x", 0).await;
    for http in cluster.nodes.iter().map(coracle_tests::node::Node::http) {
        until_alarms(http, &json!("NOSPACE")).await;
        for path in ["/health", "/health?serializable=true"] {
            let reply = http.get(path).send().await.unwrap();
            assert_eq!((reply.status, reply.string("reason").as_str()), (503, "ALARM NOSPACE"));
        }
        http.get("/health?exclude=NOSPACE&serializable=true").expect(200).await;
    }
    // The node stays ready, because clients must be able to reach it to delete data.
    http.get("/readyz").expect(200).await;
    v3(http, "kv/deleterange", json!({"key": b64("a")})).await;
    until_alarms(http, &Value::Null).await;
    http.get("/health").expect(200).await;
}
