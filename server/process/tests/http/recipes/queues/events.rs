//! Tests the causes, reasons and owners that queue events report.

use std::collections::VecDeque;

use serde_json::Value;

use super::{call, post, send, settle_next};
use crate::support::client::Frames;
use crate::support::server::{TestServer, start};

/// The events of all queues that have a cause or an owner, each as a line such as `q ready nacked REASON`.
struct Explained {
    frames: Frames,
    lines: VecDeque<String>,
}

impl Explained {
    async fn open(server: &TestServer) -> Self {
        let frames = Frames::open(server.address, "GET", "/v1/events?family=queues&after=0", &[]).await;
        Self { frames, lines: VecDeque::new() }
    }

    /// Checks the next events, in any order.
    async fn expect(&mut self, expected: &[&str]) {
        while self.lines.len() < expected.len() {
            let frame = self.frames.frame().await;
            let events = frame["events"].as_array().into_iter().flatten();
            let explained = events.filter(|event| event["owner"].is_string() || event["cause"].is_string());
            self.lines.extend(explained.map(line));
        }
        let mut actual: Vec<_> = self.lines.drain(..).collect();
        let mut expected = expected.to_vec();
        actual.sort_unstable();
        expected.sort_unstable();
        assert_eq!(actual, expected);
    }
}

fn line(event: &Value) -> String {
    let words = ["name", "op", "cause", "reason", "owner"].map(|field| event[field].as_str());
    words.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn a_removed_message_reports_why() {
    let server = start(|_| {}).await;
    let mut events = Explained::open(&server).await;
    send(&server, "", "job").await;
    settle_next(&server, "nack?fatal=true&reason=bounced").await;
    events.expect(&["q removed dead_lettered bounced", "q.dead sent dead_lettered bounced"]).await;
    post(&server, "q/redrive").await;
    events.expect(&["q.dead removed redriven", "q sent redriven"]).await;
    settle_next(&server, "ack").await;
    events.expect(&["q removed acked"]).await;
    send(&server, "ttl=1ms", "job").await;
    events.expect(&["q removed expired"]).await;
    let id = send(&server, "", "job").await;
    call(&server, 200, "DELETE", &format!("q/messages/{id}"), "").await;
    events.expect(&["q removed deleted"]).await;
    send(&server, "", "job").await;
    post(&server, "q/purge").await;
    events.expect(&["q removed purged"]).await;
    send(&server, "", "job").await;
    call(&server, 200, "DELETE", "q", "").await;
    events.expect(&["q removed deleted"]).await;

    call(&server, 201, "PUT", "q", r#"{"kind":"barrier","barrier":{"size":2}}"#).await;
    send(&server, "", "item").await;
    post(&server, "q/break?reason=late").await;
    events.expect(&["q broken broken late"]).await;
}

#[tokio::test]
async fn a_requeued_message_reports_why() {
    let server = start(|_| {}).await;
    let mut events = Explained::open(&server).await;
    send(&server, "group=ann", "job").await;
    settle_next(&server, "nack?reason=busy").await;
    events.expect(&["q ready nacked busy"]).await;
    post(&server, "q/receive?visibility=1s&owner=slow").await;
    events.expect(&["q received slow", "q ready timed_out"]).await;
    let session = server.session().await;
    post(&server, &format!("q/receive?session={session}")).await;
    server.expect(200, "DELETE", &format!("/v1/sessions/{session}"), "").await;
    events.expect(&["q ready session_closed"]).await;
    settle_next(&server, "nack?delay=1h&reason=later").await;
    events.expect(&["q delayed nacked later"]).await;
}
