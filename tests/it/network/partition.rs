//! Tests a node that is partitioned from its peers while clients still reach it and the other nodes keep serving.

use std::time::Duration;

use coracle_client::WatchUpdate;
use coracle_test_support::wait::TIMEOUT;
use coracle_tests::cluster::Cluster;
use coracle_tests::forwarder::Forwarder;
use coracle_tests::peer_links::PeerLinks;
use futures::StreamExt;
use reqwest::Method;

use super::{Protocol, becomes, waiters};

/// Three nodes that reach each other through forwarders.
struct Wired {
    cluster: Cluster,
    protocol: Protocol,
    cables: PeerLinks,
}

impl Wired {
    async fn start(is_secure: bool) -> Self {
        let mut cluster = Cluster::prepare(3);
        let cables = PeerLinks::install(&mut cluster).await;
        let protocol = Protocol::start(&mut cluster, is_secure).await;
        Self { cluster, protocol, cables }
    }

    async fn cut_off(&self, alone: usize) {
        let reply = self.cluster.nodes[alone].http().get("/livez").expect(200).await;
        self.cables.isolate(alone, reply.header("coracle-member").parse().unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partitioned_leader_redirects_all_clients() {
    let mut wired = Wired::start(false).await;
    let alone = wired.cluster.leader().await;
    let http = wired.cluster.nodes[alone].http();
    let other = wired.cluster.nodes[(alone + 1) % 3].http();
    http.put("/v1/kv/k", "old").expect(201).await;
    let hold = || http.stream(Method::POST, "/v1/locks/l/acquire?hold=true&ttl=15s");
    let mut streams = vec![hold().await.unwrap(), hold().await.unwrap()];
    let session = streams[0].until("acquired", TIMEOUT).await["session"].as_str().unwrap().to_owned();
    for path in ["/v1/kv/k", "/v1/locks/l", "/v1/events", "/v1/topics/t/messages"] {
        streams.push(http.watch(&format!("{path}?watch=true")).await);
    }
    let waits = [
        http.get("/v1/kv/k?wait=10m"),
        http.get("/v1/topics/t/messages?wait=10m"),
        http.post("/v1/locks/l/acquire?ttl=1m&wait=10m", ""),
        http.post("/v1/queues/q/receive?wait=10m", ""),
    ];
    let waits = waits.map(|call| tokio::spawn(call.timeout(TIMEOUT).expect_error(503, "no_leader")));
    waiters(http, waits.len()).await;
    wired.cut_off(alone).await;
    for wait in waits {
        assert_eq!(wait.await.unwrap().header("connection"), "close");
    }
    let bounded =
        tokio::spawn(http.get("/v1/kv/k?consistency=stale&max_stale=1s").expect_error(503, "no_leader"));
    let mut stale = http.watch("/v1/kv/k?watch=true&consistency=stale&heartbeat=2s").await;
    for frames in &mut streams {
        assert_eq!(frames.until("bye", TIMEOUT).await["reason"], "no_leader");
    }
    // The client is notified in time to continue on another node.
    becomes(other, "/readyz", 200).await;
    other.post(&format!("/v1/locks/l/renew?session={session}"), "").expect(200).await;
    stale.until("progress", TIMEOUT).await;
    bounded.await.unwrap();
    wired.cables.heal();
    becomes(http, "/v1/kv/k?wait=2s", 304).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_summary_reports_a_cut_between_followers() {
    let mut wired = Wired::start(false).await;
    let leader = wired.cluster.leader().await;
    let http = |offset: usize| wired.cluster.nodes[(leader + offset) % 3].http();
    let tolerance = async || http(0).get("/v1/summary").expect(200).await.json()["fault_tolerance"].clone();
    let member = http(1).get("/livez").expect(200).await.header("coracle-member").parse().unwrap();
    let healthy = async {
        while tolerance().await != 1 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, healthy).await.expect("all voters are healthy");
    wired.cables.cut(member, (leader + 2) % 3);
    assert_eq!(tolerance().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_one_url_a_lock_and_a_watch_outlive_their_node() {
    tokio::join!(behind_one_url(false), behind_one_url(true));
}

async fn behind_one_url(is_secure: bool) {
    let mut wired = Wired::start(is_secure).await;
    let alone = wired.cluster.follower().await;
    let leader = wired.cluster.leader().await;
    let nodes = &wired.cluster.nodes;
    let protocol = &wired.protocol;
    let balancer = Forwarder::to(nodes[alone].address()).await;
    // Up to a third of the TTL passes before the partition, and about 3 s until the switch. The rest must cover new
    // connections on a busy machine.
    let ttl = Duration::from_secs(15);
    let guard = protocol.client(&balancer.address).lock("l").ttl(ttl).acquire().await.unwrap();
    let mut watch = protocol.client(&balancer.address).events(Some("kv")).start_now();
    assert!(matches!(watch.next().await, Some(Ok(WatchUpdate::Synced { .. }))));
    // These two clients reuse their connections until the node closes them.
    let reader = protocol.http(&balancer.address);
    let watcher = protocol.http(&balancer.address);
    reader.get("/livez").expect(200).await;
    let mut frames = watcher.watch("/v1/events").await;
    wired.cut_off(alone).await;
    nodes[leader].http().put("/v1/kv/clock?ttl=16s", "").expect(201).await;
    frames.until("bye", TIMEOUT).await;
    assert_eq!(frames.next_within(TIMEOUT).await, None);
    // Switch targets, as a load balancer does when a node is not ready.
    balancer.set_target(nodes[leader].address());
    becomes(&watcher, "/readyz", 200).await;
    becomes(&reader, "/v1/kv/clock", 404).await;
    let changed =
        async { while !matches!(watch.next().await.unwrap().unwrap(), WatchUpdate::Change { .. }) {} };
    tokio::time::timeout(TIMEOUT, changed).await.expect("the change");
    guard.check().expect("the lock is still ours, more than a ttl later");
    nodes[leader].http().get("/v1/locks/l").expect(200).await;
}
