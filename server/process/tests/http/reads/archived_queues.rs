//! Tests that listing a queue at an archived revision does not read all jobs that passed through it later.

use coracle_test_support::wait;
use serde_json::{Value, json};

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

/// Lists a queue with one message at its first revision, after some later jobs and after four times as many.
async fn assert_cost_is_independent_of_later_jobs(
    config: &str,
    item: fn(usize) -> Value,
    queries: &[(&str, usize)],
) {
    let server = start(|config| config.history_memory = "0".parse().unwrap()).await;
    let archive = server.node().archive();
    server.expect(201, "PUT", "/v1/queues/q", config).await;
    let first = json!({ "items": [item(5)] }).to_string();
    let sent = server.expect(201, "POST", "/v1/queues/q/batch", first).await.json();
    let batch = json!({ "items": (0..100).map(item).collect::<Vec<_>>() }).to_string();

    let mut blocks = Vec::new();
    for batches in [100, 300] {
        for _ in 0..batches {
            server.expect(201, "POST", "/v1/queues/q/batch", batch.clone()).await;
            server.expect(200, "POST", "/v1/queues/q/receive?max=100&ack=true", "").await;
        }
        wait::until("the changes are written", async || archive.stats().queued_bytes <= 1 << 20).await;

        for (query, count) in queries {
            let path = format!("/v1/queues/q/messages?revision={}&{query}", sent["revision"]);
            let before = archive.stats().blocks_read;
            let page = server.expect(200, "GET", &path, "").await.json();
            assert_eq!(page["items"].as_array().unwrap().len(), *count, "{query}");
            blocks.push(archive.stats().blocks_read - before);
        }
    }

    let (few, many) = blocks.split_at(queries.len());
    for (few, many) in few.iter().zip(many) {
        assert!(*many < 2 * few + 100, "{queries:?} took these numbers of blocks: {blocks:?}");
    }
}

#[tokio::test]
#[ignore = "slow tier: archives many megabytes"]
async fn the_cost_of_listing_a_priority_queue_does_not_follow_later_jobs() {
    let item = |number| json!({ "value": "x".repeat(500), "priority": number % 10 });
    let queries = [("state=ready", 1), ("limit=10", 1)];
    assert_cost_is_independent_of_later_jobs(r#"{"kind":"priority"}"#, item, &queries).await;
}

#[tokio::test]
#[ignore = "slow tier: archives many megabytes"]
async fn the_cost_of_listing_a_fair_queue_does_not_follow_later_turns() {
    let item = |number: usize| {
        let group = (!number.is_multiple_of(4)).then(|| number.to_string());
        json!({ "value": "x".repeat(500), "group": group })
    };
    let queries = [("state=ready", 1), ("limit=10", 1)];
    assert_cost_is_independent_of_later_jobs(r#"{"order":"fair"}"#, item, &queries).await;
}

#[tokio::test]
#[ignore = "slow tier: archives many megabytes"]
async fn the_cost_of_listing_a_barrier_queue_does_not_follow_later_generations() {
    let config = r#"{"kind":"barrier","barrier":{"size":100,"delivery":"work"}}"#;
    let item = |_| json!({ "value": "x".repeat(500) });
    let queries = [("state=held", 1), ("state=ready", 0), ("generation=1", 1)];
    assert_cost_is_independent_of_later_jobs(config, item, &queries).await;
}
