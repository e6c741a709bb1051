//! Tests span export: headers, TLS, and failing collectors.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use coracle_test_support::wait;
use coracle_tests::certificates::TestCa;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;

use super::collector::{Collector, Mishap};
use super::{lines_with, trace_id, traceparent};

pub async fn metric(http: &HttpClient, name: &str) -> Result<u64> {
    let text = http.get("/metrics").send().await?.text();
    let value = text.lines().find_map(|line| line.strip_prefix(&format!("coracle_{name} ")));
    Ok(value.with_context(|| format!("no metric {name}"))?.parse()?)
}

async fn counted(http: &HttpClient, sent: u64, dropped: u64) {
    wait::until("spans are counted", || async {
        let counts = (metric(http, "spans_sent_total").await?, metric(http, "spans_dropped_total").await?);
        ensure!(counts == (sent, dropped), "{counts:?}");
        Ok(())
    })
    .await;
}

/// Sends a request that produces one span.
async fn call(http: &HttpClient, number: u32) {
    http.get("/v1/limits").header("traceparent", &traceparent(number)).expect(200).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hosted_collector_is_reached_over_tls_with_its_headers() {
    let folder = tempfile::tempdir().unwrap();
    let authority = TestCa::new(folder.path(), "ca");
    let collector = Collector::start(Some(&authority.issue("collector"))).await;
    let url = format!("{}/otlp", collector.url);
    let ca = authority.file().display().to_string();
    let headers = ["--otlp-headers", "Authorization=Bearer%20s3cret,x-team=a", "--log-level", "debug"];
    let others = ["--otlp", &url, "--otlp-ca", &ca, "--otlp-resource", "service.name=eu,zone=b"];
    let cluster = Cluster::start_with(1, &[&headers[..], &others].concat()).await;
    call(cluster.nodes[0].http(), 1).await;
    collector.call(&trace_id(1)).await;
    let seen = collector.seen();
    assert_eq!(
        ["", "content-type", "authorization", "x-team"].map(|name| &*seen.headers[name]),
        ["POST /otlp/v1/traces HTTP/1.1", "application/x-protobuf", "Bearer s3cret", "a"]
    );
    let resource = ["service.name", "service.instance.id", "zone"].map(|name| seen.resource[name].as_str());
    assert_eq!(resource, [Some("eu"), Some("n1"), Some("b")]);
    assert!(!cluster.nodes[0].log().contains("s3cret"));
}

#[tokio::test(flavor = "multi_thread")]
async fn transient_export_failures_are_retried_and_others_counted() {
    let collector = Collector::start(None).await;
    let arguments = ["--otlp", &collector.url, "--otlp-sample", "0", "--log-format", "json"];
    let mut cluster = Cluster::start_with(1, &arguments).await;
    let http = cluster.nodes[0].http().clone();
    let busy = Mishap::Status(503);
    let began = Instant::now();
    let mut before = 0;
    for (number, (mishaps, requests, sent, dropped)) in (1..).zip([
        (&[Mishap::HangUp, Mishap::Status(429), busy][..], 4, 1, 0),
        (&[Mishap::Status(401)], 1, 1, 1),
        (&[busy; 4], 4, 1, 2),
        (&[Mishap::RejectOne], 1, 1, 3),
        (&[], 1, 2, 3),
    ]) {
        collector.seen().mishaps.extend(mishaps);
        call(&http, number).await;
        counted(&http, sent, dropped).await;
        before += requests;
        assert_eq!(collector.seen().requests, before, "{number}");
    }
    cluster.nodes[0].terminate().await;
    let lines = lines_with(&cluster.nodes[0], "message", "spans were dropped");
    assert_eq!(lines.iter().map(|line| line["spans"].as_u64().unwrap()).sum::<u64>(), 3, "{lines:?}");
    let reasons: Vec<_> = lines.iter().map(|line| line["reason"].as_str().unwrap()).collect();
    assert_eq!(reasons.first(), Some(&"the collector returned 401 Unauthorized"));
    assert_eq!(reasons.last(), Some(&"the collector rejected them: too old"));
    // The first failure is logged immediately, and the others at shutdown or a minute later.
    assert!(reasons.len() == 2 || began.elapsed() > Duration::from_mins(1), "{reasons:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_collector_delays_neither_requests_nor_shutdown() {
    let collector = Collector::start(None).await;
    collector.seen().mishaps.extend([Mishap::Silence; 100]);
    let mut cluster = Cluster::start_with(1, &["--otlp", &collector.url]).await;
    let http = cluster.nodes[0].http();
    // Use the largest valid `tracestate`, so that a few requests fill the queue.
    let state = (0..32).map(|n| format!("k{n:0255}={n:0256}")).collect::<Vec<_>>().join(",");
    for number in 1..=600 {
        let call = http.get("/v1/limits").header("traceparent", &traceparent(number));
        call.header("tracestate", &state).expect(200).await;
    }
    assert!(metric(http, "spans_dropped_total").await.unwrap() >= 40);
    cluster.nodes[0].terminate().await;
    assert!(cluster.nodes[0].log().contains("the last spans were dropped"));
}
