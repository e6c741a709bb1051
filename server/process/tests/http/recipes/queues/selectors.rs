//! Tests that a list, a count, a purge, an expedite and a redrive select the same messages.

use serde_json::{Value, json};

use super::{call, column, get, post, send, settle_next};
use crate::support::client::Client;
use crate::support::server::{TestServer, start};

async fn values(server: &TestServer, query: &str) -> Vec<String> {
    let mut values = column(&get(server, &format!("q/messages?{query}")).await, "value");
    values.sort();
    values
}

async fn send_many(server: &TestServer, thousands: usize, item: impl Fn(usize) -> Value) {
    for _ in 0..thousands {
        let items: Vec<_> = (0..1000).map(&item).collect();
        call(server, 201, "POST", "q/batch", json!({ "items": items }).to_string()).await;
    }
}

/// Each tenant has a dead letter, a message in backoff, one blocked behind that, and a reminder.
async fn two_tenants() -> TestServer {
    let server = start(|_| {}).await;
    for group in ["a", "b"] {
        send(&server, &format!("group={group}"), format!("{group} dead")).await;
        settle_next(&server, "nack?fatal=true").await;
        send(&server, &format!("group={group}&dedup_id={group}-1"), format!("{group} retry")).await;
        settle_next(&server, "nack?delay=1h").await;
        send(&server, &format!("group={group}"), format!("{group} blocked")).await;
        send(&server, &format!("group={group}&delay=7d"), format!("{group} reminder")).await;
    }
    server
}

#[tokio::test]
async fn a_purge_removes_what_a_list_and_a_count_show() {
    let cases: [(&str, &[&str]); 7] = [
        ("group=a", &["a blocked", "a reminder", "a retry"]),
        ("waiting_for=retry", &["a retry", "b retry"]),
        ("waiting_for=delay&group=b", &["b reminder"]),
        ("state=blocked", &["a blocked", "b blocked"]),
        ("state=dead&group=b", &["b dead"]),
        ("dedup_id=a-1", &["a retry"]),
        ("contains=REMIND&state=ready", &[]),
    ];
    for (selector, expected) in cases {
        let server = two_tenants().await;
        let all = async || [values(&server, "").await, values(&server, "state=dead").await].concat();
        let mut remaining = all().await;
        remaining.retain(|value| !expected.contains(&value.as_str()));

        assert_eq!(values(&server, selector).await, expected, "{selector}");
        assert_eq!(get(&server, &format!("q/count?{selector}")).await["count"], expected.len(), "{selector}");
        assert_eq!(
            post(&server, &format!("q/purge?{selector}")).await["count"],
            expected.len(),
            "{selector}"
        );
        assert_eq!(all().await, remaining, "{selector}");
        server.stop().await;
    }
}

#[tokio::test]
async fn backoffs_end_without_releasing_reminders() {
    let server = two_tenants().await;
    assert_eq!(post(&server, "q/expedite?waiting_for=retry").await["count"], 2);
    assert_eq!(values(&server, "state=ready").await, ["a retry", "b retry"]);
    assert_eq!(values(&server, "state=delayed").await, ["a reminder", "b reminder"]);
}

#[tokio::test]
async fn one_tenants_dead_letters_are_redriven() {
    let server = two_tenants().await;
    assert_eq!(post(&server, "q/redrive?group=a").await["count"], 1);
    assert_eq!(values(&server, "state=dead").await, ["b dead"]);
    assert_eq!(post(&server, "q.dead/redrive?contains=dead&to=other").await["count"], 1);
    assert_eq!(get(&server, "other").await["ready"], 1);
}

