//! Tests that renewals outlast a silent node and a blocked runtime.

use std::time::Duration;

use coracle_client::{Coracle, Instance, RegistrationState, SessionState};
use coracle_test_support::wait;
use futures::StreamExt;

use crate::fake::{Fake, Reply, Request};
use crate::sessions::ID;

/// Answers with a TTL or visibility timeout of six seconds for everything.
fn answer(request: &Request) -> Reply {
    let session =
        format!(r#"{{"id":"{ID}","ttl":"6s","valid_for":"6s","state":"active","holds":[],"revision":1}}"#);
    let body = match request.target.split('/').nth(2) {
        Some("services") => {
            r#"{"id":"a","generation":7,"address":"h","weight":100,"status":"passing","liveness":"ttl","registered":"2026-11-22T05:40:11Z","valid_for":"6s","revision":9}"#
        }
        Some("queues") => {
            r#"{"items":[{"id":"7-0","receipt":"r","ok":true,"value":"x","content_type":"text/plain","deliveries":1,"sent":"2026-11-22T05:40:11Z","since":"2026-11-22T05:40:11Z","until":"2026-11-22T05:40:17Z"}],"revision":9}"#
        }
        _ => &session,
    };
    Reply::json(200, body)
}

/// Returns a client whose first node ignores renewals, and a future that waits for two renewals at the second node.
async fn start() -> (Coracle, impl Future<Output = ()>) {
    let silent =
        Fake::start(|request| if request.target.contains("/renew") { Reply::Hang } else { answer(request) })
            .await;
    let healthy = Fake::start(answer).await;
    let client = Coracle::builder().endpoints([&silent.url, &healthy.url]).build().unwrap();
    (client, async move {
        wait::until("it is renewed elsewhere", async || healthy.seen().len() >= 2).await;
        drop(silent);
    })
}

#[tokio::test]
async fn a_silent_node_does_not_suspend_a_session() {
    let (client, renewed) = start().await;
    let session = client.session().open().await.unwrap();
    let states: Vec<_> = session.states().take_until(renewed).collect().await;
    assert_eq!(states, [SessionState::Active]);
}

#[tokio::test]
async fn a_silent_node_does_not_suspend_a_registration() {
    let (client, renewed) = start().await;
    let instance = Instance::new("h", 80).ttl(Duration::from_secs(6));
    let registration = client.service("s").register(instance).await.unwrap();
    let states: Vec<_> = registration.states().take_until(renewed).collect().await;
    assert_eq!(states, [RegistrationState::Registered]);
}

#[tokio::test]
async fn a_silent_node_does_not_cost_a_job() {
    let (client, renewed) = start().await;
    let job = client.queue("q").receive().await.unwrap().remove(0);
    tokio::select! {
        reason = job.lost() => panic!("lost: {reason:?}"),
        () = renewed => {}
    }
}

#[test]
fn a_blocked_runtime_does_not_cost_a_session() {
    let server_runtime = tokio::runtime::Runtime::new().unwrap();
    let server = server_runtime.block_on(Fake::start_in_real_time(answer));
    let client = Coracle::builder().endpoints([&server.url]).build().unwrap();

    let application = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let session = application.block_on(client.session().open()).unwrap();
    // Nothing drives the application's runtime from here on. The fourth renewal is due after the first TTL.
    server_runtime.block_on(wait::for_count("requests", 5, || server.seen().len()));
    assert_eq!(session.state(), SessionState::Active);
}
