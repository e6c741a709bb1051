//! Tests what queues and subscriptions tell a receiver about its deliveries: the time left, and lost receipts.

use std::time::Duration;

use coracle_api::Span;
use coracle_test_support::wait::TIMEOUT;
use serde_json::{Value, json};

use crate::support::client::{Client, Frames};
use crate::support::server::{TestServer, start};

const HOUR: Duration = Duration::from_hours(1);
/// Where to receive, and where to send.
const SOURCES: [(&str, &str); 2] =
    [("/v1/queues/q", "/v1/queues/q/messages"), ("/v1/topics/t/subscriptions/s", "/v1/topics/t/messages")];

/// Starts a server whose queue and subscription have a visibility timeout of an hour, and this many messages.
async fn start_with_messages(count: usize) -> (TestServer, Client) {
    let server = start(|_| {}).await;
    for (source, send) in SOURCES {
        server.expect(201, "PUT", source, r#"{"visibility":"1h"}"#).await;
        for _ in 0..count {
            server.expect(201, "POST", send, "job").await;
        }
    }
    let client = Client::connect(server.address).await;
    (server, client)
}

/// Returns the `valid_for` of the first item.
fn time_left(body: &Value) -> Option<Duration> {
    assert!(body["items"][0].is_object(), "{body}");
    Some(body["items"][0]["valid_for"].as_str()?.parse::<Span>().unwrap().as_duration())
}

#[track_caller]
fn assert_nearly(left: Option<Duration>, timeout: Duration) {
    assert!(left.is_some_and(|left| left <= timeout && left + TIMEOUT > timeout), "{left:?} of {timeout:?}");
}

fn receipt(body: &Value) -> &str {
    body["items"][0]["receipt"].as_str().unwrap()
}

#[tokio::test]
async fn deliveries_and_renewals_have_their_time_left() {
    let (server, mut client) = start_with_messages(3).await;
    for (source, _) in SOURCES {
        let received = client.post(&format!("{source}/receive"), b"").await.json();
        assert_nearly(time_left(&received), HOUR);
        let renew = format!("{source}/renew?receipt={}", receipt(&received));
        assert_nearly(time_left(&client.post(&format!("{renew}&visibility=2h"), b"").await.json()), 2 * HOUR);
        assert_nearly(time_left(&client.post(&renew, b"").await.json()), HOUR);

        let raw = client.post(&format!("{source}/receive?format=raw"), b"").await;
        assert_nearly(
            raw.header("coracle-valid-for").map(|it| it.parse::<Span>().unwrap().as_duration()),
            HOUR,
        );

        let path = format!("{source}/receive?hold=true&visibility=3h");
        let mut frames = Frames::open(server.address, "POST", &path, &[]).await;
        let delivered = loop {
            let frame = frames.frame().await;
            if frame["type"] == "delivered" {
                break frame;
            }
        };
        assert_nearly(time_left(&delivered), 3 * HOUR);
    }
}

#[tokio::test]
async fn a_replay_has_the_time_that_is_left_now() {
    let (_running, mut client) = start_with_messages(1).await;
    for (key, (source, _)) in SOURCES.iter().enumerate() {
        let receive = format!("{source}/receive?idempotency_key=receive{key}");
        let first = client.post(&receive, b"").await.json();
        let renew = format!("{source}/renew?receipt={}", receipt(&first));
        let replay =
            async { while time_left(&client.post(&receive, b"").await.json()) >= time_left(&first) {} };
        tokio::time::timeout(TIMEOUT, replay).await.expect("the time left decreases");

        let keyed_renew = format!("{renew}&idempotency_key=renew{key}");
        client.post(&keyed_renew, b"").await;
        client.post(&format!("{renew}&visibility=10m"), b"").await;
        for request in [&receive, &keyed_renew] {
            let replayed = client.post(request, b"").await;
            assert_eq!(replayed.header("idempotency-replayed"), Some("true"));
            assert_nearly(time_left(&replayed.json()), Duration::from_mins(10));
        }
        client.post(&format!("{source}/ack?receipt={}", receipt(&first)), b"").await;
        assert_eq!(time_left(&client.post(&keyed_renew, b"").await.json()), Some(Duration::ZERO));
    }
}

#[tokio::test]
async fn deliveries_without_a_timeout_have_no_time_left() {
    let (server, mut client) = start_with_messages(3).await;
    let session = server.session().await;
    for (source, _) in SOURCES {
        for how in [&*format!("session={session}"), "ack=true"] {
            assert_eq!(time_left(&client.post(&format!("{source}/receive?{how}"), b"").await.json()), None);
        }
    }
    let received = client.post(&format!("/v1/queues/q/receive?session={session}"), b"").await.json();
    let renewed =
        client.post(&format!("/v1/queues/q/renew?receipt={}", receipt(&received)), b"").await.json();
    assert_eq!((time_left(&renewed), &renewed["visibility"]), (None, &json!("1h")));
}

#[tokio::test]
async fn a_delivery_ends_with_its_session_even_if_it_has_time_left() {
    let (server, mut client) = start_with_messages(1).await;
    for (source, _) in SOURCES {
        let session = server.session().await;
        let received =
            client.post(&format!("{source}/receive?session={session}&visibility=9h"), b"").await.json();
        assert_nearly(time_left(&received), 9 * HOUR);
        server.expect(200, "DELETE", &format!("/v1/sessions/{session}"), "").await;
        let ack = client.post(&format!("{source}/ack?receipt={}", receipt(&received)), b"").await;
        assert_eq!(ack.code(), "receipt_stale");
    }
}

#[tokio::test]
async fn a_session_can_requeue_deliveries_whose_response_was_lost() {
    let (server, mut client) = start_with_messages(2).await;
    let session = server.session().await;
    let other = server.session().await;
    for (source, _) in SOURCES {
        let lost = client.post(&format!("{source}/receive?session={session}"), b"").await.json();
        client.post(&format!("{source}/receive?session={other}"), b"").await;
        let receipts = format!("{source}/receipts?session={session}");
        let found = client.get(&receipts).await;
        assert_eq!(found.json(), json!({ "receipts": [receipt(&lost)] }));

        assert_eq!(client.post(&format!("{source}/nack?count=false"), &found.body).await.status, 200);
        assert_eq!(client.get(&receipts).await.json(), json!({ "receipts": [] }));
        let again = client.post(&format!("{source}/receive"), b"").await.json();
        assert_eq!(again["items"][0]["deliveries"], 1);
    }
    let unknown = client.get(&format!("/v1/topics/t/subscriptions/none/receipts?session={session}")).await;
    assert_eq!(unknown.code(), "subscription_not_found");
    server.expect(200, "DELETE", &format!("/v1/sessions/{session}"), "").await;
    for (source, _) in SOURCES {
        assert_eq!(
            client.get(&format!("{source}/receipts?session={session}")).await.code(),
            "session_expired"
        );
    }
}
