//! Tests that listing a queue at an archived revision does not read all jobs that passed through it later.

use coracle_test_support::wait;
use serde_json::json;

use crate::support::server::start;

#[tokio::test]
async fn a_list_of_messages_skips_most_blocks_of_later_jobs() {
    let server = start(|config| config.history_memory = "0".parse().unwrap()).await;
    let archive = server.node().archive();
    server.expect(201, "POST", "/v1/queues/q/messages?delay=1h", "delayed").await;
    let sent = server.expect(201, "POST", "/v1/queues/q/messages", "ready").await.json();

    let batch = json!({ "items": vec![json!({ "value": "x".repeat(500) }); 100] }).to_string();
    for _ in 0..100 {
        server.expect(201, "POST", "/v1/queues/q/messages?batch=true", batch.clone()).await;
        server.expect(200, "POST", "/v1/queues/q/receive?max=100&ack=true", "").await;
    }
    wait::until("the changes are written", async || archive.stats().queued_bytes <= 1 << 20).await;

    for (state, count) in [("", 2), ("&state=delayed", 1), ("&state=ready", 1), ("&state=in_flight", 0)] {
        let path = format!("/v1/queues/q/messages?revision={}{state}", sent["revision"]);
        let before = archive.stats().blocks_read;
        let page = server.expect(200, "GET", &path, "").await.json();
        let blocks = archive.stats().blocks_read - before;

        assert_eq!(page["items"].as_array().unwrap().len(), count, "{state}");
        // The later jobs' values alone fill 1,200 blocks, and are archived twice.
        assert!(blocks < 1_200, "{blocks} blocks were read for {path}");
    }
}

#[tokio::test]
#[ignore = "slow tier: archives many megabytes"]
async fn the_cost_of_listing_a_fair_queue_does_not_follow_later_turns() {
    let server = start(|config| config.history_memory = "0".parse().unwrap()).await;
    let archive = server.node().archive();
    server.expect(201, "PUT", "/v1/queues/q", r#"{"order":"fair"}"#).await;
    server.expect(201, "POST", "/v1/queues/q/messages?delay=1h", "delayed").await;
    let sent = server.expect(201, "POST", "/v1/queues/q/messages?group=0", "ready").await.json();
    let path = format!("/v1/queues/q/messages?revision={}&state=ready", sent["revision"]);

    let items: Vec<_> =
        (0..100).map(|n| json!({ "value": "x".repeat(500), "group": n.to_string() })).collect();
    let batch = json!({ "items": items }).to_string();

    let mut blocks = Vec::new();
    for batches in [100, 300] {
        for _ in 0..batches {
            server.expect(201, "POST", "/v1/queues/q/batch", batch.clone()).await;
            server.expect(200, "POST", "/v1/queues/q/receive?max=100&ack=true", "").await;
        }
        wait::until("the changes are written", async || archive.stats().queued_bytes <= 1 << 20).await;

        let before = archive.stats().blocks_read;
        let page = server.expect(200, "GET", &path, "").await.json();
        assert_eq!(page["items"].as_array().unwrap().len(), 1);
        blocks.push(archive.stats().blocks_read - before);
    }
    assert!(blocks[1] < 2 * blocks[0], "four times the jobs took these numbers of blocks: {blocks:?}");
}
