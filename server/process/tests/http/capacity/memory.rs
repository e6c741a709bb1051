//! Tests that clients count with their memory, and that only what does not fit waits or is rejected.

use coracle_server::Config;
use coracle_server::budget::MemoryBudget;
use coracle_test_support::wait;
use serde_json::json;

use crate::support::client::{Client, Frames, request};
use crate::support::server::{TestServer, start};

const KIB: usize = 1024;
const MIB: u64 = 1 << 20;
const WATCH: &str = "/v1/kv/quiet?watch=true";

/// Leaves clients only their shares, as when the quota is full.
fn without_spare_memory(config: &mut Config) {
    config.budget.ceiling = 0;
}

async fn used(server: &TestServer, purpose: &str) -> usize {
    let metrics = server.expect(200, "GET", "/metrics", "").await.text();
    let name = format!("coracle_client_memory_bytes{{purpose=\"{purpose}\"}} ");
    metrics.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).unwrap()
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn idle_clients_use_spare_memory_beyond_their_share() {
    let server = start(|config| config.budget.clients.connections = 0).await;

    let mut watches = Vec::new();
    for _ in 0..20 {
        let mut watch = Frames::open(server.address, "GET", WATCH, &[]).await;
        assert_eq!(watch.frame().await["type"], "snapshot");
        watches.push(watch);
    }
}

#[tokio::test]
async fn a_connection_counts_with_the_buffer_that_its_requests_have_grown() {
    let server = start(|_| {}).await;
    let mut clients = Vec::new();
    for _ in 0..10 {
        let mut client = Client::connect(server.address).await;
        client.get("/version").await;
        clients.push(client);
    }
    assert!(used(&server, "connections").await < 300 * KIB);

    for client in &mut clients {
        client.put("/v1/kv/large", &vec![b'x'; 300 * KIB]).await;
    }
    assert!(used(&server, "connections").await > 600 * KIB);

    drop(clients);
    wait::until("the memory is released", async || used(&server, "connections").await < 100 * KIB).await;
}

#[tokio::test]
async fn a_node_without_memory_for_connections_passes_its_health_checks() {
    let server = start(|config| {
        without_spare_memory(config);
        config.budget.clients.connections = 100 * KIB;
    })
    .await;
    let session = server.session().await;

    let mut watches = Vec::new();
    for _ in 0..10 {
        let mut client = Client::connect(server.address).await;
        client.send(&request("GET", WATCH, &[], b"")).await;
        watches.extend(client.head().await.filter(|head| head.status == 200).map(|_| client));
    }
    assert!((1..5).contains(&watches.len()), "{}", watches.len());

    server.expect(200, "GET", "/readyz?exclude=space", "").await;
    server.expect(200, "POST", &format!("/v1/sessions/{session}/renew"), "").await;
}

#[tokio::test]
async fn many_renewals_compete_for_memory_only_with_each_other() {
    let server = start(|config| {
        without_spare_memory(config);
        config.budget.clients.uploads = 0;
        config.budget.clients.renewals = 1024 * KIB;
    })
    .await;
    let sessions: Vec<_> = (1..=500).map(|id| json!({ "id": format!("{id:016x}") })).collect();
    let renewals = json!({ "sessions": sessions }).to_string();
    let stall = async |method, path, purpose, body: &[u8]| {
        let mut client = Client::connect(server.address).await;
        let whole = request(method, path, &[], body);
        client.send(&whole[..whole.len() - 1]).await;
        wait::until("the body is counted", async || used(&server, purpose).await > 0).await;
        client
    };

    let _upload = stall("PUT", "/v1/kv/stalled", "uploads", &vec![b'x'; 80 * KIB]).await;
    server.expect(200, "POST", "/v1/renewals", renewals.clone()).await;

    let padded = " ".repeat(80 * KIB) + &renewals;
    let mut other = stall("POST", "/v1/renewals", "renewals", padded.as_bytes()).await;
    server.expect(503, "POST", "/v1/renewals", renewals.clone()).await;
    server.expect(200, "POST", "/v1/renewals", json!({ "sessions": sessions[..2] }).to_string()).await;

    other.send(b"}").await;
    assert_eq!(other.response(false).await.status, 200);
    server.expect(200, "POST", "/v1/renewals", renewals).await;
}

