//! Paginated lists whose pages come from different nodes.

use std::collections::BTreeSet;
use std::time::Duration;

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn pages_show_one_revision_during_concurrent_writes() {
    let cluster = Cluster::start(3).await;
    let http = cluster.nodes[0].http();
    for n in 0..40 {
        http.put(&format!("/v1/kv/page/{n:02}"), "old").expect(201).await;
    }
    for (query, descending) in
        [("prefix=page/", false), ("prefix=page/&order=desc", true), ("start=page/&end=page0", false)]
    {
        let mut seen = Vec::new();
        let mut cursor = String::new();
        let mut revisions = BTreeSet::new();
        let mut pages = 0;
        loop {
            // Read each page from a different node, with a write between pages.
            let node = cluster.nodes[pages % 3].http();
            let page = node.get(&format!("/v1/kv?{query}&limit=7{cursor}")).expect(200).await.json();
            let items = page["items"].as_array().expect("items");
            seen.extend(items.iter().map(|item| item["key"].as_str().expect("a key").to_owned()));
            assert!(items.iter().all(|item| item["value"] == "old"), "{page}");
            revisions.insert(page["revision"].as_u64());
            http.delete(&format!("/v1/kv/page/{:02}", 39 - pages)).expect(200).await;
            http.put(&format!("/v1/kv/page/{:02}-new", 10 + pages), "new").expect_success().await;
            pages += 1;
            let Some(next) = page["next_cursor"].as_str() else { break };
            cursor = format!("&cursor={next}");
        }
        let mut expected: Vec<String> = (0..40).map(|n| format!("page/{n:02}")).collect();
        if descending {
            expected.reverse();
        }
        assert_eq!(seen, expected, "{query}");
        assert_eq!(revisions.len(), 1);
        assert_eq!(pages, 6);
        http.delete("/v1/kv?prefix=page/").expect(200).await;
        for n in 0..40 {
            http.put(&format!("/v1/kv/page/{n:02}"), "old").expect(201).await;
        }
    }
    let page = http.get("/v1/kv?prefix=page/&limit=7").expect(200).await;
    let cursor = page.string("next_cursor");
    // A cursor from another list, and one that the server never issued.
    for path in [
        format!("/v1/kv?prefix=other/&cursor={cursor}"),
        format!("/v1/kv?prefix=page/&cursor={cursor}x"),
        "/v1/kv?prefix=page/&cursor=AAAA".to_owned(),
        format!("/v1/kv?prefix=page/&cursor={cursor}&revision=3"),
    ] {
        http.get(&path).expect_error(400, "invalid_argument").await;
    }
    http.put("/v1/kv/page/x", "y").expect(201).await;
    http.post("/v1/maintenance/compact?keep=0", "").expect(200).await;
    // This node may not have applied the compaction yet, and then still serves the page.
    wait::within("the cursor expires", Duration::from_secs(20), || async {
        let reply = http.get(&format!("/v1/kv?prefix=page/&limit=7&cursor={cursor}")).send().await?;
        anyhow::ensure!(reply.status == 410 && reply.code() == "cursor_expired", "{reply:?}");
        anyhow::Ok(())
    })
    .await;
}
