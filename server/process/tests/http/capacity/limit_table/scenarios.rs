//! Scenarios for the limits that one request cannot reach.

use coracle_test_support::wait;
use serde_json::Value;

use super::{LimitRequest, all, barrier, list, names_the_limit, number, post, put, sent, text};
use crate::support::client::{Client, Frames, request};
use crate::support::server::{TestServer, start};

pub async fn a_page(client: &mut Client, most: u64) {
    let puts = all(client, (0..most).map(|i| put(format!("/v1/kv/page/{i:03}"), "x"))).await;
    assert!(puts.iter().all(|answer| answer.status == 201));
    let page = client.get("/v1/kv?prefix=page/&keys_only=true").await.json();
    assert_eq!((page["items"].as_array().unwrap().len() as u64, &page["next_cursor"]), (most, &Value::Null));
    client.put("/v1/kv/page/last", b"x").await;
    let page = client.get("/v1/kv?prefix=page/&keys_only=true").await.json();
    assert_eq!(page["items"].as_array().unwrap().len() as u64, most);
    assert!(page["next_cursor"].is_string(), "the next one is on a page of its own");
}

pub async fn a_session(client: &mut Client, ttl: u64) {
    let session = client.post("/v1/sessions", b"{}").await.json();
    assert_eq!(number("ttl", &session["ttl"]), ttl);
}

