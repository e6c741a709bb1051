//! Tests that etcd's calls read old revisions from the archive on disk.

use coracle_tests::cluster::Cluster;
use coracle_tests::http::{FrameReader, HttpClient};
use serde_json::{Value, json};

use super::{b64, number, put, refused, v3, watch};

const ON_DISK: [&str; 1] = ["--history-memory=0"];
const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";

/// The request for all keys under `NAME/`, with more fields.
fn under(name: &str, mut fields: Value) -> Value {
    fields["key"] = b64(&format!("{name}/")).into();
    fields["range_end"] = b64(&format!("{name}0")).into();
    fields
}

fn put_op(key: &str, value: &str) -> Value {
    json!({"request_put": {"key": b64(key), "value": b64(value)}})
}

fn range_op(key: &str, revision: u64) -> Value {
    json!({"request_range": {"key": b64(key), "revision": revision}})
}

async fn delete(http: &HttpClient, key: &str) -> u64 {
    number(&v3(http, "kv/deleterange", json!({"key": b64(key)})).await["header"]["revision"])
}

/// Creates, overwrites and deletes keys under `k/`. Returns the last revision.
async fn churn(http: &HttpClient) -> u64 {
    for step in 0..60 {
        let key = format!("k/{}", step * 5 % 13);
        if step % 7 == 6 {
            delete(http, &format!("k/{}", (step - 2) * 5 % 13)).await;
        }
        put(http, &key, &(step * 37 % 100).to_string(), 0).await;
    }
    put(http, "k/last", "x", 0).await
}

async fn events_up_to(frames: &mut FrameReader, last: u64) -> Vec<Value> {
    let mut events: Vec<Value> = Vec::new();
    while events.last().is_none_or(|event| number(&event["kv"]["mod_revision"]) < last) {
        let frame = frames.next().await.unwrap();
        events.extend_from_slice(frame["result"]["events"].as_array().unwrap_or_else(|| panic!("{frame}")));
    }
    events
}