#[tokio::test]
async fn an_action_leaves_alone_what_its_count_did_not_include() {
    let server = start(|_| {}).await;
    for (value, verb) in [("dead", "nack?fatal=true"), ("failed", "nack?delay=1h")] {
        send(&server, "", value).await;
        settle_next(&server, verb).await;
    }
    send(&server, "", "fails later").await;
    send(&server, "", "dies later").await;
    let until = get(&server, "q/count").await["revision"].clone();

    settle_next(&server, "nack?delay=1h").await;
    settle_next(&server, "nack?fatal=true").await;
    send(&server, "delay=1h", "new").await;

    assert_eq!(post(&server, &format!("q/expedite?until={until}")).await["count"], 1);
    settle_next(&server, "nack?delay=1h").await;
    assert_eq!(post(&server, &format!("q/purge?waiting_for=retry&until={until}")).await["count"], 0);
    assert_eq!(post(&server, &format!("q/redrive?until={until}")).await["count"], 1);
    assert_eq!(post(&server, &format!("q/purge?until={until}")).await["count"], 2);
    assert_eq!(values(&server, "").await, ["dead", "new"]);
    assert_eq!(values(&server, "state=dead").await, ["dies later"]);
}

#[tokio::test]
async fn a_purge_leaves_alone_what_began_to_match_after_its_count() {
    let cases = [
        ("waiting_for=max_in_flight", "", "receive"),
        ("waiting_for=group_concurrency", "group=g", "receive"),
        ("waiting_for=paused", "", "close"),
        ("contains=timeout", "", "nack"),
    ];
    for (selector, options, change) in cases {
        let server = start(|_| {}).await;
        call(&server, 201, "PUT", "q", r#"{"max_in_flight":1}"#).await;
        for _ in 0..3 {
            send(&server, options, "x").await;
        }
        let until = get(&server, &format!("q/count?{selector}")).await["revision"].clone();
        let repeatable = format!("q/purge?{selector}&idempotency_key=once");
        let first = post(&server, &repeatable).await;

        if change == "nack" {
            settle_next(&server, "nack?reason=timeout").await;
        } else {
            post(&server, &format!("q/{change}")).await;
        }
        assert_ne!(get(&server, &format!("q/count?{selector}")).await["count"], 0, "{selector}");
        assert_eq!(
            post(&server, &format!("q/purge?{selector}&until={until}")).await["count"],
            0,
            "{selector}"
        );
        assert_eq!(post(&server, &repeatable).await, first, "{selector}");
        assert_eq!(get(&server, "q").await["length"], 3, "{selector}");
        server.stop().await;
    }
}

#[tokio::test]
async fn a_purge_of_dead_letters_keeps_those_of_other_queues() {
    let server = start(|_| {}).await;
    call(&server, 201, "PUT", "q", r#"{"dead_letter":"other.dead"}"#).await;
    send(&server, "", "own").await;
    settle_next(&server, "nack?fatal=true").await;
    call(&server, 201, "POST", "other/messages", "foreign").await;
    let receipt = column(&post(&server, "other/receive").await, "receipt").remove(0);
    post(&server, &format!("other/nack?fatal=true&receipt={receipt}")).await;

    assert_eq!(post(&server, "q/purge?state=dead").await["count"], 1);
    assert_eq!(values(&server, "state=dead").await, ["foreign"]);
}

#[tokio::test]
async fn a_purge_keeps_messages_in_flight_unless_asked() {
    let server = start(|_| {}).await;
    for value in ["running", "waiting"] {
        send(&server, "group=a", value).await;
    }
    post(&server, "q/receive?visibility=1h").await;

    let counted = get(&server, "q/count?group=a").await;
    assert_eq!((&counted["count"], &counted["in_flight"]), (&json!(2), &json!(1)));
    assert_eq!(post(&server, "q/purge?group=a").await["count"], 1);
    assert_eq!(values(&server, "").await, ["running"]);
    assert_eq!(post(&server, "q/purge?group=a&in_flight=true").await["count"], 1);
}

#[tokio::test]
async fn a_long_queue_is_counted_in_parts_and_purged_in_few_entries() {
    let server = start(|_| {}).await;
    let group = |n: usize| if n.is_multiple_of(5) { "noisy".to_owned() } else { format!("t{}", n % 50) };
    send_many(&server, 11, |n| json!({ "value": "x", "group": group(n) })).await;

    let first = get(&server, "q/count").await;
    assert_eq!(
        (&first["count"], &first["groups"][0]),
        (&json!(10_000), &json!({ "name": "noisy", "count": 2000 }))
    );
    send(&server, "group=noisy", "later").await;
    let cursor = first["next_cursor"].as_str().unwrap();
    call(&server, 400, "GET", &format!("q/count?group=noisy&cursor={cursor}"), "").await;
    let second = get(&server, &format!("q/count?cursor={cursor}")).await;
    assert_eq!((&second["count"], &second["revision"]), (&json!(1000), &first["revision"]));
    assert_eq!(second.get("next_cursor"), None);

    let before = server.state().0;
    let done = post(&server, "q/purge?group=noisy&idempotency_key=once").await;
    assert_eq!(done["count"], 2201);
    assert!((3..10).contains(&(server.state().0.0 - before.0)));

    send(&server, "group=noisy", "stays").await;
    assert_eq!(post(&server, "q/purge?group=noisy&idempotency_key=once").await, done);
    assert_eq!(get(&server, "q").await["length"], 8801);
}

#[tokio::test]
async fn expediting_one_message_of_a_group_takes_one_entry() {
    let server = start(|_| {}).await;
    send_many(&server, 3, |n| json!({ "value": "x", "group": n.to_string(), "delay": "1h" })).await;
    let last = send(&server, "group=own&delay=1h", "x").await;

    let applied = || server.node().status().applied;
    let before = applied();
    assert_eq!(post(&server, &format!("q/expedite?id={last}")).await["count"], 1);
    assert_eq!(applied(), before + 1);
}

#[tokio::test]
async fn an_empty_or_contradictory_filter_changes_nothing() {
    let server = two_tenants().await;
    let before = server.state();
    for action in ["purge", "expedite", "redrive"] {
        for filter in
            ["group=", "dedup_id=", "contains=", "waiting_for=", "state=", "until=", "id=1-0&group=a"]
        {
            call(&server, 400, "POST", &format!("q/{action}?{filter}"), "").await;
        }
    }
    assert_eq!(server.state(), before);
}

#[tokio::test]
async fn a_job_is_found_by_its_trace_and_later_by_its_group_or_dedup_id() {
    let server = start(|_| {}).await;
    let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
    let header = format!("00-{trace}-00f067aa0ba902b7-01");
    let mut client = Client::connect(server.address).await;
    let target = "/v1/queues/q/messages?group=ann&dedup_id=order-77";
    let id = client.call("POST", target, &[("traceparent", &header)], b"wanted").await.json()["id"].clone();
    send(&server, "group=bob&dedup_id=order-78", "other").await;
    assert_eq!(values(&server, &format!("contains={trace}")).await, ["wanted"]);

    settle_next(&server, "ack").await;
    for item in ["ann", "order-77"] {
        let path = format!("/v1/history?family=queues&name=q&item={item}");
        let events = server.expect(200, "GET", &path, "").await.json();
        assert_eq!(column(&events, "op"), ["removed", "sent"]);
        let removed = &events["items"][0];
        assert_eq!((&removed["item"], &removed["cause"]), (&id, &json!("acked")));
        assert_eq!(removed["origin"], json!({ "group": "ann", "dedup_id": "order-77" }));
    }
}

#[tokio::test]
async fn jobs_that_fail_together_return_at_different_times() {
    let server = start(|_| {}).await;
    call(&server, 201, "PUT", "q", r#"{"retry":{"min":"1h","max":"1d"}}"#).await;
    call(&server, 201, "POST", "q/batch", json!({ "items": vec![json!({ "value": "x" }); 50] }).to_string())
        .await;
    let receipts = column(&post(&server, "q/receive?max=50").await, "receipt");
    call(&server, 200, "POST", "q/nack", json!({ "receipts": receipts }).to_string()).await;

    let due = std::collections::BTreeSet::from_iter(column(&get(&server, "q/messages").await, "until"));
    assert!(due.len() > 45, "{due:?}");
}
