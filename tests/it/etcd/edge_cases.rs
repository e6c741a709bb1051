//! Tests how `/v1` and the command line handle data that only etcd clients create: arbitrary lease IDs and long keys.

use std::process::Output;

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use coracle_tests::program;
use reqwest::Method;
use serde_json::{Value, json};

use super::{b64, has_keys, put, v3};

async fn coracle(http: &HttpClient, words: &[&str]) -> Output {
    let mut command = tokio::process::Command::new(program::path());
    command.args(words).args(["-u", http.base()]).env_clear().kill_on_drop(true).output().await.unwrap()
}

async fn printed(http: &HttpClient, words: &[&str]) -> String {
    let output = coracle(http, words).await;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Lists names with one item per page. A write between pages makes the later pages read a past revision.
async fn paged(http: &HttpClient, list: &str) -> Vec<String> {
    let mut names = Vec::new();
    let mut cursor = String::new();
    while names.len() < 20 {
        let page = http.get(&format!("{list}limit=1{cursor}")).expect(200).await.json();
        let name =
            ["/items/0/id", "/items/0/key", "/prefixes/0/prefix"].iter().find_map(|at| page.pointer(at));
        names.extend(name.and_then(Value::as_str).map(str::to_owned));
        let Some(next) = page["next_cursor"].as_str() else { break };
        cursor = format!("&cursor={next}");
        put(http, "between", "", 0).await;
    }
    names
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_with_a_negative_id_is_a_session_like_any_other() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let ids = [5, i64::MAX, i64::MIN, i64::MIN + 5, -1];
    for id in ids {
        v3(http, "lease/grant", json!({"ID": id, "TTL": 600})).await;
        put(http, &format!("k{id}"), "v", id).await;
    }
    let hex_ids = ids.map(|id| format!("{id:016x}"));
    assert_eq!(paged(http, "/v1/sessions?").await, hex_ids);
    assert_eq!(paged(http, "/v1/sessions?prefix=8&").await, hex_ids[2..4]);
    for words in [["session", "ls"], ["kv", "ls"]] {
        let output = printed(http, &words).await;
        assert!(hex_ids.iter().all(|id| output.contains(id)), "{output}");
    }
    printed(http, &["session", "rm", &hex_ids[3]]).await;
    assert_eq!(v3(http, "lease/timetolive", json!({"ID": ids[3]})).await["TTL"], "-1");
    has_keys(http, "k", "l", 4).await;
    http.get("/v1/kv/k5").expect(200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_watchers_and_holders_are_notified_of_its_end() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let path = "/v1/sessions/0000000000000007";
    v3(http, "lease/grant", json!({"ID": 7, "TTL": 6000})).await;
    let mut watch = http.watch(&format!("{path}?watch=true&heartbeat=10m")).await;
    watch.until("synced", TIMEOUT).await;
    let mut hold = http.stream(Method::POST, &format!("{path}/hold")).await.unwrap();
    hold.next().await.unwrap();
    let poll = tokio::spawn(http.get(&format!("{path}?wait=5m&after=1")).timeout(4 * TIMEOUT).send());
    wait::until("the long poll", || async {
        anyhow::ensure!(http.get("/metrics").send().await?.text().contains("coracle_parked_requests 1"));
        Ok(())
    })
    .await;
    v3(http, "lease/revoke", json!({"ID": 7})).await;
    assert_eq!(hold.until("lost", TIMEOUT).await["reason"], "session_closed");
    assert_eq!(watch.until("snapshot", TIMEOUT).await["items"], json!([]));
    assert_eq!(poll.await.unwrap().unwrap().status, 404);
    let mut resumed = http.stream(Method::GET, &format!("{path}?watch=true&after=1")).await.unwrap();
    assert_eq!(resumed.until("snapshot", TIMEOUT).await["items"], json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn long_keys_are_listed_read_exported_and_deleted() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let deep = format!("k/{}", "folder/".repeat(100));
    let endless = format!("k/{}", "longer/".repeat(20_000));
    let folded = format!("k/{}", "x".repeat(2000));
    let keys = [&deep, &endless, &folded]
        .map(|start| ["/a", "/b"].map(|end| start.trim_end_matches('/').to_owned() + end));
    let keys = keys.concat();
    for key in &keys {
        put(http, key, "v", 0).await;
    }
    put(http, "k/z", "last", 0).await;
    let names = paged(http, "/v1/kv?prefix=k/&").await;
    assert_eq!(names[..6], keys);
    assert_eq!(names[6..], ["k/z"]);
    assert!(paged(http, "/v1/kv?prefix=k/&order=desc&").await.iter().rev().eq(&names));
    assert_eq!(
        paged(http, "/v1/kv?prefix=k/&delimiter=/&").await,
        ["k/folder/", "k/longer/", &(folded + "/"), "k/z"]
    );

    let copy = cluster.folder().join("copy");
    let output = coracle(http, &["kv", "export", copy.to_str().unwrap()]).await;
    let summary: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&summary["files"], &summary["unmappable"]), (&json!(4), &json!(4)));
    assert_eq!(std::fs::read(copy.join(&keys[0])).unwrap(), b"v");

    let path = format!("/v1/kv/{}", keys[0]);
    let mut watch = http.watch(&format!("{path}?watch=true")).await;
    http.put(&path, "w").expect_error(400, "invalid_argument").await;
    printed(http, &["kv", "rm", &keys[0]]).await;
    assert_eq!(watch.until("change", TIMEOUT).await["events"][0]["op"], "delete");
    let get = json!({"op": "get", "key": keys[2]});
    let delete = json!({"op": "delete", "key": keys[3]});
    let txn = json!({"if": [{"key": keys[3], "exists": true}], "then": [get, delete]});
    let call = http.post("/v1/txn", txn.to_string()).header("content-type", "application/json");
    assert_eq!(call.expect(200).await.json()["succeeded"], true);
    assert_eq!(http.delete("/v1/kv?prefix=k/").expect(200).await.number("deleted"), 5);
}

/// The key consists of 0xFF bytes, so no name sorts after its folder.
#[tokio::test(flavor = "multi_thread")]
async fn last_possible_folder_is_listed_once() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    v3(http, "kv/put", json!({"key": "/".repeat(800), "value": b64("v")})).await;
    let page = http.get("/v1/kv?delimiter=%FF").expect(200).await.json();
    assert_eq!(page["prefixes"].as_array().unwrap().len(), 1);
}