#[tokio::test]
async fn batches_count_with_their_decoded_size() {
    let server = start(|config| {
        without_spare_memory(config);
        config.budget.clients.requests = 32 * KIB;
        config.budget.clients.uploads = 220 * KIB;
    })
    .await;
    let mut stalled = Client::connect(server.address).await;
    let upload = request("PUT", "/v1/kv/stalled", &[], &vec![b'x'; 80 * KIB]);
    stalled.send(&upload[..upload.len() - 1]).await;
    wait::until("the upload is counted", async || used(&server, "uploads").await == 160 * KIB).await;

    let messages = json!({"items": vec![json!({"value": "x"}); 1000]});
    let puts: Vec<_> = (0..128).map(|n| json!({"op": "put", "key": n.to_string(), "value": ""})).collect();
    let ranges = vec![json!({"request_range": {"key": "YQ=="}}); 128];
    let batches = [
        ("/v1/queues/a/batch", &messages, 503),
        ("/v1/topics/a/batch", &messages, 503),
        ("/v1/txn", &json!({"then": puts}), 503),
        ("/v3/kv/txn", &json!({"success": ranges}), 429),
    ];
    for (path, body, status) in batches {
        server.expect(status, "POST", path, body.to_string()).await;
    }
    // It is larger on the wire than each of them.
    server.expect(201, "PUT", "/v1/kv/value", vec![b'x'; 20 * KIB]).await;

    stalled.send(b"x").await;
    assert_eq!(stalled.response(false).await.status, 201);
    for (path, body, _) in batches {
        let response = Client::connect(server.address).await.post(path, body.to_string().as_bytes()).await;
        assert!(response.status < 300, "{path}: {}", response.text());
    }
}

