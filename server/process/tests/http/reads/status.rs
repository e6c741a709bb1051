//! Tests that the status of queues, topics, subscriptions and schedules is right, and costs the same, at every size.

use coracle_store::testing::work_counter;
use coracle_test_support::wait;
use serde_json::{Value, json};

use crate::support::server::{TestServer, start_in_real_time};

pub async fn read(server: &TestServer, path: &str) -> Value {
    server.expect(200, "GET", &format!("/v1/{path}"), "").await.json()
}

/// Reads one object, and checks that its entry in the list has the same fields.
pub async fn status(server: &TestServer, path: &str) -> Value {
    let (list, name) = path.rsplit_once('/').unwrap();
    let query = if list.contains('/') { String::new() } else { format!("?prefix={name}") };
    let one = read(server, path).await;
    let page = read(server, &format!("{list}{query}")).await;
    let listed = page["items"].as_array().unwrap().iter().find(|it| it["name"] == name);
    assert_includes(&one, listed.expect(path), path);
    one
}

fn assert_includes(one: &Value, listed: &Value, path: &str) {
    match listed {
        Value::Object(fields) => {
            for (name, value) in fields {
                match (name.as_str(), one["waiters"].as_array().or(one["candidates"].as_array())) {
                    // The total is given only with a truncated list.
                    ("waiting", Some(all)) => assert_eq!(*value, all.len(), "{path}"),
                    ("valid_for" | "oldest_age" | "age", _) => {
                        assert!(one[name].is_string(), "{path} {name}");
                    }
                    _ => assert_includes(&one[name], value, &format!("{path} {name}")),
                }
            }
        }
        // A list has only the first waiters of each object.
        Value::Array(parts) => {
            assert_eq!(one.as_array().unwrap().len().min(100), parts.len().min(100), "{path}");
            parts.iter().enumerate().for_each(|(index, part)| assert_includes(&one[index], part, path));
        }
        _ => assert_eq!(one, listed, "{path}"),
    }
}

pub async fn metric(server: &TestServer, series: &str) -> u64 {
    let text = server.expect(200, "GET", "/metrics", "").await.text();
    let value = text.lines().find_map(|line| line.strip_prefix(&format!("coracle_{series} ")));
    value.expect(series).parse().unwrap()
}

/// The rows that a read visits. The node shares this thread, so the minimum leaves out its background work.
pub async fn rows(server: &TestServer, path: &str) -> u64 {
    let mut least = u64::MAX;
    for _ in 0..3 {
        let before = work_counter::taken().rows;
        server.expect(200, "GET", path, "").await;
        least = least.min(work_counter::taken().rows - before);
    }
    assert!(least > 0, "{path} was not measured");
    least
}

/// Compares the costs at two sizes. They vary a little, because a list ends its batches by time.
fn assert_no_growth(costs: &[[u64; 4]], name: &str) {
    assert!(costs[0].iter().zip(costs[1]).all(|(small, large)| large < small + 200), "{name}: {costs:?}");
}

async fn send(server: &TestServer, target: &str, message: &Value, count: usize) {
    for items in vec![message; count].chunks(100) {
        let path = format!("/v1/{target}/messages?batch=true");
        server.expect(201, "POST", &path, json!({ "items": items }).to_string()).await;
    }
}

async fn dead_letter(server: &TestServer, source: &str) {
    let received = server.expect(200, "POST", &format!("/v1/{source}/receive"), "").await.json();
    let receipt = received["items"][0]["receipt"].as_str().unwrap();
    server.expect(200, "POST", &format!("/v1/{source}/nack?fatal=true&receipt={receipt}"), "").await;
}

