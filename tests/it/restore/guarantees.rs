//! Tests that nothing the old cluster issued, before or after its snapshot, is issued again or accepted as current.

use std::time::Duration;

use coracle_client::{Coracle, WatchUpdate};
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use futures::StreamExt;
use serde_json::json;

use super::{lose, restore, result, save};

/// One identifier of each kind that a cluster has issued to its clients.
#[derive(Debug)]
struct Given {
    session: String,
    token: u64,
    term: u64,
    revision: u64,
    message: String,
    receipt: String,
    seq: u64,
    delivery: String,
    cursor: String,
    id: u64,
}

impl Given {
    /// `name` is that of the lock and the election.
    async fn by(http: &HttpClient, name: &str) -> Self {
        let session = http.post("/v1/sessions?ttl=1h", "").expect(201).await.string("id");
        let lock = http.post(&format!("/v1/locks/{name}/acquire?session={session}"), "").expect(200).await;
        let term =
            http.post(&format!("/v1/elections/{name}/campaign?session={session}"), "").expect(200).await;
        let message = http.post("/v1/queues/jobs/messages", name.to_owned()).expect(201).await.string("id");
        let seq = http.post("/v1/topics/news/messages", name.to_owned()).expect(201).await.number("seq");
        let receive = async |path: &str| {
            let received = http.post(&format!("{path}/receive?visibility=1h"), "").expect(200).await.json();
            received["items"][0]["receipt"].as_str().unwrap().to_owned()
        };
        let receipt = receive("/v1/queues/jobs").await;
        let delivery = receive(AUDIT).await;
        let id = http.post("/v1/counters/ids/add", "").expect(200).await.number("value");
        let page = http.get("/v1/kv?prefix=&limit=1").expect(200).await;
        let token = lock.number("token");
        let term = term.number("token");
        let revision = page.number("revision");
        let cursor = page.string("next_cursor");
        Self { session, token, term, revision, message, receipt, seq, delivery, cursor, id }
    }

    async fn is_refused(&self, http: &HttpClient, name: &str) {
        let Self { session, token, term, revision, receipt, delivery, cursor, .. } = self;
        for call in [
            http.post(&format!("/v1/sessions/{session}/renew"), ""),
            http.post(&format!("/v1/sessions/{session}/hold"), ""),
            http.get(&format!("/v1/sessions/{session}")),
            http.delete(&format!("/v1/sessions/{session}")),
            http.put(&format!("/v1/kv/mine?session={session}"), "x"),
            http.post(&format!("/v1/locks/other/acquire?session={session}"), ""),
            http.post(&format!("/v1/locks/{name}/renew?session={session}"), ""),
            http.post(&format!("/v1/locks/{name}/release?session={session}"), ""),
            http.post(&format!("/v1/locks/{name}/release?session={session}&token={token}&claim=a"), ""),
            http.post(&format!("/v1/elections/{name}/resign?session={session}"), ""),
            http.put("/v1/kv/guarded", "x").header("If-Held", &format!("locks/{name}; token={token}")),
            http.put("/v1/kv/guarded", "x").header("If-Held", &format!("elections/{name}; token={term}")),
            http.post(&format!("/v1/fences/ledger/check?token={token}"), ""),
            http.post(&format!("/v1/queues/jobs/ack?receipt={receipt}"), ""),
            http.post(&format!("/v1/queues/jobs/nack?receipt={receipt}"), ""),
            http.post(&format!("/v1/queues/jobs/receive?session={session}"), ""),
            http.post(
                "/v1/txn",
                json!({"then": [{"op": "ack", "queue": "jobs", "receipt": receipt}]}).to_string(),
            ),
            http.post(&format!("{AUDIT}/ack?receipt={delivery}"), ""),
            http.get(&format!("/v1/kv?prefix=&limit=1&cursor={cursor}")),
            http.get(&format!("/v1/kv/a?revision={revision}")),
            http.get(&format!("/v1/kv?prefix=&watch=true&after={revision}")),
            http.get(&format!("/v1/events?after={revision}")),
        ] {
            assert!(call.expect_error(410, "epoch_changed").await.number("epoch") > 0);
        }
    }

