//! Tests etcd leases, lock wait queues and membership while nodes are killed and stopped.

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use coracle_tests::node::Node;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::{b64, has_keys, number, put, refused, v3, watch};

fn lock(http: &HttpClient, lease: i64) -> JoinHandle<Value> {
    let call = http.post("/v3/lock/lock", json!({"name": b64("l"), "lease": lease}).to_string());
    tokio::spawn(async move { call.timeout(4 * TIMEOUT).send().await.unwrap().json() })
}

#[tokio::test(flavor = "multi_thread")]
async fn new_leader_expires_a_holders_lease_and_grants_the_lock_to_the_next() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    let http = cluster.nodes[follower].http().clone();
    v3(&http, "lease/grant", json!({"ID": 2, "TTL": 600})).await;
    v3(&http, "lease/grant", json!({"ID": 1, "TTL": 10})).await;
    assert_eq!(lock(&http, 1).await.unwrap()["key"], b64("l/1"));
    let next = lock(&http, 2);
    has_keys(&http, "l/", "l0", 2).await;
    cluster.nodes[leader].kill9();
    assert_eq!(next.await.unwrap()["key"], b64("l/2"));
    assert_eq!(v3(&http, "lease/timetolive", json!({"ID": 1})).await["TTL"], "-1");
    let renewed = |id: i64| v3(&http, "lease/keepalive", json!({"ID": id}));
    assert_eq!(
        (&renewed(1).await["result"]["TTL"], &renewed(2).await["result"]["TTL"]),
        (&Value::Null, &json!("600"))
    );
    cluster.nodes[leader].restart().await;
    cluster.converged().await;
    assert_eq!(
        v3(cluster.nodes[leader].http(), "lease/leases", json!({})).await["leases"],
        json!([{"ID": "2"}])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn disconnected_waiter_leaves_the_queue_and_redirected_waiter_keeps_its_position() {
    let mut cluster = Cluster::start(3).await;
    let stopping = cluster.follower().await;
    let there = cluster.nodes[stopping].http().clone();
    let other = cluster.nodes[(stopping + 1) % 3].http().clone();
    for id in 1..=3 {
        v3(&other, "lease/grant", json!({"ID": id, "TTL": 600})).await;
    }
    lock(&other, 1).await.unwrap();
    let hangs_up = lock(&there, 2);
    has_keys(&other, "l/", "l0", 2).await;
    hangs_up.abort();
    has_keys(&other, "l/", "l0", 1).await;

    let sent_away = lock(&there, 3);
    let mut frames = watch(&there, &[json!({"create_request": {"key": b64("x")}})]).await;
    has_keys(&other, "l/", "l0", 2).await;
    cluster.nodes[stopping].terminate().await;
    assert_eq!(sent_away.await.unwrap()["message"], "etcdserver: server stopped");
    assert_eq!(frames.next().await.unwrap()["error"]["code"], 14);
    has_keys(&other, "l/", "l0", 2).await;
    let again = lock(&other, 3);
    v3(&other, "lock/unlock", json!({"key": b64("l/1")})).await;
    assert_eq!(again.await.unwrap()["key"], b64("l/3"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_ends_watches_and_waits_and_a_waiter_keeps_its_position() {
    let cluster = Cluster::start(2).await;
    let http = cluster.nodes[0].http();
    for id in 1..=2 {
        v3(http, "lease/grant", json!({"ID": id, "TTL": 600})).await;
    }
    lock(http, 1).await.unwrap();
    let waiter = lock(http, 2);
    has_keys(http, "l/", "l0", 2).await;
    let waiters_key = async || v3(http, "kv/range", json!({"key": b64("l/2")})).await["kvs"].clone();
    let before = waiters_key().await;
    let create = json!({"create_request": {"key": b64("x")}});
    let mut v3_watch = watch(http, std::slice::from_ref(&create)).await;
    let mut v2_watch = http.watch("/v2/keys/x?wait=true").await;

    cluster.nodes[1].pause();
    assert_eq!(waiter.await.unwrap()["code"], 14);
    assert_eq!(v3_watch.next().await.unwrap()["error"]["code"], 14);
    assert_eq!(v2_watch.next().await, None);
    http.get("/v2/keys/x?wait=true").expect(500).await;
    let rejected = http.post("/v3/watch", create.to_string()).send().await.unwrap().text();
    assert!(rejected.contains("\"code\":14"), "{rejected}");
    assert!(!rejected.contains("created"), "{rejected}");

    cluster.nodes[1].resume();
    has_keys(http, "l/", "l0", 2).await;
    // Longer than the interval at which the node would retry a withdrawal.
    tokio::time::sleep(std::time::Duration::from_millis(400)).await;
    assert_eq!(waiters_key().await, before);
    // The waiter does not retry.
    has_keys(http, "l/", "l0", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_node_does_not_release_the_lock_of_a_retried_request() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let stalled = cluster.follower().await;
    let there = cluster.nodes[stalled].http().clone();
    let other = cluster.nodes[leader].http().clone();
    for id in 1..=3 {
        v3(&other, "lease/grant", json!({"ID": id, "TTL": 600})).await;
    }
    lock(&other, 1).await.unwrap();
    // The second request is not retried. Once its key is gone, the node has noticed both disconnects.
    let mut given_up = Vec::new();
    for lease in [2, 3] {
        given_up.push(lock(&there, lease));
        has_keys(&there, "l/", "l0", lease.cast_unsigned()).await;
    }
    cluster.nodes[stalled].pause();
    for call in given_up {
        call.abort();
        let _ = call.await;
    }
    v3(&other, "lock/unlock", json!({"key": b64("l/1")})).await;
    assert_eq!(lock(&other, 2).await.unwrap()["key"], b64("l/2"));
    cluster.nodes[stalled].resume();
    has_keys(&other, "l/3", "l/4", 0).await;
    // The node exits only after it has finished withdrawing abandoned requests.
    cluster.nodes[stalled].terminate().await;
    has_keys(&other, "l/2", "l/3", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn last_node_serves_a_snapshot_and_its_leases() {
    let mut cluster = Cluster::start(3).await;
    let http = cluster.nodes[0].http().clone();
    v3(&http, "lease/grant", json!({"ID": 7, "TTL": 600})).await;
    put(&http, "k", "v", 7).await;
    has_keys(&http, "k", "l", 1).await;
    cluster.nodes[1].kill9();
    cluster.nodes[2].kill9();
    let snapshot = http.post("/v3/maintenance/snapshot", "{}").timeout(4 * TIMEOUT).expect(200).await.text();
    assert!(snapshot.contains("blob"), "{snapshot}");
    assert!(snapshot.contains(r#""version":"3.7.0""#), "{snapshot}");
    assert!(!snapshot.contains("error"), "{snapshot}");
    assert_eq!(v3(&http, "lease/leases", json!({})).await["leases"], json!([{"ID": "7"}]));
}

#[tokio::test(flavor = "multi_thread")]
async fn leases_are_listed_in_the_order_of_their_expiry() {
    let mut cluster = Cluster::start_stable(3).await;
    let follower = cluster.follower().await;
    let http = cluster.nodes[follower].http();
    for (id, ttl) in [(1, 7200), (9, 3600), (3, 3600), (7, 3600), (5, 3600), (8, 600)] {
        v3(http, "lease/grant", json!({"ID": id, "TTL": ttl})).await;
    }

    let listed = v3(http, "lease/leases", json!({})).await;
    let ids: Vec<_> = listed["leases"].as_array().unwrap().iter().map(|lease| number(&lease["ID"])).collect();
    assert_eq!(ids, [8, 9, 3, 7, 5, 1]);
}

/// A follower acknowledges a write before it has applied it.
#[tokio::test(flavor = "multi_thread")]
async fn follower_reads_its_own_writes() {
    let mut cluster = Cluster::start(3).await;
    let follower = cluster.follower().await;
    let http = cluster.nodes[follower].http();
    for round in 0..50 {
        put(http, "k", &round.to_string(), 0).await;
        let found = v3(http, "kv/range", json!({"key": b64("k"), "serializable": true})).await;
        assert_eq!(found["kvs"][0]["value"], b64(&round.to_string()));
    }
}

/// Clients take their endpoints from the first list that they get.
#[tokio::test(flavor = "multi_thread")]
async fn ready_initial_members_are_listed_with_their_urls() {
    let cluster = Cluster::start_with(3, &["--request-timeout", "1m"]).await;
    let urls: Vec<_> = cluster.nodes.iter().map(Node::url).collect();
    let lists = cluster.nodes.iter().map(async |node| {
        let machines = node.http().get("/v2/machines").timeout(TIMEOUT).expect(200);
        let (listed, machines) = tokio::join!(v3(node.http(), "cluster/member/list", json!({})), machines);
        for (place, url) in urls.iter().enumerate() {
            assert_eq!(listed["members"][place]["clientURLs"], json!([url]), "{listed}");
            assert!(machines.text().contains(url), "{machines:?}");
        }
    });
    futures::future::join_all(lists).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn member_list_does_not_wait_for_an_absent_initial_member() {
    let mut cluster = Cluster::prepare(3);
    let member = |node: &Node| format!("{}=http://{}", node.name, node.peer_address());
    let members = cluster.nodes.iter().map(member).collect::<Vec<_>>().join(",");
    for node in &mut cluster.nodes[..2] {
        // Only with etcd's flags does a majority bootstrap.
        node.has_etcd_flags = true;
        node.clear_arguments();
        node.add_args(&["--initial-cluster", &members, "--advertise-client-urls", &node.url()]);
        node.set_variable("CORACLE_REQUEST_TIMEOUT", "10m");
        node.start();
    }
    cluster.ready().await;
    let listed = v3(cluster.nodes[0].http(), "cluster/member/list", json!({})).await;
    let urls = [1, 2].map(|place| &listed["members"][place]["clientURLs"]);
    assert_eq!(urls, [&json!([cluster.nodes[1].url()]), &Value::Null]);
}

/// The leader's expiry timer picks up new leases only ten times a second.
#[tokio::test(flavor = "multi_thread")]
async fn regranted_lease_has_its_own_ttl() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    for ttl in [1_000, 2_000].repeat(10) {
        v3(http, "lease/grant", json!({"ID": 7, "TTL": ttl})).await;
        let left = number(&v3(http, "lease/timetolive", json!({"ID": 7})).await["TTL"]);
        assert!((ttl - 500..ttl).contains(&left), "{left} of {ttl}");
        v3(http, "lease/keepalive", json!({"ID": 7})).await;
        v3(http, "lease/revoke", json!({"ID": 7})).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_announced_by_its_address_joins_under_its_own_name() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let url = cluster.nodes[0].url();
    let mut new = Node::new("late", cluster.folder()).with_args(&["--join", &url]);
    let urls = json!({"peerURLs": [format!("http://{}", new.peer_address())]});
    let added = v3(http, "cluster/member/add", urls.clone()).await["member"].clone();
    assert_eq!((&added["name"], &added["isLearner"]), (&Value::Null, &json!(true)));
    assert_eq!(refused(http, "cluster/member/add", urls, 400).await, "etcdserver: Peer URLs already exists");
    new.restart().await;
    wait::until("the member becomes a voter", || async {
        let member = &v3(http, "cluster/member/list", json!({})).await["members"][1];
        anyhow::ensure!(
            member["ID"] == added["ID"] && member["name"] == "late" && member["isLearner"].is_null(),
            "{member}"
        );
        Ok(())
    })
    .await;
}
