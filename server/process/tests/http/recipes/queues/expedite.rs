//! Tests ending the delays and backoffs of messages early.

use serde_json::json;

use super::{call, column, get, post, send, settle_next};
use crate::support::server::start;

#[tokio::test]
async fn a_message_in_backoff_runs_before_the_rest_of_its_group() {
    let server = start(|_| {}).await;
    let first = send(&server, "group=g", "first").await;
    let second = send(&server, "group=g", "second").await;
    send(&server, "delay=1h", "later").await;
    settle_next(&server, "nack?delay=1h").await;

    assert_eq!(post(&server, &format!("q/expedite?id={second}")).await["count"], 0);
    call(&server, 400, "POST", "q/expedite?id=", "").await;
    assert_eq!(post(&server, "q/redrive").await["count"], 0);
    assert_eq!(post(&server, &format!("q/expedite?id={first}")).await["count"], 1);

    let received = post(&server, "q/receive?max=10").await;
    assert_eq!(column(&received, "id"), [first]);
    assert_eq!(received["items"][0]["deliveries"], 2);
}

#[tokio::test]
async fn a_message_takes_along_those_of_its_group_that_it_would_overtake() {
    let server = start(|_| {}).await;
    let first = send(&server, "group=g&delay=1h", "first").await;
    for query in ["group=g&delay=2h", "group=other&delay=1h", "delay=1h"] {
        send(&server, query, "stays").await;
    }
    let wanted = send(&server, "group=g&delay=1h", "wanted").await;
    send(&server, "group=g&delay=1h", "stays").await;

    assert_eq!(post(&server, &format!("q/expedite?id={wanted}")).await["count"], 2);
    assert_eq!(column(&post(&server, "q/receive?max=10&ack=true").await, "id")[0], first);
    assert_eq!(get(&server, "q").await["delayed"], 4);
}

#[tokio::test]
async fn all_messages_are_expedited_in_several_entries() {
    let server = start(|_| {}).await;
    let messages: Vec<_> =
        (0..1000).map(|n| json!({"value": n.to_string(), "group": "g", "delay": "1h"})).collect();
    call(&server, 201, "POST", "q/messages?batch=true", json!({"items": messages}).to_string()).await;
    send(&server, "delay=1m&group=g", "last").await;

    let done = post(&server, "q/expedite?idempotency_key=once").await;
    assert_eq!(done["count"], 1001);
    assert_eq!(get(&server, "q").await["delayed"], 0);
    assert_eq!(column(&post(&server, "q/receive?max=10").await, "value"), ["0"]);

    send(&server, "delay=1h", "new").await;
    assert_eq!(post(&server, "q/expedite?idempotency_key=once").await, done);
    assert_eq!(get(&server, "q").await["delayed"], 1);
}
