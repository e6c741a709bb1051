//! Tests that clients with a valid token file survive key rotation, and that failures to load keys are visible and back off.

use std::time::{Duration, Instant};

use coracle_test_support::wait;

use super::issuer::{Issuer, Key, USER, now};
use super::{logs, me, prints, restart, run, settled, start};
use crate::supervisor::fixture::Scene;

async fn metric(fixture: &Scene, name: &str) -> u64 {
    let admin = format!("Bearer {}", fixture.read("admin.token").trim());
    let text = fixture.cluster.nodes[0]
        .http()
        .get("/metrics")
        .header("authorization", &admin)
        .expect(200)
        .await
        .text();
    text.lines().find_map(|line| line.strip_prefix(&format!("coracle_{name} "))).expect(name).parse().unwrap()
}

/// Repeats a request for 10 seconds, and returns how often the node has fetched the keys.
async fn fetches_caused_by(fixture: &Scene, issuer: &Issuer, token: &str) -> usize {
    issuer.state().requests = 0;
    let start = Instant::now();
    while start.elapsed() < Duration::from_secs(10) {
        me(fixture, token).send().await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    issuer.state().requests
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_survives_a_new_key_with_the_same_id_and_the_return_of_the_old_one() {
    let (fixture, issuer, first) = start().await;
    run(&fixture, &format!("echo {} >t; admin queue send a ready", first.token()));
    let _worker = fixture.start("coracle --token-file t queue work a -- cat >worker");
    fixture.has("worker", "ready").await;
    for (key, message) in [(&Key::new("first"), "replaced"), (&first, "restored")] {
        issuer.state().keys = vec![key.jwk()];
        let token = key.token();
        run(&fixture, &format!("echo {token} >new; mv new t"));
        assert!(settled(&fixture, &token).await.contains(USER));
        run(&fixture, &format!("admin queue send a {message}"));
        fixture.has("worker", message).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn outdated_tokens_get_401_while_the_issuer_is_down() {
    let (mut fixture, issuer, old) = start().await;
    let new = Key::new("second");
    issuer.state().keys = vec![new.jwk()];
    assert!(settled(&fixture, &new.token()).await.contains(USER));
    issuer.state().is_down = true;
    for is_restarted in [false, true] {
        if is_restarted {
            restart(&mut fixture).await;
        }
        me(&fixture, &Key::new("unknown").token_with("exp", now() - 1)).expect(401).await;
        me(&fixture, &old.token()).expect(401).await;
        // These may be valid.
        me(&fixture, &Key::new("unknown").token()).expect(503).await;
        me(&fixture, &Key::new("second").token()).expect(503).await;
        me(&fixture, &new.token()).expect(200).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_token_causes_few_fetches() {
    let (fixture, issuer, _) = start().await;
    let unknown = Key::new("unknown");
    assert!(fetches_caused_by(&fixture, &issuer, &unknown.token_with("exp", now() - 1)).await <= 1);
    assert!(fetches_caused_by(&fixture, &issuer, &unknown.token()).await <= 6);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_issuer_is_reported_and_fetched_with_backoff() {
    let (fixture, issuer, _) = start().await;
    assert!(metric(&fixture, "jwt_keys_last_success_timestamp_seconds").await > now() - 3600);
    assert_eq!(metric(&fixture, "jwt_keys_failing").await, 0);
    issuer.state().is_down = true;
    assert!(fetches_caused_by(&fixture, &issuer, &Key::new("unknown").token()).await <= 5);
    logs(&fixture, "cannot load the JWT issuer's keys").await;
    assert_eq!(metric(&fixture, "jwt_keys_failing").await, 1);
    assert!(metric(&fixture, "jwt_keys_failures_total").await > 0);
    prints(
        &fixture,
        &[
            ("admin summary -o json || true", "…jwt_keys…cannot load the JWT issuer's keys…"),
            ("admin cluster health 2>&1", "…JWT keys cannot be loaded…"),
        ],
    );
    issuer.state().is_down = false;
    wait::until("the node loads the keys unasked", || async {
        (metric(&fixture, "jwt_keys_failing").await == 0).then_some(()).ok_or("failing")
    })
    .await;
}
