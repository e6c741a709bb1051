//! Makes every call of the client's handles once. The fake server checks each path, method and parameter against the
//! OpenAPI document.

use std::time::Duration;

use coracle_client::api::queue::{MessageState, OnBreak, QueueSpec};
use coracle_client::api::{
    AcquireMany, BarrierConfig, BarrierKind, ErrorCode, Holding, LockConfig, MemberAdd, ScheduleConfig,
    ServiceSpec, SubscriptionSpec, TopicConfig,
};
use coracle_client::{Coracle, Fence, Nack};

use crate::fake::{Fake, Reply};
use crate::sessions::ID;

const SECOND: Duration = Duration::from_secs(1);

async fn refusing() -> (Fake, Coracle) {
    // Reject everything: only the requests matter here.
    let server = Fake::start(|_| Reply::problem(ErrorCode::QueueNotFound)).await;
    let client = Coracle::builder().endpoints([server.url.as_str()]).deadline(SECOND).build().unwrap();
    (server, client)
}

/// Awaits each call and ignores its result.
macro_rules! each {
    ($($call:expr),* $(,)?) => { $(assert!($call.await.is_err(), stringify!($call));)* };
}

#[tokio::test]
async fn queue_and_topic_calls_match_the_openapi_document() {
    let (server, client) = refusing().await;
    let queue = client.queue("a b");
    let nack = Nack { delay: Some(SECOND), uncounted: true, fatal: true, reason: Some("x".into()) };
    let session = ID.parse().unwrap();
    let fence = Fence::new("locks/boss", 7);
    let send = queue.send("x").group("g").priority(1).delay(SECOND).ttl(SECOND).dedup_id("d").id("i");
    each![
        send.session(session).wait(SECOND).header("n", "v").fence(fence.clone()),
        queue.send_all(vec![coracle_client::api::Value::from("x").into()]),
        queue.receive().max(2).visibility(SECOND).session(session).wait(SECOND).owner("o"),
        queue.ack_all(vec!["r".into()]),
        queue.nack_all(vec!["r".into()], &nack),
        queue.renew_all(vec!["r".into()], Some(SECOND)),
        queue.info(),
        queue.set_config(&QueueSpec::default()),
        queue.delete(),
        queue.messages(Some(MessageState::InFlight)),
        queue.peek(Some(MessageState::Held), 3),
        queue.message_info("7-0"),
        queue.remove("7-0"),
        queue.purge(),
        queue.redrive(Some("other")),
        queue.redrive_ids(&["7-0", "8-0"], Some("other")),
        queue.search().dead().id("7-0").group("g").dedup_id("d").contains("x").preview(8).limit(3),
        queue.close(),
        queue.open(),
        queue.open_with(Some(&fence)),
        queue.release(Some(&fence)),
        queue.signal("go", Some(&fence)),
        queue.break_generation_with("why", None, Some(&fence)),
        queue.break_generation("why", Some(OnBreak::CarryOver)),
        client.all_queues().list("a"),
    ];
    let topic = client.topic("a.*");
    let subscription = topic.subscription("s");
    let publish = topic.publish("x").key("k").ttl(SECOND).expect_last_seq(1).header("n", "v");
    each![
        publish.fence(fence),
        topic.publish_all(Vec::new()),
        topic.read(0, 3),
        topic.read(7, 3),
        topic.last(),
        topic.list_subscriptions(),
        topic.show(),
        topic.configure(&TopicConfig::default()),
        topic.delete(),
        client.topics().list("a"),
        subscription.set_config(&SubscriptionSpec::default()),
        subscription.info(),
        subscription.delete(),
        subscription.seek_to("first"),
        subscription.receive().max(2).visibility(SECOND).session(session).wait(SECOND).batch(),
        subscription.ack_all(vec!["r".into()]),
        subscription.nack_all(vec!["r".into()], &nack),
        subscription.renew_all(vec!["r".into()], None),
    ];
    assert!(server.lines().len() >= 39);
}

#[tokio::test]
async fn claim_calls_match_the_openapi_document() {
    let (server, client) = refusing().await;
    let session = ID.parse().unwrap();
    let locks = client.locks();
    let semaphores = client.semaphores();
    let election = client.election("e");
    each![
        locks.list(),
        locks.show("l"),
        locks.break_holds("l", "why"),
        locks.transfer("l", session, session),
        locks.release("l", session),
        locks.configure("l", &LockConfig::default()),
        locks.acquire_all(session, &AcquireMany::default(), SECOND),
        semaphores.list(),
        semaphores.show("s"),
        semaphores.set_limit("s", 3),
        semaphores.break_holds("s", "why"),
        semaphores.transfer("s", session, session),
        election.show(),
        election.resign(session, true),
        election.transfer(session, session),
        client.elections().list(),
        client.sessions().list(),
        client.sessions().show(session),
        client.sessions().renew(session),
        client.sessions().close(session),
        client.txn().release(Holding::Semaphore("s".into()), session),
    ];
    assert_eq!(server.lines().len(), 21);
}

