//! Tests the Rust client against a real node, with claims that share a session or are abandoned, broken or dropped in
//! unusual contexts.

use std::time::Duration;

use coracle_client::api::{ErrorCode, SubscriptionSpec};
use coracle_client::{Acquire, Coracle, Error, LossReason, Session};
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use futures::FutureExt;
use serde_json::json;
use tokio::time::timeout;

/// A ttl so long that nothing expires or is renewed during a test.
const LONG: Duration = Duration::from_hours(1);

async fn start() -> (Cluster, Coracle, Session) {
    let cluster = Cluster::start(1).await;
    let client = Coracle::connect([cluster.nodes[0].url()]).await.unwrap();
    let session = client.session().ttl(LONG).open().await.unwrap();
    (cluster, client, session)
}

/// Returns a lock, a semaphore and an election claim, all on the name `x`.
fn claims(client: &Coracle) -> [Acquire; 3] {
    [client.lock("x"), client.semaphore("x").limit(1), client.election("x").campaign("me")]
        .map(|claim| claim.ttl(LONG))
}

/// Waits until the session has the given numbers of holds and of wait queue positions.
async fn has(client: &Coracle, session: &Session, counts: (usize, usize)) {
    wait::until("the session has the expected holds and waits", || async {
        let info = client.sessions().show(session.id()).await.unwrap();
        if (info.holds.len(), info.waits.len()) == counts { Ok(()) } else { Err(format!("{info:?}")) }
    })
    .await;
}