/// The larger size exceeds the number of keys at which an object is large, and one batch of its copy.
#[tokio::test]
async fn a_queues_status_is_right_and_costs_the_same_at_every_size() {
    let server = start_in_real_time(|_| {}).await;
    let plain = json!({"value": "x"});
    let grouped = json!({"value": "x", "group": "g"});
    for (name, config, message, state) in [
        ("plain", json!({}), &plain, "ready"),
        ("delayed", json!({}), &json!({"value": "x", "delay": "1h"}), "delayed"),
        ("grouped", json!({}), &grouped, "blocked"),
        ("fair", json!({"order": "fair"}), &grouped, "blocked"),
        ("limited", json!({"rate": "1000/1s", "max_in_flight": 1}), &plain, "ready"),
        ("barrier", json!({"kind": "barrier", "barrier": {"size": 1000}}), &plain, "held"),
    ] {
        let queue = format!("queues/{name}");
        send(&server, &queue, &plain, 1).await;
        dead_letter(&server, &queue).await;
        server.expect(201, "PUT", &format!("/v1/{queue}"), config.to_string()).await;
        // A schedule cannot send to a barrier queue.
        let target = if name == "barrier" { "plain" } else { name };
        let schedule = json!({"at": "2200-01-01T00:00:00Z", "queue": target}).to_string();
        server.expect(201, "PUT", &format!("/v1/schedules/{name}"), schedule).await;
        let mut costs = Vec::new();
        for (more, total) in [(20, 20), (580, 600)] {
            send(&server, &queue, message, more).await;
            let one = status(&server, &queue).await;
            let count = total - u64::from(state == "blocked");
            assert_eq!((&one["dead"], &one[state]), (&json!(1), &json!(count)), "{one}");
            let series = format!(r#"named_queue_messages{{queue="{name}",state="{state}"}}"#);
            assert_eq!(metric(&server, &series).await, count);
            status(&server, &format!("schedules/{name}")).await;
            costs.push([
                rows(&server, &format!("/v1/{queue}")).await,
                rows(&server, "/v1/queues").await,
                rows(&server, "/v1/queues?attention=true").await,
                rows(&server, &format!("/v1/schedules/{name}")).await,
            ]);
        }
        assert_no_growth(&costs, name);
    }
    assert_eq!(metric(&server, r#"queue_messages{state="dead"}"#).await, 6);
    assert!(rows(&server, "/metrics").await < 2_000);
    // Its keys are deleted gradually.
    server.expect(200, "DELETE", "/v1/queues/plain", "").await;
    assert_eq!(read(&server, "queues?count_only=true").await["count"], 11);
    assert_eq!(metric(&server, "queues").await, 11);
}

/// Checks a subscription's lag in the single read, the list and the metrics.
async fn assert_lag(server: &TestServer, name: &str, lag: u64, is_more: bool) {
    let one = status(server, &format!("topics/t/subscriptions/{name}")).await;
    assert_eq!((&one["lag"], one["lag_is_more"] == true), (&json!(lag), is_more), "{one}");
    let series = format!(r#"named_subscription_lag_messages{{topic="t",subscription="{name}"}}"#);
    assert_eq!(metric(server, &series).await, lag);
}

/// The larger size exceeds the limit for counting messages one by one.
#[tokio::test]
#[ignore = "slow tier: needs a large state"]
async fn a_subscriptions_lag_is_right_and_costs_the_same_at_every_size() {
    let server = start_in_real_time(|_| {}).await;
    let path = "/v1/topics/t/subscriptions/all";
    let message = json!({"value": "x", "key": "k"});
    server.expect(201, "PUT", path, "{}").await;
    send(&server, "topics/t", &message, 1).await;
    dead_letter(&server, "topics/t/subscriptions/all").await;
    let mut costs = Vec::new();
    for (more, lag) in [(20, 20), (9_981, 10_001)] {
        send(&server, "topics/t", &message, more).await;
        assert_lag(&server, "all", lag, false).await;
        assert_eq!(status(&server, "topics/t").await["messages"], lag + 1);
        costs.push([
            rows(&server, path).await,
            rows(&server, "/v1/topics/t/subscriptions").await,
            rows(&server, "/v1/topics/t").await,
            rows(&server, "/v1/topics?attention=true").await,
        ]);
    }
    assert_no_growth(&costs, "t");
    assert!(rows(&server, "/metrics").await < 500);

    let path = "/v1/topics/t/subscriptions/filtered";
    server.expect(201, "PUT", path, r#"{"from":"first","filter":"k"}"#).await;
    assert_lag(&server, "filtered", 10_000, true).await;
    server.expect(200, "POST", &format!("{path}/receive?max=2&ack=true"), "").await;
    assert_lag(&server, "filtered", 10_000, false).await;

    // An expired message leaves a hole in the seqs.
    send(&server, "topics/t", &json!({"value": "x", "ttl": "1s"}), 1).await;
    wait::until("the message expires", async || read(&server, "topics/t").await["messages"] == 10_002).await;
    assert_lag(&server, "all", 10_001, true).await;
}

#[tokio::test]
async fn lag_leaves_out_replaced_messages() {
    let server = start_in_real_time(|_| {}).await;
    server.expect(201, "PUT", "/v1/topics/t", r#"{"max_per_key":1}"#).await;
    server.expect(201, "PUT", "/v1/topics/t/subscriptions/s", "{}").await;
    for key in ["a", "b", "c", "c"] {
        send(&server, "topics/t", &json!({"value": "x", "key": key}), 1).await;
    }
    assert_lag(&server, "s", 3, false).await;
    server.expect(200, "POST", "/v1/topics/t/subscriptions/s/receive", "").await;
    assert_lag(&server, "s", 2, false).await;
}

#[tokio::test]
async fn lag_leaves_out_dead_letters_that_came_back() {
    let server = start_in_real_time(|_| {}).await;
    server.expect(201, "PUT", "/v1/topics/t/subscriptions/s", "{}").await;
    server.expect(201, "PUT", "/v1/topics/t.dead/subscriptions/back", r#"{"dead_letter":"t"}"#).await;
    send(&server, "topics/t", &json!({"value": "x"}), 3).await;
    dead_letter(&server, "topics/t/subscriptions/s").await;
    dead_letter(&server, "topics/t.dead/subscriptions/back").await;
    assert_lag(&server, "s", 2, false).await;
}

#[tokio::test]
async fn metrics_have_the_throughput_of_objects_that_keep_up() {
    let server = start_in_real_time(|config| config.metrics_queues = 1).await;
    let requests = [
        "PUT queues/idle {}",
        "PUT queues/q {}",
        "POST queues/q/messages x",
        "POST queues/q/receive?ack=true",
        "PUT topics/idle/subscriptions/s {}",
        "POST topics/old/messages x",
        "DELETE topics/old",
        "PUT topics/t/subscriptions/s {}",
        "POST topics/t/messages x",
        "POST topics/t/subscriptions/s/receive?ack=true",
    ];
    super::attention::run(&server, &requests).await;

    for (series, expected) in [
        (r#"named_queue_sent_total{queue="q"}"#, 1),
        (r#"named_queue_acked_total{queue="q"}"#, 1),
        (r#"named_queue_failed_total{queue="q"}"#, 0),
        (r#"named_queue_messages{queue="q",state="ready"}"#, 0),
        (r#"named_topic_published_total{topic="t"}"#, 1),
        (r#"named_subscription_acked_total{topic="t",subscription="s"}"#, 1),
        ("unnamed_queues", 0),
    ] {
        assert_eq!(metric(&server, series).await, expected, "{series}");
    }

    let page = server.expect(200, "GET", "/metrics", "").await.text();
    assert!(!page.contains(r#"queue="idle""#));
    assert!(!page.contains(r#"topic="idle""#));
}
