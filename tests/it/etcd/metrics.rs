//! Tests the metrics that have etcd's names.

use std::collections::BTreeSet;

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use serde_json::json;

use super::{b64, put, refused, v3, watch};

const PAGE: &str = include_str!("../../../docs/reference/metrics.md");

/// Waits until the series has a value for which `holds` is true.
async fn wait_for_series(http: &HttpClient, series: &str, holds: impl Fn(f64) -> bool) {
    wait::until(series, || async {
        let text = http.get("/metrics").send().await?.text();
        let value = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok());
        anyhow::ensure!(value.is_some_and(&holds), "{value:?}");
        Ok(())
    })
    .await;
}

fn exactly(expected: f64) -> impl Fn(f64) -> bool {
    move |value| (value - expected).abs() < 0.5
}

#[tokio::test]
async fn calls_are_counted_by_status_code_and_a_stream_when_it_ends() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    put(http, "a", "1", 0).await;
    refused(http, "kv/put", json!({"key": b64("a"), "lease": 7}), 404).await;
    v3(http, "lease/grant", json!({"ID": 8, "TTL": 600})).await;
    v3(http, "lock/lock", json!({"name": b64("job"), "lease": 8})).await;
    let stream = watch(http, &[json!({"create_request": {"key": b64("a")}})]).await;

    let of_put = r#"grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"}"#;
    let of_watch = r#"grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"}"#;
    for (series, count) in [
        (format!("grpc_server_started_total{{{of_put}"), 2.0),
        (format!("grpc_server_handling_seconds_count{{{of_put}"), 2.0),
        (format!("grpc_server_handled_total{{grpc_code=\"OK\",{of_put}"), 1.0),
        (format!("grpc_server_handled_total{{grpc_code=\"NotFound\",{of_put}"), 1.0),
        (format!("grpc_server_started_total{{{of_watch}"), 1.0),
        (format!("grpc_server_handled_total{{grpc_code=\"OK\",{of_watch}"), 0.0),
    ] {
        wait_for_series(http, &series, exactly(count)).await;
    }
    drop(stream);
    wait_for_series(
        http,
        &format!("grpc_server_handled_total{{grpc_code=\"Canceled\",{of_watch}"),
        exactly(1.0),
    )
    .await;

    let text = http.get("/metrics").header("accept", "text/plain").expect(200).await.text();
    assert!(
        !text.contains(r#"grpc_server_handling_seconds_count{grpc_method="Lock""#),
        "a wait is no latency"
    );
    let served = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    let served: BTreeSet<_> = served.filter(|name| !name.starts_with("coracle_")).collect();
    let (_, section) = PAGE.split_once("## Metrics with etcd's names").unwrap();
    let cells = section.lines().filter_map(|row| row.strip_prefix('|')?.split('|').next());
    assert_eq!(served, cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect());
}

#[tokio::test]
async fn a_lost_member_and_a_lost_leader_show_in_the_series_that_etcds_alerts_use() {
    let mut cluster = Cluster::start_stable(2).await;
    let http = &cluster.nodes[0].http().clone();
    let other =
        cluster.nodes[1].status().await.unwrap()["member_id"].as_str().unwrap().parse::<u64>().unwrap();
    wait_for_series(http, "etcd_server_has_leader", exactly(1.0)).await;
    for series in [
        "etcd_server_leader_changes_seen_total".to_owned(),
        format!("etcd_network_peer_round_trip_time_seconds_count{{To=\"{other:x}\"}}"),
        format!("etcd_network_peer_sent_bytes_total{{To=\"{other:x}\"}}"),
    ] {
        wait_for_series(http, &series, |value| value > 0.0).await;
    }
    cluster.nodes[1].kill9();
    wait_for_series(http, &format!("etcd_network_peer_sent_failures_total{{To=\"{other:x}\"}}"), |value| {
        value > 3.0
    })
    .await;
    wait_for_series(http, "etcd_server_has_leader", exactly(0.0)).await;
}