#[tokio::test]
async fn barrier_latch_counter_group_and_fence_calls_match_the_openapi_document() {
    let (server, client) = refusing().await;
    let config = BarrierConfig {
        kind: BarrierKind::Gate,
        parties: None,
        exact: None,
        timeout: None,
        members: Vec::new(),
    };
    let barrier = client.barrier("b");
    let latch = client.latch("l");
    let counter = client.counter("c");
    let group = client.group("g");
    let fence = client.fence("f");
    each![
        barrier.create(&config),
        barrier.show(),
        barrier.delete(),
        barrier.leave_failed("w"),
        barrier.enter("w").ttl(SECOND).wait(SECOND).wait_for_all(),
        barrier.enter("w").session_id(ID.parse().unwrap()).wait_for_all(),
        barrier.leave("w", SECOND),
        barrier.open(),
        barrier.close(),
        barrier.wait_open(SECOND),
        client.barriers().list("a"),
        latch.create(3),
        latch.create_for(["a"]),
        latch.count_down("a"),
        latch.wait(SECOND),
        latch.show(),
        latch.delete(),
        client.latches().list("a"),
        client.latches().delete_prefix("a"),
        client.barriers().delete_prefix(""),
        counter.add(-1).min(-2).max(2),
        counter.reserve(100),
        counter.set(7).if_match(3),
        counter.set(7).if_absent(),
        counter.get(),
        counter.delete(),
        client.counters().list("a"),
        group.show(),
        group.shares(16),
        group.share_of("w", 16),
        group.wait_for(3, SECOND),
        group.remove("w"),
        client.groups().list("a"),
        fence.check(7),
        fence.show(),
        fence.delete(),
        client.fences().list("a"),
    ];
    assert!(server.lines().len() >= 33);
}

#[tokio::test]
async fn rate_schedule_and_flow_control_calls_match_the_openapi_document() {
    let (server, client) = refusing().await;
    let rate = client.rate("r", "100/1m".parse().unwrap());
    let schedule = client.schedule("s");
    each![
        rate.clone().burst(20).take().tokens(2).wait(5 * 60 * SECOND),
        rate.take(),
        rate.show(),
        rate.reset(),
        client.rates().list("a"),
        schedule.configure(&ScheduleConfig::default()),
        schedule.show(),
        schedule.queue(),
        schedule.pause(),
        schedule.resume(),
        schedule.trigger(),
        schedule.delete(),
        client.schedules().query().attention().all(),
        client.schedules().delete_prefix("a"),
        client.queue("q").set_config(&QueueSpec::default()),
    ];
    let lines = server.lines();
    assert_eq!(lines.len(), 15);
    assert!(
        lines[0].contains("/take?rate=100%2F1m&burst=20&tokens=2&wait=5m"),
        "one request has the whole wait: {lines:?}"
    );
}

#[tokio::test]
async fn service_and_cluster_calls_match_the_openapi_document() {
    let (server, client) = refusing().await;
    let service = client.service("s");
    let cluster = client.cluster();
    let added = MemberAdd { name: "n".into(), peer: "h:1".into(), client_url: "http://h:2".into() };
    each![
        service.set_config(&ServiceSpec::default()),
        service.drain_instance("i", SECOND),
        client.services().search().all(),
        cluster.info(),
        cluster.members(),
        cluster.member("1"),
        cluster.add(&added),
        cluster.remove("1"),
        cluster.promote("1"),
        cluster.transfer("1"),
        cluster.hash(),
        cluster.compact(7),
        cluster.compact_to(7),
    ];
    assert_eq!(server.lines().len(), 13);
}

#[tokio::test]
async fn a_history_is_read_through_all_its_pages() {
    let server = Fake::start(|request| {
        let (revisions, next) =
            if request.target.contains("cursor=c") { ([1, 2], None) } else { ([3, 4], Some("c")) };
        let items = revisions
            .map(|it| serde_json::json!({"revision": it, "time": "2026-11-22T05:40:11Z", "entry": null}));
        let page =
            serde_json::json!({"items": items, "next_cursor": next, "compact_revision": 0, "revision": 4});
        Reply::json(200, page.to_string())
    })
    .await;
    let kv = Coracle::builder().endpoints([server.url.as_str()]).build().unwrap().kv();
    let all = kv.history("k").await.unwrap().items;
    assert_eq!(all.iter().map(|it| it.revision).collect::<Vec<_>>(), [1, 2, 3, 4]);
    assert_eq!(kv.history("k").limit(2).await.unwrap().items, all[2..]);
}
