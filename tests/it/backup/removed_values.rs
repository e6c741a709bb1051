//! Tests "Removing a secret" in `docs/concepts/history.md`, and that no protocol or backup has a compacted value.

use std::fs::File;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_raft::storage::snapshot::verify_and_summarize;
use coracle_test_support::wait::TIMEOUT;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use reqwest::Method;
use serde_json::json;

use super::printed;

const SECRET: &str = "hunter2hunter2";

/// Reads and overwrites the key, or repeats the stored responses. Returns the revision and the responses.
async fn overwrite(http: &HttpClient) -> (u64, String) {
    let mut responses = String::new();
    // Short and long responses are stored differently.
    for count in [1, 20] {
        let body = json!({"then": vec![json!({"op": "get", "key": "pw"}); count]}).to_string();
        let read = http.post("/v1/txn", body).header("Idempotency-Key", &format!("read {count}"));
        responses += &read.send().await.unwrap().text();
    }
    let put = http.put("/v1/kv/pw?return=previous", "new").header("Idempotency-Key", "put").expect(200).await;
    (put.number("revision"), responses + &put.text())
}

/// Returns the requests whose responses have the secret, which was overwritten at `revision`.
async fn leaks(cluster: &Cluster, revision: u64) -> Vec<String> {
    let node = &cluster.nodes[0];
    let before = revision - 1;
    let key = STANDARD.encode("pw");
    let http = node.http();
    let mut responses = vec![("retry".to_owned(), overwrite(http).await.1)];
    for path in [
        format!("/v1/kv/pw?revision={before}"),
        format!("/v1/kv?prefix=pw&revision={before}"),
        "/v1/kv/pw?history=true".to_owned(),
    ] {
        responses.push((path.clone(), http.get(&path).send().await.unwrap().text()));
    }
    let range = http.post("/v3/kv/range", json!({"key": key, "revision": before}).to_string());
    responses.push(("etcd range".to_owned(), range.send().await.unwrap().text()));

    let watch = json!({"create_request": {"key": key, "start_revision": revision, "prev_kv": true}});
    let mut frames = http.stream_with_body(Method::POST, "/v3/watch", watch.to_string()).await.unwrap();
    frames.line_within(TIMEOUT).await.expect("the watch is created");
    responses.push(("etcd watch".to_owned(), frames.line_within(TIMEOUT).await.unwrap()));
    let mut frames =
        http.stream(Method::GET, &format!("/v1/kv/pw?watch=true&after={}", before - 1)).await.unwrap();
    responses.push(("watch".to_owned(), frames.line_within(TIMEOUT).await.unwrap_or_default()));

    responses.push(("backup".to_owned(), backup_rows(cluster).await));
    responses.retain(|(_, text)| text.contains(SECRET) || text.contains(&STANDARD.encode(SECRET)));
    responses.into_iter().map(|(request, _)| request).collect()
}

/// Saves a backup, and returns its rows as text.
async fn backup_rows(cluster: &Cluster) -> String {
    printed(cluster.folder(), &cluster.nodes[0].url(), "snapshot save backup").await;
    let file = cluster.folder().join("backup");
    let mut rows = String::new();
    verify_and_summarize(File::open(&file).unwrap(), &file, |_, _, value| {
        rows += &String::from_utf8_lossy(value);
        Ok(())
    })
    .unwrap();
    rows
}

/// Writes the secret and overwrites it, and returns the revision of that.
async fn leak(cluster: &Cluster, is_versioned: bool) -> u64 {
    let http = cluster.nodes[0].http();
    http.put("/v1/kv/pw", SECRET).expect(201).await;
    let (revision, _) = overwrite(http).await;
    // This change shares a row of the checkpoint with the ones before it.
    http.put("/v1/kv/later", "x").expect(201).await;
    let found = leaks(cluster, revision).await;
    assert_eq!(found.len(), 7 + usize::from(is_versioned), "a backup has only versions: {found:?}");
    revision
}

async fn assert_removed(cluster: &mut Cluster, revision: u64) {
    assert_eq!(leaks(cluster, revision).await, [""; 0]);
    cluster.nodes[0].kill9();
    cluster.nodes[0].restart().await;
    assert_eq!(leaks(cluster, revision).await, [""; 0]);
    printed(cluster.folder(), "", "snapshot verify backup").await;
    printed(cluster.folder(), "", "snapshot restore --replace backup --data restored").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn documented_procedure_removes_a_versioned_secret() {
    let mut cluster = Cluster::start(1).await;
    let url = cluster.nodes[0].url();
    printed(cluster.folder(), &url, "kv versioning set p").await;
    let revision = leak(&cluster, true).await;
    printed(cluster.folder(), &url, "kv versioning purge pw").await;
    printed(cluster.folder(), &url, "compact --keep 0").await;
    assert_removed(&mut cluster, revision).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn native_compaction_removes_the_replaced_value() {
    let mut cluster = Cluster::start(1).await;
    let revision = leak(&cluster, false).await;
    printed(cluster.folder(), &cluster.nodes[0].url(), &format!("compact --revision {revision}")).await;
    assert_removed(&mut cluster, revision).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_compaction_removes_the_replaced_value_and_keeps_its_event() {
    for memory in ["--history-memory=4MiB", "--history-memory=0"] {
        let mut cluster = Cluster::start_with(1, &[memory]).await;
        let revision = leak(&cluster, false).await;
        let http = cluster.nodes[0].http().clone();
        http.post("/v3/kv/compaction", json!({"revision": revision}).to_string()).expect(200).await;
        http.get(&format!("/v1/kv/pw?revision={}", revision - 1)).expect_error(410, "compacted").await;
        assert_removed(&mut cluster, revision).await;

        let watch = json!({"create_request": {"key": STANDARD.encode("pw"), "start_revision": revision}});
        let mut frames = http.stream_with_body(Method::POST, "/v3/watch", watch.to_string()).await.unwrap();
        frames.next().await.expect("the watch is created");
        assert_eq!(
            frames.next().await.unwrap()["result"]["events"][0]["kv"]["value"],
            STANDARD.encode("new")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_job_is_in_no_backup_and_after_a_compaction_in_no_stored_reply() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    http.put("/v1/topics/t/subscriptions/s", "{}").expect(201).await;
    http.post("/v1/queues/q/messages", SECRET).expect(201).await;
    http.post("/v1/topics/t/messages", SECRET).expect(201).await;

    let receives = ["/v1/queues/q/receive?ack=true", "/v1/topics/t/subscriptions/s/receive?ack=true"];
    let receive =
        async |path: &str| http.post(path, "").header("Idempotency-Key", path).send().await.unwrap().text();
    for path in receives {
        assert!(receive(path).await.contains(SECRET));
    }
    http.delete("/v1/topics/t").expect(200).await;
    assert!(!backup_rows(&cluster).await.contains(SECRET));

    printed(cluster.folder(), &cluster.nodes[0].url(), "compact --keep 0").await;
    for path in receives {
        assert!(receive(path).await.contains("reply_forgotten"));
    }
}
