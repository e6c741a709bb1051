//! Tests that a claim keeps one identity when a plain HTTP client gives up, retries on another node or reconnects.

mod abandoned;
mod lifetime_parameters;
mod receives;
mod resume;
mod retries;

use anyhow::ensure;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::http::{HttpClient, TestResponse};
use coracle_tests::node::Node;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

/// Opens a session that outlives the test.
async fn open(http: &HttpClient) -> String {
    http.post("/v1/sessions?ttl=10m", "").expect(201).await.string("id")
}

/// A request whose client disconnects when this value is dropped.
async fn begin(node: &Node, path: &str) -> TcpStream {
    let mut stream = TcpStream::connect(node.address()).await.expect("a connection");
    let request = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("a request");
    stream
}

/// Sends a request and disconnects while its entry is on the way to the leader.
async fn give_up_under_way(leader: &Node, node: &Node, path: &str) {
    leader.pause();
    let gone = begin(node, path).await;
    node.status().await.expect("it serves");
    drop(gone);
    node.status().await.expect("it serves");
    leader.resume();
}

/// Sends a request whose client stays connected.
fn stay(node: &Node, path: &str) -> JoinHandle<TestResponse> {
    let call = node.http().post(path, "").timeout(TIMEOUT);
    tokio::spawn(async move { call.send().await.expect("an answer") })
}

/// Waits until `count` requests are waiting on a node.
async fn waiting(node: &Node, count: usize) {
    wait::until("the expected number of requests are waiting", || async {
        let metrics = node.http().get("/metrics").send().await?.text();
        let line = metrics.lines().find(|line| line.starts_with("coracle_parked_requests "));
        ensure!(line == Some(&format!("coracle_parked_requests {count}")), "{line:?}");
        Ok(())
    })
    .await;
}

/// Waits until a node has withdrawn the claims of all disconnected clients, by disconnecting one more with the longest
/// grace period.
async fn taken_back(node: &Node) {
    let http = node.http();
    let session = open(node.http()).await;
    let lock = format!("/v1/locks/{session}");
    let in_line = async |count: usize| {
        wait::until("the wait queue has the expected length", || async {
            let response = http.get(&lock).send().await?;
            ensure!(response.status == 200 && response.array("waiters").len() == count, "{response:?}");
            Ok(())
        })
        .await;
    };
    http.post(&format!("{lock}/acquire?ttl=10m"), "").expect(200).await;
    let last =
        begin(node, &format!("{lock}/acquire?session={session}&wait=5m&idempotency_key={session}")).await;
    in_line(1).await;
    drop(last);
    in_line(0).await;
}