/// Starts a node that has room for one large and one medium response, and returns the reads that have one.
async fn with_large_reads(change: impl FnOnce(&mut Config)) -> (TestServer, Vec<Vec<u8>>) {
    let server = start(|config| {
        config.max_unsent = Some("1KiB".parse().unwrap());
        change(config);
    })
    .await;
    let value = "x".repeat(1 << 20);
    for path in ["/v1/kv/a", "/v1/kv/b", "/v1/kv/c"] {
        server.expect(201, "PUT", path, value.clone()).await;
    }
    for path in ["/v1/queues/a/messages", "/v1/topics/a/messages"] {
        server.expect(201, "POST", path, value.clone()).await;
    }

    let get = |path| request("GET", path, &[], b"");
    let reads = vec![
        get("/v1/kv"),
        get("/v1/kv?key=a&history=true"),
        get("/v1/queues/a/messages"),
        get("/v1/topics/a/messages"),
        request("POST", "/v3/kv/range", &[], br#"{"key":"YQ==","range_end":"eg=="}"#),
    ];
    (server, reads)
}

#[tokio::test]
async fn large_reads_wait_for_room_and_cut_off_no_reader() {
    let (server, reads) = with_large_reads(|_| {}).await;
    let mut slow = Client::connect(server.address).await;
    slow.send(&reads[0]).await;
    let head = slow.head().await.unwrap();

    let mut waiting = Vec::new();
    for read in reads {
        let mut client = Client::connect(server.address).await;
        client.send(&read).await;
        waiting.push(async move { client.response(false).await });
    }
    server.expect(200, "GET", "/v1/kv?keys_only=true", "").await;
    server.expect(200, "GET", "/v1/kv/a", "").await;

    assert!(slow.read_body(head, false).await.body.len() > 3 << 20);
    for response in futures::future::join_all(waiting).await {
        assert_eq!(response.status, 200);
        assert!(response.body.len() > 1 << 20);
    }
}

#[tokio::test]
async fn large_reads_and_receives_are_rejected_if_no_room_appears() {
    let (server, mut reads) = with_large_reads(|config| {
        config.request_timeout = "2s".parse().unwrap();
        config.body_timeout = "1h".parse().unwrap();
    })
    .await;
    server.expect(201, "PUT", "/v1/topics/a/subscriptions/s", r#"{"from":"first"}"#).await;

    // A slow reader of a list leaves room for one of a single value.
    let mut slow = Vec::new();
    for read in &reads[..2] {
        let mut client = Client::connect(server.address).await;
        client.send(read).await;
        let head = client.head().await.unwrap();
        slow.push((client, head));
    }

    let receives = ["/v1/queues/a/receive?ack=true", "/v1/topics/a/subscriptions/s/receive?ack=true"];
    reads.extend(receives.map(|path| request("POST", path, &[], b"")));
    reads.push(request("GET", "/v1/kv/a?format=json", &[], b""));
    let rejections = reads.iter().map(async |read| {
        let mut client = Client::connect(server.address).await;
        client.send(read).await;
        assert_eq!(client.response(false).await.status, 503, "{}", read.escape_ascii());
    });
    futures::future::join_all(rejections).await;
    server.expect(201, "PUT", "/v1/kv/small", "").await;
    server.expect(200, "GET", "/v1/kv?key=small&history=true", "").await;

    for (mut client, head) in slow {
        assert!(client.read_body(head, false).await.body.len() > 1 << 20);
    }
    for path in receives {
        assert!(server.expect(200, "POST", path, "").await.body.len() > 1 << 20);
    }
}

#[tokio::test]
async fn a_consumer_keeps_its_session_while_it_waits_for_room() {
    let (server, reads) = with_large_reads(|config| config.body_timeout = "1h".parse().unwrap()).await;
    server.expect(201, "PUT", "/v1/topics/a/subscriptions/s", r#"{"from":"first"}"#).await;

    for path in ["/v1/queues/a/receive", "/v1/topics/a/subscriptions/s/receive"] {
        let mut slow = Client::connect(server.address).await;
        slow.send(&reads[1]).await;
        slow.head().await.unwrap();

        let mut consumer =
            Frames::open(server.address, "POST", &format!("{path}?hold=true&ttl=5s"), &[]).await;
        tokio::time::sleep(std::time::Duration::from_secs(6)).await;
        drop(slow);

        loop {
            let frame = consumer.frame().await;
            assert!(!["error", "lost"].contains(&frame["type"].as_str().unwrap()), "{frame}");
            if frame.to_string().len() > 1 << 20 {
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_node_with_too_little_memory_for_the_quota_reports_it() {
    let server = start(|config| config.budget = MemoryBudget::of(Some(64 * 1024 * MIB))).await;
    let reports = async || {
        let checks = server.expect(200, "GET", "/readyz?verbose", "").await.text();
        let summary = server.expect(200, "GET", "/v1/summary", "").await.json();
        let mut items = summary["attention"].as_array().unwrap().iter();
        (checks.contains("[!]too little memory"), items.any(|item| item["kind"] == "memory"))
    };
    assert_eq!(reports().await, (false, false));

    server.expect(200, "POST", "/v1/settings", json!({"quota_bytes": 32 * 1024 * MIB}).to_string()).await;
    assert_eq!(reports().await, (true, true));
}

#[tokio::test]
async fn each_of_several_combined_sends_counts_as_a_request() {
    let server = start(|config| {
        without_spare_memory(config);
        config.budget.clients.uploads = 512 * KIB;
    })
    .await;
    // The only upload always fits, so another one must be in progress.
    let mut slow = Client::connect(server.address).await;
    let upload = request("PUT", "/v1/kv/large", &[], &vec![b'x'; 100 * KIB]);
    slow.send(&upload[..upload.len() - 1]).await;
    wait::until("the upload counts", async || used(&server, "uploads").await > 0).await;

    for (count, status) in [(10, 200), (100, 503)] {
        let body = json!({ "sends": vec![json!({ "base64": "eA==" }); count] });
        server.expect(status, "POST", "/v1/queues/q/combined", body.to_string()).await;
    }
}