/// Returns what the reads of every fourth revision return, without the headers, which name the cluster.
async fn read_everything(http: &HttpClient, last: u64) -> Vec<Value> {
    let mut all = Vec::new();
    for revision in (2..=last).step_by(4) {
        let queries = [
            json!({}),
            json!({"count_only": true}),
            json!({"limit": 3, "keys_only": true}),
            json!({"limit": 2, "sort_target": "VALUE", "sort_order": "DESCEND", "keys_only": true}),
            json!({"limit": 4, "sort_target": "MOD", "min_create_revision": 5, "max_mod_revision": 40}),
        ];
        for mut query in queries.map(|query| under("k", query)) {
            query["revision"] = revision.into();
            let found = v3(http, "kv/range", query.clone()).await;
            all.push(json!([query, found["kvs"], found["count"], found["more"]]));
        }
        let reads = json!({"success": [range_op("k/5", revision), range_op("k/5", 0)]});
        all.push(v3(http, "kv/txn", reads).await["responses"].clone());
        all.push(v3(http, "maintenance/hashkv", json!({"revision": revision})).await["hash"].clone());
        let from = under("k", json!({"start_revision": revision, "prev_kv": true}));
        all.push(events_up_to(&mut watch(http, &[json!({"create_request": from})]).await, last).await.into());
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_and_watches_return_from_disk_what_they_return_from_memory() {
    let in_memory = Cluster::start(1).await;
    let last = churn(in_memory.nodes[0].http()).await;
    let expected = read_everything(in_memory.nodes[0].http(), last).await;
    for flag in ["--history-memory=0", "--history-memory=2KiB"] {
        let mut cluster = Cluster::start_with(1, &[flag]).await;
        let node = &mut cluster.nodes[0];
        assert_eq!(churn(node.http()).await, last);
        for _ in 0..2 {
            for (found, expected) in read_everything(node.http(), last).await.iter().zip(&expected) {
                assert_eq!(found, expected, "{flag}");
            }
            node.terminate().await;
            node.restart().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_of_one_revision_are_complete_while_the_keys_change() {
    let cluster = Cluster::start_with(1, &ON_DISK).await;
    let http = cluster.nodes[0].http();
    let name = |number: usize| format!("k/{number:04}");
    let mut revision = 0;
    for first in (0..4_500).step_by(125) {
        let puts: Vec<_> = (first..first + 125).map(|it| put_op(&name(it), "old")).collect();
        revision = number(&v3(http, "kv/txn", json!({"success": puts})).await["header"]["revision"]);
    }
    for first in (0..4_500).step_by(1_500) {
        let query =
            json!({"key": b64(&name(first)), "range_end": b64("k0"), "limit": 1_500, "revision": revision});
        let page = v3(http, "kv/range", query).await;
        assert_eq!((number(&page["count"]), page["more"] == true), (4_500 - first as u64, first < 3_000));
        let found = page["kvs"].as_array().unwrap().iter().map(|kv| json!([kv["key"], kv["value"]]));
        assert!(found.eq((first..first + 1_500).map(|it| json!([b64(&name(it)), b64("old")]))));
        v3(http, "kv/deleterange", json!({"key": b64(&name(1_000)), "range_end": b64(&name(4_000))})).await;
        put(http, &name(4_200), "new", 0).await;
        put(http, "k/added", "new", 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_writes_reads_old_revisions_in_the_chosen_branch() {
    let cluster = Cluster::start_with(1, &ON_DISK).await;
    let http = cluster.nodes[0].http();
    let one = put(http, "k", "one", 0).await;
    let two = put(http, "k", "two", 0).await;
    let three = put(http, "k", "three", 0).await;
    let is_absent = json!([{"key": b64("k"), "target": "VERSION", "version": 0}]);
    let nested =
        json!({"compare": is_absent, "success": [range_op("k", one)], "failure": [range_op("k", two)]});
    let steps = json!([put_op("k", "four"), {"request_txn": nested}, range_op("k", three), range_op("k", 0)]);
    let transaction = json!({"compare": is_absent, "success": [range_op("k", one)], "failure": steps});
    // The second time, the branches that are not chosen read a compacted revision.
    for _ in 0..2 {
        let done = &v3(http, "kv/txn", transaction.clone()).await["responses"];
        let values = [&done[1]["response_txn"]["responses"][0], &done[2], &done[3]]
            .map(|step| step["response_range"]["kvs"][0]["value"].clone());
        assert_eq!(values, ["two", "three", "four"].map(b64));
        http.post("/v3/kv/compaction", json!({"revision": two}).to_string()).send().await.unwrap();
    }
    let write_with = |revision| json!({"success": [put_op("unwritten", "x"), range_op("k", revision)]});
    assert_eq!(refused(http, "kv/txn", write_with(one), 400).await, COMPACTED);
    assert_eq!(refused(http, "kv/range", json!({"key": b64("k"), "revision": one}), 400).await, COMPACTED);
    assert!(refused(http, "kv/txn", write_with(1_000), 400).await.contains("future revision"));

    let large = put(http, "k", &"x".repeat(1 << 20), 0).await;
    put(http, "k", "small", 0).await;
    let mut steps = vec![range_op("k", large); 25];
    steps.push(put_op("unwritten", "x"));
    v3(http, "kv/txn", json!({"compare": is_absent, "success": steps})).await;
    assert!(refused(http, "kv/txn", json!({"success": steps}), 429).await.contains("answer_bytes"));
    assert_eq!(number(&v3(http, "kv/range", json!({"key": b64("unwritten")})).await["count"]), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_resumes_across_compacted_revisions_into_the_archive() {
    let mut cluster = Cluster::start_with(1, &ON_DISK).await;
    let http = cluster.nodes[0].http().clone();
    for key in ["conf/kept", "conf/again", "gone/a"] {
        put(&http, key, "1", 0).await;
    }
    delete(&http, "conf/again").await;
    let from = put(&http, "other", "1", 0).await;
    delete(&http, "gone/a").await;
    let compacted = put(&http, "other", "2", 0).await;
    http.post(&format!("/v1/maintenance/compact?revision={compacted}"), "").expect(200).await;
    // Each of these deletions replaces or adds a tombstone.
    let mut expected = vec![delete(&http, "conf/kept").await];
    for key in ["conf/again", "conf/new"] {
        expected.extend([put(&http, key, "2", 0).await, delete(&http, key).await]);
    }
    put(&http, "gone/a", "2", 0).await;
    delete(&http, "gone/a").await;
    cluster.nodes[0].terminate().await;
    cluster.nodes[0].restart().await;

    let resume = |name| [json!({"create_request": under(name, json!({"start_revision": from}))})];
    let events = events_up_to(&mut watch(&http, &resume("conf")).await, expected[4]).await;
    assert_eq!(events.iter().map(|event| number(&event["kv"]["mod_revision"])).collect::<Vec<_>>(), expected);
    assert_eq!(v3(&http, "kv/range", under("conf", json!({"revision": from}))).await["count"], "1");
    let ended = watch(&http, &resume("gone")).await.next().await.unwrap();
    assert_eq!(number(&ended["result"]["compact_revision"]), compacted + 1, "{ended}");
    assert_eq!(refused(&http, "kv/range", under("gone", json!({"revision": from})), 400).await, COMPACTED);
}

#[tokio::test(flavor = "multi_thread")]
async fn history_that_a_node_lacks_is_unavailable_and_not_compacted() {
    let mut cluster = Cluster::start_with(1, &ON_DISK).await;
    let node = &mut cluster.nodes[0];
    let old = put(node.http(), "k", "old", 0).await;
    put(node.http(), "k", "new", 0).await;
    node.terminate().await;
    std::fs::remove_dir_all(node.data().join("history")).unwrap();
    node.restart().await;

    let http = node.http();
    let message = refused(http, "kv/range", json!({"key": b64("k"), "revision": old}), 503).await;
    assert!(message.contains("history"), "{message}");
    refused(http, "kv/txn", json!({"success": [put_op("k", "unwritten"), range_op("k", old)]}), 503).await;
    assert_eq!(v3(http, "kv/range", json!({"key": b64("k")})).await["kvs"][0]["value"], b64("new"));
    let from = json!({"create_request": {"key": b64("k"), "start_revision": old}});
    let ended = watch(http, &[from]).await.next().await.unwrap();
    assert!(ended["result"].is_null(), "{ended}");
    assert!(ended["error"].to_string().contains("history"), "{ended}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_v2_wait_index_reaches_as_far_back_as_the_history() {
    for flags in [&ON_DISK[..], &[]] {
        let cluster = Cluster::start_with(1, flags).await;
        let http = cluster.nodes[0].http();
        let set = async |key: &str| {
            let created = http.put(&format!("/v2/keys/{key}?value=x"), "").expect(201).await;
            created.json()["node"]["modifiedIndex"].as_u64().unwrap()
        };
        let first = set("app/a").await;
        let between = put(http, "v3", "x", 0).await;
        // A refresh has an index, but no event.
        http.put("/v2/keys/app/a?refresh=true&ttl=3600", "").expect(200).await;
        let second = set("app/b").await;
        for batch in 0..22 {
            let names: Vec<_> = (0..50).map(|it| format!("other/{batch}-{it}")).collect();
            futures::future::join_all(names.iter().map(|name| set(name))).await;
        }
        let wait = |from: u64| format!("/v2/keys/app?wait=true&recursive=true&waitIndex={from}");
        for (from, expected) in [(1, first), (first, first), (first + 1, second), (second, second)] {
            assert_eq!(http.get(&wait(from)).expect(200).await.json()["node"]["modifiedIndex"], expected);
        }
        let mut quiet = http.watch(&wait(second + 1)).await;
        let mut stream = http.watch(&format!("{}&stream=true", wait(first))).await;
        let third = set("app/c").await;
        assert_eq!(quiet.next().await.unwrap()["node"]["modifiedIndex"], third);
        for expected in [first, second, third] {
            assert_eq!(stream.next().await.unwrap()["node"]["modifiedIndex"], expected);
        }

        http.post(&format!("/v1/maintenance/compact?revision={between}"), "").expect(200).await;
        assert_eq!(http.get(&wait(first)).expect(400).await.json()["errorCode"], 401);
        assert_eq!(http.get(&wait(first + 1)).expect(200).await.json()["node"]["modifiedIndex"], second);
    }
}
