//! Tests the etcd v3 API from Rust. `tests/etcd` runs etcd's own programs, and compares responses with etcd's.

mod auth;
mod edge_cases;
mod faults;
mod history;
mod limits;
mod metrics;
mod migration;
mod protocol;
mod shared_state;
mod starting;
mod v2;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::http::{FrameReader, HttpClient};
use reqwest::Method;
use serde_json::{Value, json};

fn b64(text: &str) -> String {
    STANDARD.encode(text)
}

/// Sends a request that must succeed.
async fn v3(http: &HttpClient, path: &str, body: Value) -> Value {
    http.post(&format!("/v3/{path}"), body.to_string()).timeout(TIMEOUT).expect(200).await.json()
}

/// Sends a request that must fail, and returns the error text.
async fn refused(http: &HttpClient, path: &str, body: Value, status: u16) -> String {
    let reply = http.post(&format!("/v3/{path}"), body.to_string()).send().await.unwrap();
    assert_eq!(reply.status, status, "{reply:?}");
    assert_eq!(reply.string("error"), reply.string("message"));
    reply.string("message")
}

fn framed(message: &[u8]) -> Vec<u8> {
    [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat()
}

/// Makes one gRPC call. Returns the `grpc-status` header, if any, and the first message.
async fn grpc(http: &HttpClient, method: &str, message: &[u8]) -> (String, Vec<u8>) {
    let call = http.post(&format!("/etcdserverpb.{method}"), framed(message));
    let reply = call.header("content-type", "application/grpc").expect(200).await;
    (reply.header("grpc-status").to_owned(), reply.body.get(5..).unwrap_or_default().to_vec())
}

/// Puts a key and returns the revision.
async fn put(http: &HttpClient, key: &str, value: &str, lease: i64) -> u64 {
    number(
        &v3(http, "kv/put", json!({"key": b64(key), "value": b64(value), "lease": lease})).await["header"]["revision"],
    )
}

/// Parses a number that etcd's JSON encodes as a string, and omits if it is zero.
fn number(text: &Value) -> u64 {
    text.as_str().map_or(0, |text| text.parse().unwrap())
}

async fn has_keys(http: &HttpClient, start: &str, end: &str, count: u64) {
    let range = json!({"key": b64(start), "range_end": b64(end), "count_only": true}).to_string();
    wait::until("the number of keys", || async {
        let reply = http.post("/v3/kv/range", range.clone()).send().await?;
        anyhow::ensure!(reply.status == 200 && number(&reply.json()["count"]) == count, "{reply:?}");
        Ok(())
    })
    .await;
}

/// Opens a watch stream with these requests, and consumes its first response.
async fn watch(http: &HttpClient, requests: &[Value]) -> FrameReader {
    let body: String = requests.iter().map(Value::to_string).collect();
    let mut frames = http.stream_with_body(Method::POST, "/v3/watch", body).await.unwrap();
    assert_eq!(frames.next().await.unwrap()["result"]["created"], true);
    frames
}
