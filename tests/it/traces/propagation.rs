//! Tests that, without a collector, the incoming `traceparent` appears unchanged in responses, log lines and events.

use std::process::Command;

use anyhow::ensure;
use coracle_client::{Coracle, WatchUpdate};
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use coracle_tests::program;
use futures::StreamExt;
use serde_json::Value;

use super::{lines_with, traceparent};

/// Returns the events of a revision, as a stream reports them.
async fn events(http: &HttpClient, stream: &str, revision: u64) -> Vec<Value> {
    let mut frames = http.watch(&format!("{stream}&after={}", revision - 1)).await;
    let change = frames.until("change", TIMEOUT).await;
    assert_eq!(change["revision"], revision);
    change["events"].as_array().expect("events").clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_reports_the_trace_that_caused_an_event() {
    let mut cluster = Cluster::start(3).await;
    let follower = cluster.follower().await;
    let http = cluster.nodes[follower].http().clone();
    let put = |number| {
        http.put("/v1/kv/a", "1")
            .header("idempotency-key", "once")
            .header("traceparent", &traceparent(number))
    };
    let first = put(1).expect(201).await;
    assert_eq!(first.header("traceparent"), traceparent(1));
    let retry = put(2).expect(201).await;
    assert_eq!((retry.header("idempotency-replayed"), retry.revision()), ("true", first.revision()));
    assert_eq!(retry.header("traceparent"), traceparent(2));
    let plain = http.put("/v1/kv/a", "2").expect(200).await;
    assert!(!plain.headers.contains_key("traceparent"));
    let lock = http.post("/v1/locks/l/acquire?ttl=10m", "").header("traceparent", &traceparent(3));
    let lock = lock.expect(200).await;
    http.post("/v1/queues/q/messages", "job").expect(201).await;
    // A receive's log entry is proposed by a separate task.
    let received =
        http.post("/v1/queues/q/receive?visibility=10m", "").header("traceparent", &traceparent(4));
    let received = received.expect(200).await;
    cluster.converged().await;
    for http in &cluster.clients() {
        let watch = "/v1/kv?prefix=&watch=true";
        assert_eq!(events(http, watch, first.revision()).await[0]["traceparent"], traceparent(1));
        assert_eq!(events(http, watch, plain.revision()).await[0].get("traceparent"), None);
        for (reply, number, least) in [(&lock, 3, 2), (&received, 4, 1)] {
            let events = events(http, "/v1/events?watch=true", reply.revision()).await;
            assert!(events.len() >= least, "{events:?}");
            assert!(events.iter().all(|event| event["traceparent"] == traceparent(number)), "{events:?}");
        }
    }
    // Restart, so that entries with trace context are read back from disk.
    cluster.nodes[follower].kill9();
    cluster.nodes[follower].start();
    cluster.ready().await;
    cluster.converged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_request_has_one_line_and_a_problem_names_its_trace() {
    let cluster = Cluster::start_with(1, &["--log-level", "debug", "--log-format", "json"]).await;
    let node = &cluster.nodes[0];
    let trace = traceparent(1);
    let http = node.http();
    let later = format!("7f{}-what-comes-later", &trace[2..]);
    let missing =
        http.get("/v1/kv/missing").header("traceparent", &later).expect_error(404, "key_not_found").await;
    assert_eq!((missing.header("traceparent"), missing.string("traceparent")), (&*trace, trace.clone()));
    let mut expected = vec![(missing, Some(&*trace))];
    for wrong in
        ["", "nonsense", &trace.to_uppercase(), &format!("{trace}-more"), &format!("ff{}", &trace[2..])]
    {
        expected.push((http.get("/v1/kv?prefix=a").header("traceparent", wrong).expect(200).await, None));
    }
    let twice =
        http.get("/v1/kv?prefix=a").header("traceparent", &trace).header("traceparent", &traceparent(2));
    expected.push((twice.expect(200).await, None));
    http.post("/v1/locks/l/acquire?ttl=10m", "").expect(200).await;
    let waits = http.post("/v1/locks/l/acquire?ttl=10m&wait=10m", "").header("traceparent", &traceparent(3));
    let waits = tokio::spawn(waits.timeout(TIMEOUT).send());
    super::spans::somebody_waits(http).await;
    waits.abort();
    let left = wait::until("the log line for a disconnected client", || async {
        let lines = lines_with(node, "traceparent", &traceparent(3));
        ensure!(lines.len() == 1, "{lines:?}");
        Ok(lines[0].clone())
    })
    .await;
    assert_eq!(
        (left["message"].as_str(), left.get("status")),
        (Some("client disconnected before the response"), None)
    );
    for (reply, trace) in expected {
        assert_eq!(reply.headers.contains_key("traceparent"), trace.is_some());
        let lines = lines_with(node, "request", reply.header("coracle-request-id"));
        let [line] = &lines[..] else { panic!("{lines:?}") };
        assert_eq!(
            (line["message"].as_str(), line["method"].as_str()),
            (Some("request completed"), Some("GET"))
        );
        assert_eq!(line["status"], reply.status, "{line}");
        assert!(line["path"].as_str().unwrap().starts_with("/v1/kv"), "{line}");
        assert_eq!(line["traceparent"].as_str(), trace);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rust_client_and_cli_propagate_the_trace_context() {
    let cluster = Cluster::start(1).await;
    let url = cluster.nodes[0].url();
    let client = Coracle::connect([&url]).await.unwrap();
    client.with_traceparent(traceparent(1).parse().unwrap()).counter("sold").add(1).await.unwrap();
    for variable in [&*traceparent(2), "nonsense"] {
        let mut command = Command::new(program::path());
        command.args(["kv", "put", "a", "1"]).env("CORACLE_URL", &url).env("TRACEPARENT", variable);
        assert!(command.output().unwrap().status.success());
    }
    let mut watch = client.events(None).start_after(0);
    let mut traces = Vec::new();
    while traces.len() < 3 {
        if let WatchUpdate::Change { events, .. } = watch.next().await.unwrap().unwrap() {
            traces.push(events[0].traceparent.clone());
        }
    }
    assert_eq!(traces, [Some(traceparent(1)), Some(traceparent(2)), None]);
}
