//! Tests that the etcd API and the native API read each other's writes.

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use serde_json::{Value, json};

use super::{b64, has_keys, number, put, refused, v3, watch};

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_leases_are_shared_with_v1() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    assert_eq!(v3(http, "kv/range", json!({"key": b64("k")})).await["header"]["revision"], "1");
    let granted = v3(http, "lease/grant", json!({"ID": 255, "TTL": 100_000})).await;
    assert_eq!((&granted["header"]["revision"], &granted["TTL"]), (&json!("1"), &json!("100000")));
    assert_eq!(
        refused(http, "lease/grant", json!({"ID": 255}), 400).await,
        "etcdserver: lease already exists"
    );
    let mut ours = http.watch("/v1/kv/k?watch=true&after=0").await;
    assert_eq!(put(http, "k", "blue", 255).await, 2);
    assert_eq!(http.get("/v1/kv/k").expect(200).await.text(), "blue");
    assert_eq!(ours.until("change", TIMEOUT).await["revision"], 2);
    let listed = http.get("/v1/sessions").expect(200).await.json();
    assert_eq!(
        (&listed["items"][0]["id"], &listed["items"][0]["owner"]),
        (&json!("00000000000000ff"), &json!("anonymous"))
    );

    let create = json!({"create_request": {"key": b64("k"), "prev_kv": true}});
    let mut theirs = watch(http, &[create]).await;
    let token =
        http.post("/v1/locks/l/acquire?session=00000000000000ff", "").expect(200).await.number("token");
    let guard = format!("locks/l; token={token}");
    http.put("/v1/kv/k?session=00000000000000ff", "red").header("if-held", &guard).expect(200).await;
    let event = &theirs.next().await.unwrap()["result"]["events"][0];
    assert_eq!(
        (&event["kv"]["value"], &event["prev_kv"]["value"]),
        (&json!(b64("red")), &json!(b64("blue")))
    );

    v3(http, "kv/lease/revoke", json!({"ID": "255"})).await;
    assert_eq!(theirs.next().await.unwrap()["result"]["events"][0]["type"], "DELETE");
    http.put("/v1/kv/k", "late").header("if-held", &guard).expect_error(412, "fence_stale").await;
    assert_eq!(
        refused(http, "lease/revoke", json!({"ID": 255}), 404).await,
        "etcdserver: requested lease not found"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn ranges_and_leases_of_thousands_of_keys_are_one_revision() {
    let mut cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http().clone();
    v3(&http, "lease/grant", json!({"ID": -1, "TTL": 1000})).await;
    for batch in 0..20 {
        let put = |key| json!({"request_put": {"key": b64(&format!("k{batch:02}{key:03}")), "lease": -1}});
        v3(&http, "kv/txn", json!({"success": (0..128).map(put).collect::<Vec<_>>()})).await;
    }
    cluster.nodes[0].kill9();
    cluster.nodes[0].restart().await;
    let last = json!({"key": b64("k"), "range_end": b64("l"), "limit": 1, "sort_order": "DESCEND"});
    let found = v3(&http, "kv/range", last).await;
    assert_eq!((&found["count"], &found["kvs"][0]["key"]), (&json!("2560"), &json!(b64("k19127"))));
    assert_eq!(number(&v3(&http, "lease/revoke", json!({"ID": -1})).await["header"]["revision"]), 22);
    has_keys(&http, "k", "l", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_begins_at_the_compacted_revision_and_not_before() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    for value in ["2", "3", "4"] {
        put(http, "k", value, 0).await;
    }
    v3(http, "kv/compaction", json!({"revision": 3})).await;
    let compacted = "etcdserver: mvcc: required revision has been compacted";
    assert_eq!(refused(http, "kv/compaction", json!({"revision": 3}), 400).await, compacted);
    assert_eq!(refused(http, "kv/range", json!({"key": b64("k"), "revision": 2}), 400).await, compacted);
    let from = |revision: u64| json!({"create_request": {"key": b64("k"), "start_revision": revision, "prev_kv": true}});
    let ended = watch(http, &[from(2)]).await.next().await.unwrap();
    assert_eq!(
        (&ended["result"]["canceled"], &ended["result"]["compact_revision"]),
        (&json!(true), &json!("3"))
    );
    let mut frames = watch(http, &[from(3), json!({"progress_request": {}})]).await;
    // The compacted revision comes from the archive, so it may have a response of its own.
    let mut events = Vec::new();
    while events.len() < 2 {
        let received = frames.next().await.unwrap();
        events.extend_from_slice(received["result"]["events"].as_array().unwrap());
    }
    // Revision 2 is compacted, so the first event has no `prev_kv`. Kubernetes' storage tests expect that.
    assert_eq!(events.iter().map(|event| event["prev_kv"].is_object()).collect::<Vec<_>>(), [false, true]);
    let progress = &frames.next().await.unwrap()["result"];
    assert_eq!((&progress["watch_id"], &progress["header"]["revision"]), (&json!("-1"), &json!("4")));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_compaction_ends_a_quiet_watch() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let mut frames = watch(http, &[json!({"create_request": {"key": b64("quiet")}})]).await;
    for value in ["a", "b", "c"] {
        put(http, "other", value, 0).await;
    }
    http.post("/v1/maintenance/compact?revision=4", "").expect(200).await;
    put(http, "quiet", "now", 0).await;
    assert_eq!(frames.next().await.unwrap()["result"]["events"][0]["kv"]["mod_revision"], "5");
}

/// etcd's Go client resumes a watch that has had no event at the revision of its creation.
#[tokio::test(flavor = "multi_thread")]
async fn a_quiet_watch_resumes_after_automatic_compaction_and_a_restart() {
    let mut cluster = Cluster::start_with(1, &["--history-count", "2"]).await;
    let http = cluster.nodes[0].http().clone();
    put(&http, "gone/a", "1", 0).await;
    let created_at = put(&http, "conf/a", "1", 0).await;
    v3(&http, "kv/deleterange", json!({"key": b64("gone/a")})).await;
    for value in ["a", "b", "c", "d"] {
        put(&http, "other", value, 0).await;
    }
    wait::until("the history is compacted", || async {
        let read = http.get(&format!("/v1/kv/other?revision={}", created_at + 2)).send().await?;
        anyhow::ensure!(read.status == 410, "{read:?}");
        anyhow::Ok(())
    })
    .await;
    cluster.nodes[0].terminate().await;
    cluster.nodes[0].restart().await;

    let range = |name: &str| json!({"key": b64(&format!("{name}/")), "range_end": b64(&format!("{name}0"))});
    let with = |mut request: Value, field: &str| {
        request[field] = created_at.into();
        request
    };
    let resume = |name| [json!({"create_request": with(range(name), "start_revision")})];
    let mut frames = watch(&http, &resume("conf")).await;
    let newest = put(&http, "conf/b", "2", 0).await;
    for revision in [created_at, newest] {
        let events = &frames.next().await.unwrap()["result"]["events"];
        assert_eq!((number(&events[0]["kv"]["mod_revision"]), events.get(1)), (revision, None));
    }
    assert_eq!(v3(&http, "kv/range", with(range("conf"), "revision")).await["count"], "1");

    assert_eq!(watch(&http, &resume("gone")).await.next().await.unwrap()["result"]["canceled"], true);
    assert!(refused(&http, "kv/range", with(range("gone"), "revision"), 400).await.contains("compacted"));
}
