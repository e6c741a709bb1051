//! Tests that the server reports why something has ended when that change is only in the archive.

use serde_json::{Value, json};

use super::archived_changes::start_with_tail;
use crate::support::client::{Client, Frames};

/// Returns the first frame of a hold stream that has this type.
async fn frame_of_type(frames: &mut Frames, kind: &str) -> Value {
    loop {
        let frame = frames.frame().await;
        if frame["type"] == kind {
            return frame;
        }
    }
}

#[tokio::test]
async fn holds_report_why_they_were_lost() {
    let server = start_with_tail("0").await;
    let mut lock = Frames::open(server.address, "POST", "/v1/locks/a/acquire?hold=true&ttl=1m", &[]).await;
    frame_of_type(&mut lock, "acquired").await;
    server.expect(200, "DELETE", "/v1/locks/a?reason=stuck", "").await;
    let lost = frame_of_type(&mut lock, "lost").await;
    assert_eq!((&lost["reason"], &lost["detail"]), (&json!("broken"), &json!("stuck")));

    let mut session = Frames::open(server.address, "POST", "/v1/sessions?hold=true&ttl=1m", &[]).await;
    let opened = session.frame().await;
    server.expect(200, "DELETE", &format!("/v1/sessions/{}", opened["session"].as_str().unwrap()), "").await;
    assert_eq!(frame_of_type(&mut session, "lost").await["reason"], "session_closed");
}

#[tokio::test]
async fn an_ended_session_or_instance_differs_from_an_unknown_one() {
    let server = start_with_tail("0").await;
    let session = server.session().await;
    let path = format!("/v1/services/web/instances/web-1?session={session}");
    server.expect(201, "PUT", &path, r#"{"address":"10.0.0.7"}"#).await;
    server.expect(200, "DELETE", "/v1/services/web/instances/web-1", "").await;
    server.expect(200, "DELETE", &format!("/v1/sessions/{session}"), "").await;

    let mut client = Client::connect(server.address).await;
    for (id, code) in [(&*session, "session_expired"), ("00000000000000ff", "session_not_found")] {
        assert_eq!(client.get(&format!("/v1/sessions/{id}")).await.code(), code);
    }
    for (id, ended) in [("web-1", json!("deregistered")), ("web-2", Value::Null)] {
        let response =
            server.expect(404, "POST", &format!("/v1/services/web/instances/{id}/renew"), "").await;
        assert_eq!(response.json()["ended"], ended);
    }
}

#[tokio::test]
async fn a_gate_that_was_open_for_a_moment_lets_its_waiter_pass() {
    let server = start_with_tail("0").await;
    let before = server.state().0;
    server.expect(200, "POST", "/v1/barriers/gate/open", "").await;
    server.expect(200, "POST", "/v1/barriers/gate/close", "").await;
    server.expect(200, "POST", &format!("/v1/barriers/gate/await?wait=0s&after={before}"), "").await;
    let path = format!("/v1/barriers/gate/await?wait=0s&after={}", server.state().0);
    assert_eq!(
        Client::connect(server.address).await.call("POST", &path, &[], b"").await.code(),
        "barrier_waiting"
    );
}

#[tokio::test]
async fn a_waiter_learns_that_the_limit_was_lowered() {
    let server = start_with_tail("0").await;
    server.expect(201, "PUT", "/v1/semaphores/pool", r#"{"limit":3}"#).await;
    server.expect(200, "POST", "/v1/semaphores/pool/acquire?ttl=1h", "").await;
    let path = "/v1/semaphores/pool/acquire?permits=3&hold=true&ttl=1m";
    let mut waiter = Frames::open(server.address, "POST", path, &[]).await;
    assert_eq!(waiter.frame().await["type"], "waiting");
    server.expect(200, "PUT", "/v1/semaphores/pool", r#"{"limit":2}"#).await;
    assert_eq!(frame_of_type(&mut waiter, "lost").await["reason"], "limit_mismatch");
}
