//! Tests of durable subscriptions: their lag, and deliveries when their mode changes.

use coracle_recipes::topic::{self, SubscriptionName};
use coracle_test_support::wait;
use tokio::task::JoinHandle;

use crate::support::client::{Client, Frames};
use crate::support::server::{TestServer, start};

/// A list reports the same lag for each subscription as a single read, also on pages of past revisions.
#[tokio::test]
async fn a_list_reports_each_subscriptions_lag() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let items = vec![serde_json::json!({ "value": "x", "key": "mine" }); 300];
    let items = serde_json::to_vec(&serde_json::json!({ "items": items })).unwrap();
    for number in 0..8_u64 {
        client.post("/v1/topics/t/messages?batch=true", &items).await;
        let filter = if number.is_multiple_of(2) { "mine" } else { "yours" };
        let body = format!(r#"{{"filter":"{filter}"}}"#);
        client.put(&format!("/v1/topics/t/subscriptions/s{number}"), body.as_bytes()).await;
    }
    let lag = |info: &serde_json::Value| info["lag"].as_u64().unwrap();
    let expected = |number: u64| if number.is_multiple_of(2) { (7 - number) * 300 } else { 0 };
    let first = client.get("/v1/topics/t/subscriptions?limit=3").await.json();
    // What is published between two pages is on none of them.
    client.post("/v1/topics/t/messages?batch=true", &items).await;
    let cursor = first["next_cursor"].as_str().unwrap();
    let second = client.get(&format!("/v1/topics/t/subscriptions?limit=1000&cursor={cursor}")).await.json();
    let pages = [&first, &second].into_iter().flat_map(|page| page["items"].as_array().unwrap());
    let lags: Vec<u64> = pages.map(lag).collect();
    assert_eq!(lags, (0..8).map(expected).collect::<Vec<_>>());
    let one = client.get("/v1/topics/t/subscriptions/s2").await.json();
    assert_eq!((lag(&one), one.get("last_read")), (expected(2) + 300, None));
    client.post("/v1/topics/t/subscriptions/s2/receive", b"").await;
    assert!(client.get("/v1/topics/t/subscriptions/s2").await.json()["last_read"].is_string());
}