    fn is_after(&self, other: &Self) -> bool {
        let sent = |given: &Self| given.message.split_once('-').unwrap().0.parse::<u64>().unwrap();
        self.token > other.term
            && sent(self) > other.revision
            && self.seq > other.seq
            && self.id > other.id
            && self.session != other.session
    }
}

const AUDIT: &str = "/v1/topics/news/subscriptions/audit";

#[tokio::test(flavor = "multi_thread")]
async fn restore_reissues_nothing_and_rejects_old_tokens() {
    let mut cluster = Cluster::start(1).await;
    let node = &mut cluster.nodes[0];
    let http = &node.http().clone();
    http.put(AUDIT, "{}").expect(201).await;
    let unchanged = http.put("/v1/kv/a", "1").expect(201).await.revision();
    let cached = http.put("/v1/kv/cached?ttl=1h", "2").expect(201).await.string("session");
    let saved = Given::by(http, "saved").await;
    let file = save(node, "early.snapshot");
    let lost = Given::by(http, "lost").await;

    lose(node);
    let first = result(&restore(&file, node, &["--advance-counter", "ids=100"])).0;
    assert_eq!(first["counters_advanced"], json!({"ids": 101}));
    node.restart().await;
    // Once while they name nothing, and once when all of it is given out anew.
    saved.is_refused(http, "saved").await;
    lost.is_refused(http, "lost").await;
    let sibling = Given::by(http, "saved").await;
    assert!(sibling.is_after(&lost), "{sibling:?} {lost:?}");
    saved.is_refused(http, "saved").await;
    lost.is_refused(http, "saved").await;
    let back = http.get(&format!("/v1/queues/jobs/messages/{}", saved.message)).expect(200).await.json();
    assert_eq!((&back["state"], &back["deliveries"]), (&json!("in_flight"), &json!(1)), "{back}");

    // A key with a ttl stays, and is nobody's any more.
    assert_eq!(http.get("/v1/kv/cached").expect(200).await.text(), "2");
    http.post(&format!("/v1/sessions/{cached}/renew"), "").expect_error(410, "epoch_changed").await;
    // What ends within the epoch is as ever.
    http.post(&format!("/v1/queues/jobs/ack?receipt={}", sibling.receipt), "").expect(200).await;
    http.post(&format!("/v1/queues/jobs/ack?receipt={}", sibling.receipt), "")
        .expect_error(409, "receipt_stale")
        .await;
    http.delete(&format!("/v1/sessions/{}", sibling.session)).expect(200).await;
    http.post(&format!("/v1/sessions/{}/renew", sibling.session), "")
        .expect_error(410, "session_expired")
        .await;

    // Readers of what was kept go on, and those of what was lost are told.
    let read = async |subject: &str, after: u64| {
        let page = http.get(&format!("/v1/topics/{subject}/messages?after={after}")).expect(200).await.json();
        assert_eq!(
            page["items"].as_array().unwrap().iter().map(|it| &it["seq"]).collect::<Vec<_>>(),
            [sibling.seq]
        );
        page["gap"].clone()
    };
    assert_eq!(read("news", saved.seq).await, json!(null));
    assert_eq!(read("news", lost.seq).await, json!({"from": lost.seq, "to": saved.seq}));
    assert_eq!(read("%3E", saved.revision).await, json!(null));
    assert_eq!(read("%3E", lost.revision).await, json!({"from": lost.revision, "to": saved.revision}));
    http.get(&format!("/v1/kv/a?wait=10ms&after={unchanged}")).expect(304).await;
    http.get(&format!("/v1/kv/a?wait=1m&after={}", lost.revision)).expect(200).await;
    for path in [format!("?prefix=&on_gap=snapshot&after={}", lost.revision), format!("/a?after={unchanged}")]
    {
        let mut watch = http.watch(&format!("/v1/kv{path}&watch=true")).await;
        assert_eq!(watch.next().await.unwrap()["type"], "gap");
        assert_eq!(watch.next().await.unwrap()["items"][0]["key"], "a");
    }

    // The same file once more, when the first restored cluster is lost as well.
    lose(node);
    result(&restore(&file, node, &["--advance-counter", "ids=200"]));
    node.restart().await;
    assert!(Given::by(http, "saved").await.is_after(&sibling));
    sibling.is_refused(http, "saved").await;
}