pub async fn of_one_session(client: &mut Client, most: u64, name: &str, path: &str) {
    let session = client.post("/v1/sessions", br#"{"ttl":"1h"}"#).await.json();
    let id = session["id"].as_str().unwrap();
    let hold = |i: u64| put(format!("/v1/{}session={id}", path.replace('N', &i.to_string())), "x");
    let taken = all(client, (0..most).map(hold)).await;
    assert!(taken.iter().all(|answer| answer.status < 300));
    let more = sent(client, &hold(most)).await;
    assert_eq!((more.status, more.code().as_str()), (413, "too_large"), "{}", more.text());
    names_the_limit(&more, name);
}

pub async fn waits(server: &TestServer, client: &mut Client, most: u64) {
    let mut parked = Vec::new();
    for _ in 0..most {
        let mut waiting = Client::connect(server.address).await;
        waiting.send(&request("GET", "/v1/kv/awaited?wait=20s", &[], b"")).await;
        parked.push(waiting);
    }
    // They are parked as soon as one more finds no place.
    let mut refused = None;
    for _ in 0..1000 {
        let answer = client.get("/v1/kv/awaited?wait=1ms").await;
        if answer.status == 429 {
            refused = Some(answer.code());
            break;
        }
    }
    assert_eq!(refused.as_deref(), Some("too_many_waiters"));
    client.put("/v1/kv/awaited", b"x").await;
    for mut waiting in parked {
        assert_eq!(waiting.response(false).await.status, 200, "those within the limit were not refused");
    }
}

pub async fn a_large_receive(client: &mut Client, most: u64) {
    // The message that brings it to the limit is the last.
    for (queue, first, expected) in [("just", most, 1), ("almost", most - 1, 2)] {
        let messages =
            [put_message(queue, text(first)), put_message(queue, "x".into()), put_message(queue, "x".into())];
        for answer in all(client, messages.into_iter()).await {
            assert_eq!(answer.status, 201, "{}", answer.text());
        }
        let received = client.post(&format!("/v1/queues/{queue}/receive?max=3"), b"").await.json();
        assert_eq!(received["items"].as_array().unwrap().len(), expected, "{queue}");
    }
}

fn put_message(queue: &str, value: String) -> LimitRequest {
    post(format!("/v1/queues/{queue}/messages"), value)
}

pub async fn subscriptions(client: &mut Client, most: u64) {
    let subscribe = |i: u64| put(format!("/v1/topics/read.a.lot/subscriptions/s{i}"), "");
    let made = all(client, (0..most).map(subscribe)).await;
    assert!(made.iter().all(|answer| answer.status == 201));
    let more = sent(client, &subscribe(most)).await;
    assert_eq!((more.status, more.code().as_str()), (413, "too_large"), "{}", more.text());
    names_the_limit(&more, "subscriptions_per_topic_max");
}

pub async fn deliveries(client: &mut Client, most: u64) {
    sent(client, &put("/v1/topics/flood/subscriptions/s", r#"{"from":"first","visibility":"1h"}"#)).await;
    let items = list(1000, |_| r#"{"value":"x"}"#.to_owned());
    for _ in 0..=most / 1000 {
        let batch = post("/v1/topics/flood/messages?batch=true", format!(r#"{{"items":[{items}]}}"#));
        assert_eq!(sent(client, &batch).await.status, 201);
    }
    let receive = |_| post("/v1/topics/flood/subscriptions/s/receive?max=100", "");
    for answer in all(client, (0..most / 100).map(receive)).await {
        assert_eq!(answer.json()["items"].as_array().map(Vec::len), Some(100), "{}", answer.text());
    }
    let more = sent(client, &receive(0)).await;
    assert_eq!((more.status, more.code().as_str()), (429, "too_many_in_flight"), "{}", more.text());
}

pub async fn a_generation(client: &mut Client, most: u64) {
    let made = sent(client, &put("/v1/queues/full", barrier(r#""signals":["go"]"#))).await;
    assert_eq!(made.status, 201, "{}", made.text());
    let items = list(1000, |_| r#"{"value":""}"#.to_owned());
    for _ in 0..most / 1000 {
        let batch = post("/v1/queues/full/messages?batch=true", format!(r#"{{"items":[{items}]}}"#));
        let answer = sent(client, &batch).await;
        assert_eq!(answer.status, 201, "{}", answer.text());
    }
    let more = sent(client, &put_message("full", "one more".into())).await;
    assert_eq!((more.status, more.code().as_str()), (409, "queue_full"), "{}", more.text());
    for (size, status) in [(most, 201), (most + 1, 400)] {
        let body = barrier(&format!(r#""size":{size}"#));
        assert_eq!(client.put(&format!("/v1/queues/of{size}"), body.as_bytes()).await.status, status);
    }
}

pub async fn streams(server: &TestServer, most: u64) {
    let open = || Frames::open(server.address, "GET", "/v1/kv?watch=true", &[]);
    let mut held = Vec::new();
    for _ in 0..most {
        let stream = open().await;
        assert_eq!(stream.head.status, 200);
        held.push(stream);
    }
    let more = open().await;
    assert_eq!((more.head.status, more.head.header("retry-after")), (429, Some("1")));
}

/// Tests the limit to the byte, on a separate node.
pub async fn a_full_store() {
    let quota = 20_000;
    let server = start(|config| config.quota.0 = quota).await;
    let mut client = Client::connect(server.address).await;
    // The leader writes its settings into the log once it leads.
    wait::until_mut("the quota takes effect", async || {
        client.get("/v1/limits").await.json()["quota_bytes"] == quota
    })
    .await;
    let live = async |client: &mut Client| -> u64 {
        let metrics = client.get("/metrics").await.text();
        let line = metrics.lines().find_map(|line| line.strip_prefix("coracle_state_bytes "));
        line.expect("the gauge").parse().unwrap()
    };
    let before = live(&mut client).await;
    client.put("/v1/kv/a", b"x").await;
    let one = live(&mut client).await - before;
    let room = text(quota - live(&mut client).await - one + 1);
    let over = client.put("/v1/kv/b", format!("{room}x").as_bytes()).await;
    assert_eq!((over.status, over.code().as_str()), (507, "quota_exceeded"));
    assert_eq!(client.put("/v1/kv/b", room.as_bytes()).await.status, 201);
    assert_eq!(live(&mut client).await, quota);
    assert_eq!(client.put("/v1/kv/b", format!("{room}x").as_bytes()).await.status, 507, "one byte more");
    assert_eq!(client.call("DELETE", "/v1/kv/a", &[], b"").await.status, 200, "what frees goes on");
}
