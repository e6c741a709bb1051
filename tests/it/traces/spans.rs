//! Tests which requests are exported as spans, and what the spans contain.

use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::ensure;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, SpanFlags};
use serde_json::json;

use super::collector::{Call, Collector, hex};
use super::export::metric;
use super::{PARENT, trace_id, traceparent};

/// How long a test delays a request, in order to find that delay in a span.
const HELD: Duration = Duration::from_millis(200);

/// Starts a cluster that exports spans only for requests that the caller has sampled.
async fn start(nodes: usize) -> (Cluster, Collector) {
    let collector = Collector::start(None).await;
    let arguments = ["--otlp", &collector.url, "--otlp-sample", "0"];
    (Cluster::start_with(nodes, &arguments).await, collector)
}

pub async fn somebody_waits(http: &HttpClient) {
    wait::until("a request waits", || async {
        ensure!(metric(http, "parked_requests").await? == 1);
        Ok(())
    })
    .await;
}

/// Returns the names of a span's children, and checks that they are sequential and within the span.
fn stages<'a>(call: &'a Call, of: &Span) -> Vec<&'a str> {
    let children = call.children(of);
    let mut at = of.start_time_unix_nano;
    for child in &children {
        assert!(at <= child.start_time_unix_nano, "{call:?}");
        assert!(child.start_time_unix_nano <= child.end_time_unix_nano, "{call:?}");
        at = child.end_time_unix_nano;
    }
    assert!(at <= of.end_time_unix_nano, "{call:?}");
    children.iter().map(|child| &*child.name).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_is_a_span_of_its_callers_trace() {
    let (cluster, collector) = start(1).await;
    let http = cluster.nodes[0].http();
    let now = || u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos()).unwrap();
    let before = now();
    let add = http.post("/v1/counters/secret/add", "").header("traceparent", &traceparent(1));
    let added = add.header("tracestate", "a=1").header("tracestate", "b=2").expect(200).await;
    let call = collector.call(&trace_id(1)).await;
    let Call { span, attributes, .. } = &call;
    assert_eq!((&*span.name, &*span.trace_state), ("POST /v1/counters/{name}/add", "a=1,b=2"));
    assert_eq!((&*hex(&span.parent_span_id), &span.status), (PARENT, &None));
    assert_eq!(
        span.flags,
        1 | SpanFlags::ContextHasIsRemoteMask as u32 | SpanFlags::ContextIsRemoteMask as u32
    );
    assert!(before <= span.start_time_unix_nano);
    assert!(span.end_time_unix_nano <= now());
    let expected = json!({
        "http.request.method": "POST", "http.route": "/v1/counters/{name}/add", "http.response.status_code": 200,
        "url.scheme": "http", "network.protocol.version": "1.1", "coracle.request.id": added.header("coracle-request-id"),
    });
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(&attributes[name], value, "{name}");
    }
    assert_eq!(stages(&call, span), ["propose"]);
    assert_eq!(stages(&call, call.children(span)[0]), ["line", "log", "quorum", "apply"]);
    assert!(
        ["propose", "line", "log", "apply"].iter().all(|stage| call.seconds(stage).unwrap() > 0.0),
        "{call:?}"
    );
    // The response's `traceparent` makes follow-up work a child of this span.
    let own = format!("00-{}-{}-01", trace_id(1), hex(&span.span_id));
    assert_eq!(added.header("traceparent"), own);
    assert_eq!(
        http.watch("/v1/events?after=0").await.until("change", TIMEOUT).await["events"][0]["traceparent"],
        own
    );

    let send_request =
        |number, path| http.get(path).header("traceparent", &traceparent(number)).timeout(TIMEOUT);
    send_request(2, "/v1/kv/secret").header("tracestate", "NOT one").expect_error(404, "key_not_found").await;
    send_request(3, "/v1/kv/secret?min_revision=1000").expect_error(503, "not_ready").await;
    send_request(4, "/secret").expect_error(404, "route_not_found").await;
    let missing = collector.call(&trace_id(2)).await;
    assert_eq!(
        (&*missing.span.name, &missing.span.status, &*missing.span.trace_state),
        ("GET /v1/kv", &None, "")
    );
    assert_eq!(missing.attributes["coracle.problem"], "key_not_found");
    assert_eq!(stages(&missing, &missing.span), ["confirm"]);
    let failed = collector.call(&trace_id(3)).await;
    assert_eq!(failed.span.status.as_ref().unwrap().code(), StatusCode::Error);
    assert_eq!(
        (failed.attributes["error.type"].as_str(), stages(&failed, &failed.span)),
        (Some("503"), vec!["catch_up"])
    );
    let lost = collector.call(&trace_id(4)).await;
    assert_eq!((&*lost.span.name, lost.attributes.get("http.route")), ("GET", None));
    assert!(!format!("{:?}", collector.seen().spans).contains("secret"));
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_span_includes_the_leaders_timings() {
    let (mut cluster, collector) = start(3).await;
    let end = Instant::now() + TIMEOUT;
    let mut seen = BTreeSet::new();
    // Retry, because the leader may change.
    for number in (1..).take_while(|_| Instant::now() < end) {
        let node = if seen.contains("forward") { cluster.leader().await } else { cluster.follower().await };
        let put = cluster.nodes[node].http().put("/v1/kv/a", "1").header("traceparent", &traceparent(number));
        let is_done = put.timeout(TIMEOUT).send().await.unwrap().status < 300;
        let call = collector.call(&trace_id(number)).await;
        if is_done && let [whole] = &call.children(&call.span)[..] {
            let mut parts = stages(&call, whole);
            // The followers may be faster than the leader's disk.
            parts.retain(|part| *part != "log");
            assert_eq!(parts, ["line", "quorum", "apply"], "{call:?}");
            seen.insert(whole.name.clone());
        }
        if seen.len() == 2 {
            break;
        }
    }
    assert_eq!(Vec::from_iter(seen), ["forward", "propose"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_followers_count_as_quorum_time() {
    let (mut cluster, collector) = start(3).await;
    let end = Instant::now() + TIMEOUT;
    // A leader steps down if its followers are silent for too long. Retry in that case.
    for number in 1.. {
        let leader = cluster.leader().await;
        let http = cluster.nodes[leader].http();
        let others = || cluster.nodes.iter().filter(|node| node.name != cluster.nodes[leader].name);
        others().for_each(coracle_tests::node::Node::pause);
        let put = http.put("/v1/kv/a", "1").header("traceparent", &traceparent(number));
        let put = tokio::spawn(put.timeout(TIMEOUT).send());
        tokio::time::sleep(2 * HELD).await;
        others().for_each(coracle_tests::node::Node::resume);
        put.await.unwrap().unwrap();
        let call = collector.call(&trace_id(number)).await;
        let others: f64 = ["line", "log", "apply"].iter().filter_map(|stage| call.seconds(stage)).sum();
        if call.seconds("quorum").is_some_and(|quorum| quorum > others.max(HELD.as_secs_f64())) {
            break;
        }
        assert!(Instant::now() < end, "{call:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_wait_counts_as_wait_time_even_after_a_disconnect() {
    let (cluster, collector) = start(1).await;
    let http = cluster.nodes[0].http();
    let holder = http.post("/v1/locks/l/acquire?ttl=10m", "").expect(200).await.string("session");
    let acquire = |number| {
        let call = http.post("/v1/locks/l/acquire?ttl=10m&wait=10m", "");
        tokio::spawn(call.header("traceparent", &traceparent(number)).timeout(TIMEOUT).send())
    };
    let granted = acquire(1);
    somebody_waits(http).await;
    tokio::time::sleep(2 * HELD).await;
    http.delete(&format!("/v1/sessions/{holder}")).expect(200).await;
    assert_eq!(granted.await.unwrap().unwrap().status, 200);
    let call = collector.call(&trace_id(1)).await;
    assert!(call.seconds("wait").unwrap() >= HELD.as_secs_f64(), "{call:?}");
    let leaves = acquire(2);
    somebody_waits(http).await;
    leaves.abort();
    let call = collector.call(&trace_id(2)).await;
    assert_eq!(call.attributes["coracle.caller_left"], true);
    assert!(call.attributes.get("http.response.status_code").is_none());
    assert!(call.seconds("propose").is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn sampling_follows_the_caller_or_else_the_ratio() {
    for (ratio, expected) in [("0", 0..=0), ("0.5", 1..=59), ("1", 60..=60)] {
        let collector = Collector::start(None).await;
        let mut cluster = Cluster::start_with(1, &["--otlp", &collector.url, "--otlp-sample", ratio]).await;
        let http = cluster.nodes[0].http();
        let unsampled = format!("00-{}-{PARENT}-00", trace_id(1));
        let reply = http.get("/v1/limits").header("traceparent", &unsampled).expect(200).await;
        assert_eq!(reply.header("traceparent"), unsampled);
        let mut drawn = BTreeSet::new();
        for _ in 0..60 {
            let reply = http.get("/v1/limits").expect(200).await;
            drawn.extend(reply.headers.get("traceparent").map(|trace| trace.to_str().unwrap().to_owned()));
        }
        assert!(expected.contains(&drawn.len()), "{ratio}: {drawn:?}");
        // Shutdown flushes the remaining spans.
        cluster.nodes[0].terminate().await;
        let spans = collector.seen().spans.clone();
        assert!(spans.iter().all(|span| span.parent_span_id.is_empty()), "{spans:?}");
        let traceparents =
            spans.iter().map(|span| format!("00-{}-{}-01", hex(&span.trace_id), hex(&span.span_id)));
        assert_eq!(traceparents.collect::<BTreeSet<_>>(), drawn, "/readyz must produce no span");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_is_in_a_span() {
    const TOKEN: &str = "cor_PLANTEDPLANTEDPLANTEDPLANTEDPLANTEDPLANTED1";
    let collector = Collector::start(None).await;
    let cluster = Cluster::start_with(1, &["--otlp", &collector.url, "--otlp-sample", "1"]).await;
    let http = cluster.nodes[0].http();
    let by_admin =
        |call: coracle_tests::http::TestRequest| call.header("Authorization", &format!("Bearer {TOKEN}"));
    http.post("/v1/auth/init", json!({ "token": TOKEN }).to_string()).expect(201).await;
    by_admin(http.put("/v1/auth/users/ann", r#"{"password":"PLANTED"}"#)).expect(201).await;
    http.post("/v1/auth/login", r#"{"user":"PLANTED","password":"PLANTED"}"#).expect(401).await;
    by_admin(http.get(&format!("/v1/kv/a?token={TOKEN}"))).expect(400).await;
    by_admin(http.delete(&format!("/v1/auth/tokens/{TOKEN}"))).expect(400).await;
    let spans = wait::until("the last call is exported", || async {
        let spans = format!("{:?}", collector.seen().spans);
        ensure!(spans.contains("/v1/auth/tokens/"));
        Ok(spans)
    })
    .await;
    assert!(spans.contains("/v1/auth/login"), "{spans}");
    assert!(!spans.contains("PLANTED"), "{spans}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grpc_call_has_rpc_attributes_and_the_http_status_that_was_sent() {
    let (cluster, collector) = start(1).await;
    let http = HttpClient::with(&cluster.nodes[0].url(), reqwest::ClientBuilder::http2_prior_knowledge);
    let revoke = http.post("/etcdserverpb.Lease/LeaseRevoke", b"\0\0\0\0\x02\x08\x07".to_vec());
    revoke
        .header("content-type", "application/grpc")
        .header("traceparent", &traceparent(1))
        .expect(200)
        .await;
    let Call { span, attributes, .. } = collector.call(&trace_id(1)).await;
    assert_eq!((&*span.name, &span.status), ("etcdserverpb.Lease/LeaseRevoke", &None));
    for (name, value) in [
        ("rpc.system", json!("grpc")),
        ("rpc.service", json!("etcdserverpb.Lease")),
        ("rpc.method", json!("LeaseRevoke")),
        ("rpc.grpc.status_code", json!(5)),
        ("http.response.status_code", json!(200)),
    ] {
        assert_eq!(attributes.get(name), Some(&value), "{name}");
    }
}