/// Regression test: generations continued from the snapshot, so fences rejected them and broadcast readers missed
/// releases.
#[tokio::test(flavor = "multi_thread")]
async fn generations_jump_and_pages_report_each_gap() {
    let mut cluster = Cluster::start(1).await;
    let node = &mut cluster.nodes[0];
    let http = &node.http().clone();
    http.put("/v1/barriers/step", r#"{"kind":"cyclic","parties":1}"#).expect(201).await;
    for (queue, size) in [("released", 1), ("filling", 100)] {
        let config = json!({"kind": "barrier", "barrier": {"size": size, "delivery": "broadcast"}});
        http.put(&format!("/v1/queues/{queue}"), config.to_string()).expect(201).await;
    }
    http.put("/v1/topics/short", r#"{"max_messages":1}"#).expect(201).await;
    let round = async || {
        let mut given =
            vec![http.post("/v1/barriers/step/enter?id=a", "").expect(200).await.number("generation")];
        for queue in ["released", "filling"] {
            let sent = http.post(&format!("/v1/queues/{queue}/messages"), "x").expect(201).await;
            given.push(sent.number("generation"));
        }
        given.push(http.post("/v1/topics/short/messages", "x").expect(201).await.number("seq"));
        given
    };
    round().await;
    let file = save(node, "generations.snapshot");
    let lost = round().await;
    lose(node);
    result(&restore(&file, node, &[]));
    node.restart().await;
    let new = round().await;
    assert!(new.iter().zip(&lost).all(|(new, lost)| new > lost), "{new:?} {lost:?}");
    http.post(&format!("/v1/fences/f/check?token={}", new[0]), "").expect(200).await;

    round().await;
    let page = async |after: u64| {
        http.get(&format!("/v1/topics/short/messages?after={after}")).expect(200).await.json()
    };
    let first = page(2).await;
    assert_eq!(
        [&first["gap"], &first["after"], &first["more"]],
        [&json!({"from": 2, "to": 1}), &json!(1), &json!(true)]
    );
    assert_eq!(page(1).await["gap"], json!({"from": 1, "to": new[3]}));
}

#[tokio::test(flavor = "multi_thread")]
async fn rust_client_loses_its_lock_reregisters_and_resumes_watches_after_a_restore() {
    let mut cluster = Cluster::start(1).await;
    let node = &mut cluster.nodes[0];
    let client = Coracle::connect([node.url()]).await.unwrap();
    let guard = client.lock("deploy").ttl(Duration::from_hours(1)).acquire().await.unwrap();
    let instance = coracle_client::Instance::new("10.0.0.7", 80).ttl(Duration::from_secs(6));
    let _registered = client.service("web").register(instance).await.unwrap();
    let mut watch = client.kv().watch_prefix("app/").start_with_snapshot();
    let file = save(node, "client.snapshot");
    client.kv().put("app/lost", "1").await.unwrap();
    let mut next = async || tokio::time::timeout(TIMEOUT, watch.next()).await.unwrap().unwrap().unwrap();
    while !matches!(next().await, WatchUpdate::Change { .. } | WatchUpdate::Synced { .. }) {}

    lose(node);
    result(&restore(&file, node, &[]));
    node.restart().await;
    while !matches!(next().await, WatchUpdate::Gap { .. }) {}
    assert!(matches!(next().await, WatchUpdate::Snapshot { items, first: true, .. } if items.is_empty()));
    assert!(matches!(guard.release().await, Err(coracle_client::Error::ClaimLost { .. })));
    wait::until("it is registered again", || async {
        anyhow::ensure!(node.http().get("/v1/services/web/pick").send().await?.status == 200);
        Ok(())
    })
    .await;
}