/// Drops `call`, which must still be waiting, when `moment` completes.
async fn give_up(call: impl Future, moment: impl Future) {
    tokio::select! {
        _ = call => panic!("the call must still be waiting"),
        _ = moment => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_claim_keeps_the_existing_hold_of_its_session() {
    let (_cluster, client, session) = start().await;
    let lock = client.lock("x").session(&session);
    let held = lock.clone().acquire().await.unwrap();
    assert_eq!(lock.shared().acquire().await.unwrap_err().error_code(), Some(ErrorCode::WouldDeadlock));
    held.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_claim_keeps_the_existing_hold_of_its_session() {
    let (_cluster, client, session) = start().await;
    for claim in claims(&client).map(|claim| claim.session(&session)) {
        let held = claim.clone().acquire().await.unwrap();
        drop(claim.clone().acquire().now_or_never());
        for ms in 0..3 {
            drop(timeout(Duration::from_millis(ms), claim.clone().acquire()).await);
        }
        let again = claim.acquire().await.unwrap();
        assert_eq!(again.token(), held.token());
        again.release().await.unwrap();
        held.release().await.unwrap();
        has(&client, &session, (0, 0)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_guard_does_not_end_the_next_hold() {
    let (_cluster, client, session) = start().await;
    for claim in claims(&client).into_iter().flat_map(|own| [own.clone().session(&session), own]) {
        for _ in 0..3 {
            drop(claim.clone().acquire().await.unwrap());
            claim.clone().acquire().await.unwrap().release().await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_wait_keeps_neither_position_nor_grant() {
    let (_cluster, client, session) = start().await;
    let locks = client.locks();
    let both = json!({"items": [{"name": "x"}, {"name": "y"}]});
    let both = serde_json::from_value(both).unwrap();
    for (count, is_granted) in [(1, false), (1, true), (2, false), (2, true)] {
        let other = client.lock("x").acquire().await.unwrap();
        let mut call = match count {
            1 => client.lock("x").session(&session).wait(LONG).acquire().map(drop).boxed(),
            _ => locks.acquire_all(session.id(), &both, TIMEOUT).map(drop).boxed(),
        };
        give_up(&mut call, has(&client, &session, (0, count))).await;
        if is_granted {
            other.release().await.unwrap();
            has(&client, &session, (count, 0)).await;
        }
        drop(call);
        has(&client, &session, (0, 0)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_barrier_entry_can_be_repeated_immediately() {
    let (cluster, client, session) = start().await;
    cluster.nodes[0].http().put("/v1/barriers/b", r#"{"kind":"cyclic","parties":2}"#).send().await.unwrap();
    let barrier = client.barrier("b");
    let waits_after = async |generation| {
        let fetch_state = || async {
            let info = cluster.nodes[0].http().get("/v1/barriers/b").expect(200).await;
            let now = info.number("generation");
            if info.number("waiting") == 1 && now > generation { Ok(now) } else { Err(info.text()) }
        };
        wait::until("a client is waiting", fetch_state).await
    };
    let enter = barrier.enter("a").wait(LONG);
    for enter in [enter.clone(), enter.clone().session(&session), enter.ttl(LONG)] {
        let mut first = 0;
        Box::pin(give_up(enter.clone().wait_for_all(), async { first = waits_after(0).await })).await;
        let last = waits_after(first).then(|_| barrier.enter("b").wait_for_all());
        tokio::try_join!(enter.wait_for_all(), last).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn broken_lock_is_reported_on_release_and_to_listeners() {
    let (_cluster, client, session) = start().await;
    for lock in [client.lock("x").ttl(LONG), client.lock("x").session(&session)] {
        let held = lock.clone().acquire().await.unwrap();
        client.locks().break_holds("x", "test").await.unwrap();
        assert!(matches!(held.release().await, Err(Error::ClaimLost { .. })));

        let held = lock.acquire().await.unwrap();
        // By then a long poll is usually waiting. The client must notice the break either way.
        give_up(held.lost(), tokio::time::sleep(Duration::from_millis(1200))).await;
        client.locks().break_holds("x", "test").await.unwrap();
        assert_eq!(timeout(TIMEOUT, held.lost()).await, Ok(LossReason::Revoked));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_group_member_does_not_rejoin() {
    let (_cluster, client, _) = start().await;
    let group = client.group("crew");
    let _other = group.join("other").start().await.unwrap();
    for reports in [false, true] {
        let member = group.join("w").ttl(LONG).start().await.unwrap();
        group.remove("w").await.unwrap();
        if reports {
            member.report(50);
        }
        timeout(TIMEOUT, member.removed()).await.expect("it is told");
        assert_eq!(group.show().await.unwrap().size, 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wait_for_a_job_is_no_part_of_its_visibility() {
    let (_cluster, client, _) = start().await;
    let queue = client.queue("q");
    let visibility = Duration::from_secs(4);
    let send = tokio::time::sleep(visibility).then(|()| queue.send("x").into_future());
    let receive = queue.receive().visibility(visibility).wait(LONG).into_future();
    let job = tokio::try_join!(receive, send).unwrap().0.remove(0);
    give_up(job.lost(), tokio::time::sleep(visibility / 2)).await;
    job.ack().await.unwrap();
}

#[tokio::test]
async fn a_consumer_whose_calls_are_dropped_gets_each_message_once() {
    let (_cluster, client, _) = start().await;
    let topic = client.topic("t");
    let subscription = client.topic("t").subscription("s");
    subscription.declare(&SubscriptionSpec::default()).await.unwrap();
    let mut consume = subscription.receive().visibility(LONG).consume();
    for (number, text) in ["a", "b", "c"].into_iter().enumerate() {
        topic.publish(text).await.unwrap();
        assert!(number == 0 || consume.next().now_or_never().is_none());
        let delivery = timeout(TIMEOUT, consume.next()).await.unwrap().unwrap();
        assert_eq!((delivery.bytes(), delivery.deliveries()), (text.as_bytes(), 1));
        consume.done(delivery);
    }
    consume.flush().await.unwrap();
    assert_eq!(subscription.info().await.unwrap().in_flight, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guard_that_is_dropped_outside_of_a_runtime_is_released() {
    let (_cluster, client, session) = start().await;
    let held = client.lock("x").session(&session).acquire().await.unwrap();
    std::thread::spawn(move || drop(held)).join().unwrap();
    has(&client, &session, (0, 0)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guard_is_released_when_its_runtime_ends() {
    use tokio::runtime::Builder;
    let (cluster, client, _) = start().await;
    for (mut builder, outlives) in [
        (Builder::new_current_thread(), false),
        (Builder::new_multi_thread(), false),
        (Builder::new_multi_thread(), true),
    ] {
        let own = Coracle::builder().endpoints([cluster.nodes[0].url()]).build().unwrap();
        let main = async move { outlives.then_some(own.lock("x").ttl(LONG).acquire().await.unwrap()) };
        let program = move || builder.enable_all().build().unwrap().block_on(main);
        drop(std::thread::spawn(program).join().unwrap());
        client.lock("x").wait(TIMEOUT).acquire().await.unwrap().release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peek_continues_after_a_page_of_large_messages() {
    // A page of this size can take a slow machine longer than the default timeouts, and each retry starts over.
    let cluster = Cluster::start_with(1, &["--request-timeout", "1m"]).await;
    let http = cluster.nodes[0].http();
    let client =
        Coracle::builder().endpoints([http.base()]).attempt_timeout(wait::TIMEOUT).deadline(wait::TIMEOUT);
    for _ in 0..12 {
        http.post("/v1/queues/q/messages", vec![b'x'; 1_000_000]).timeout(wait::TIMEOUT).expect(201).await;
    }
    let first = http.get("/v1/queues/q/messages?limit=11").timeout(wait::TIMEOUT).expect(200).await;
    assert!(first.array("items").len() < 11, "one page has all messages");
    assert_eq!(client.build().unwrap().queue("q").peek(None, 11).await.unwrap().len(), 11);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_is_nested_in_a_run_block_unless_another_task_acquires_it() {
    let (_cluster, client, other) = start().await;
    let outer = client.lock("a").ttl(LONG).acquire().await.unwrap();
    let held = client.lock("b").session(&other).acquire().await.unwrap();
    let rival = tokio::spawn(client.lock("a").session(&other).wait(LONG).acquire());
    has(&client, &other, (1, 1)).await;
    let inner = || client.lock("b").wait(Duration::from_millis(100)).acquire();
    let block = async |_| Ok::<_, Error>((inner().await, tokio::spawn(inner()).await.unwrap()));
    let (nested, independent) = outer.run(block).await.unwrap();
    assert_eq!(nested.unwrap_err().error_code(), Some(ErrorCode::WouldDeadlock));
    assert!(matches!(independent, Err(Error::NotAcquired { .. })), "{independent:?}");
    rival.abort();
    drop(held);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broadcast_is_received_once_per_generation() {
    let (cluster, client, _) = start().await;
    let config = r#"{"kind":"barrier","barrier":{"size":1,"delivery":"broadcast"}}"#;
    cluster.nodes[0].http().put("/v1/queues/q", config).expect(201).await;
    let queue = client.queue("q");
    queue.send("x").await.unwrap();
    let received = queue.receive_broadcast(0, TIMEOUT).await.unwrap().unwrap();
    let generation = received.generation.unwrap();
    assert_eq!((received.items.len(), queue.search().generation(generation).await.unwrap().len()), (1, 1));
    assert!(queue.receive_broadcast(generation, Duration::from_millis(10)).await.unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_with_a_session_processes_a_single_active_queue() {
    let (cluster, client, session) = start().await;
    cluster.nodes[0].http().put("/v1/queues/q", r#"{"single_active":true}"#).expect(201).await;
    let queue = client.queue("q");
    let done = tokio::sync::Notify::new();
    queue.send("x").await.unwrap();
    let handler = |_| async {
        done.notify_one();
        Ok::<_, Error>(())
    };
    queue.worker().session(&session).run_until(done.notified(), handler).await.unwrap();
    assert_eq!(queue.info().await.unwrap().length, 0);
}