/// When a subscription becomes shared, the receivers that waited behind the first one are served.
#[tokio::test]
async fn sharing_a_subscription_serves_its_waiters() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let jobs = "/v1/topics/jobs/subscriptions/w";
    client.put(jobs, br#"{"mode":"exclusive"}"#).await;
    let session = client.post("/v1/sessions?ttl=1h", b"").await.json()["id"].as_str().unwrap().to_owned();
    client.post(&format!("{jobs}/receive?session={session}"), b"").await;
    let path = format!("{jobs}/receive?hold=true&ttl=30s");
    let mut held = Frames::open(server.address, "POST", &path, &[]).await;
    while held.next_non_progress().await["type"] != "waiting" {}
    client.put(jobs, br#"{"mode":"shared"}"#).await;
    client.post("/v1/topics/jobs/messages", b"hello").await;
    let delivered = loop {
        let frame = held.next_non_progress().await;
        if frame["type"] == "delivered" {
            break frame;
        }
    };
    assert_eq!(delivered["items"][0]["value"], "hello");
}

/// A clean shutdown of a worker does not count as a failed delivery of the messages that it had not started.
#[tokio::test]
async fn closing_a_stream_requeues_without_counting_a_delivery() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let jobs = "/v1/topics/jobs/subscriptions/w";
    client.put(jobs, br#"{"max_deliveries":2}"#).await;
    client.post("/v1/topics/jobs/messages", b"slow").await;
    for _ in 0..4 {
        let session = client.post("/v1/sessions?ttl=1h", b"").await.json()["id"].as_str().unwrap().to_owned();
        let got = client.post(&format!("{jobs}/receive?session={session}"), b"").await.json();
        assert_eq!(got["items"][0]["deliveries"], 1, "{got}");
        assert_eq!(client.call("DELETE", &format!("/v1/sessions/{session}"), &[], b"").await.status, 200);
    }
}

/// Receives with a long wait in another task, and returns the response.
fn wait_for_message(server: &TestServer, subscription: &'static str) -> JoinHandle<serde_json::Value> {
    let address = server.address;
    tokio::spawn(async move {
        Client::connect(address).await.post(&format!("{subscription}/receive?wait=5m"), b"").await.json()
    })
}

#[tokio::test]
async fn a_waiting_receiver_follows_a_change_of_its_filter() {
    let server = start(|_| {}).await;
    let subscription = "/v1/topics/t/subscriptions/s";
    server.expect(201, "PUT", subscription, r#"{"filter":"ann"}"#).await;
    let received = wait_for_message(&server, subscription);
    server.until_parked(1).await;
    server.expect(200, "PUT", subscription, r#"{"filter":"bob.*"}"#).await;
    server.expect(201, "POST", "/v1/topics/t/messages?key=bob.1", "hello").await;
    assert_eq!(received.await.unwrap()["items"][0]["value"], "hello");
}

/// Otherwise retention would overtake the cursor, and the subscription would report a gap of unrelated messages.
#[tokio::test]
async fn a_waiting_receiver_keeps_its_cursor_ahead_of_retention() {
    let server = start(|_| {}).await;
    let subscription = "/v1/topics/t/subscriptions/s";
    server.expect(201, "PUT", subscription, r#"{"filter":"ann"}"#).await;
    let received = wait_for_message(&server, subscription);
    server.until_parked(1).await;
    let items = vec![serde_json::json!({ "value": "x", "key": "bob" }); 600];
    let items = serde_json::json!({ "items": items }).to_string();
    for _ in 0..2 {
        server.expect(201, "POST", "/v1/topics/t/messages?batch=true", items.clone()).await;
    }
    let name = SubscriptionName { subject: "t".into(), name: "s".into() };
    let cursor = || server.node().read(|store| topic::subscription(store.view(), &name).unwrap().cursor.seq);
    wait::until("the cursor passes the unrelated messages", async || {
        if cursor() >= 1_200 {
            return Ok(());
        }
        server.expect(201, "POST", "/v1/topics/t/messages?key=bob", "x").await;
        Err(format!("it is at {}", cursor()))
    })
    .await;
    server.expect(201, "POST", "/v1/topics/t/messages?key=ann", "hello").await;
    assert_eq!(received.await.unwrap()["items"][0]["value"], "hello");
}

/// Otherwise a frozen exclusive consumer would delay the takeover by another TTL.
#[tokio::test]
async fn a_late_delivery_does_not_renew_the_session_of_a_detached_receive() {
    let server = start(|_| {}).await;
    let jobs = "/v1/topics/jobs/subscriptions/w";
    server.expect(201, "PUT", jobs, r#"{"mode":"exclusive"}"#).await;
    let session = server.expect(201, "POST", "/v1/sessions?ttl=1h", "").await.json()["id"].take();
    let receive = format!("{jobs}/receive?session={}&detach=true&wait=1m", session.as_str().unwrap());

    let silence = std::time::Duration::from_secs(3);
    let publish = async {
        wait::until("the receive waits", async || {
            server.expect(200, "GET", jobs, "").await.json()["consumer"] == session
        })
        .await;
        tokio::time::sleep(silence).await;
        server.expect(201, "POST", "/v1/topics/jobs/messages", "x").await
    };
    let (received, _) = tokio::join!(server.expect(200, "POST", &receive, ""), publish);

    let valid_for: coracle_api::Span = serde_json::from_value(received.json()["valid_for"].take()).unwrap();
    assert!(valid_for.as_duration() + silence / 2 < std::time::Duration::from_hours(1), "{valid_for}");
}
