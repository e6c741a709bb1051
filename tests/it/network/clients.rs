//! Tests the Rust client behind proxies, on saturated connections, and with nodes that restart.

use std::time::Duration;

use coracle_client::{Coracle, MessageUpdate, WatchUpdate};
use coracle_test_support::ports;
use coracle_test_support::wait::TIMEOUT;
use coracle_tests::cluster::Cluster;
use coracle_tests::forwarder::Forwarder;
use futures::StreamExt;

use super::{Protocol, becomes, waiters};

#[tokio::test(flavor = "multi_thread")]
async fn client_fails_over_from_a_proxy_whose_node_is_down() {
    let cluster = Cluster::start(1).await;
    let proxy = Forwarder::to(format!("127.0.0.1:{}", ports::reserve())).await;
    Protocol::Http1.http(&proxy.address).get("/version").expect(502).await;
    let client = Coracle::connect([proxy.address.clone(), cluster.nodes[0].url()]).await.unwrap();
    assert_eq!(client.endpoint(), cluster.nodes[0].url());
}

/// Older nodes and many proxies limit an HTTP/2 connection to 256 streams.
#[tokio::test(flavor = "multi_thread")]
async fn renewals_bypass_a_saturated_connection() {
    let mut cluster = Cluster::prepare(1);
    let client = Protocol::start(&mut cluster, true).await.client(&cluster.nodes[0].address());
    let session = cluster.nodes[0].http().post("/v1/sessions?ttl=1h", "").expect(201).await.string("id");
    let mut watches = Vec::new();
    for _ in 0..256 {
        let mut watch = client.events(None).start_now();
        watch.next().await.unwrap().unwrap();
        watches.push(watch);
    }
    client.sessions().renew(session.parse().unwrap()).await.unwrap();
}

/// A retry shortens its wait to fit the time that remains for the call.
#[tokio::test(flavor = "multi_thread")]
async fn a_wait_that_is_repeated_late_does_not_give_up_on_a_healthy_node() {
    let mut cluster = Cluster::start(3).await;
    let first = cluster.follower().await;
    let second = cluster.leader().await;
    let client = Coracle::connect([cluster.nodes[first].url(), cluster.nodes[second].url()]).await.unwrap();
    let queue = client.with_deadline(Duration::from_secs(3)).queue("q");
    let receiving = tokio::spawn(async move { queue.receive().wait(Duration::from_secs(5)).await });
    let http = cluster.nodes[first].http();
    waiters(http, 1).await;
    http.put("/v1/kv/clock?ttl=3s", "").expect(201).await;
    becomes(http, "/v1/kv/clock", 404).await;
    cluster.nodes[first].kill9();
    assert!(receiving.await.unwrap().unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_of_a_replaced_cluster_get_a_gap_and_the_current_state() {
    let cluster = Cluster::start(1).await;
    let http = cluster.nodes[0].http();
    let client = Protocol::Http1.client(&cluster.nodes[0].address());
    http.put("/v1/kv/k", "new").expect(201).await;
    http.post("/v1/topics/t/messages", "new").expect(201).await;
    for query in ["after=50", "after=50&consistency=stale", "after=999999&initial=false"] {
        let mut frames = http.watch(&format!("/v1/kv/k?watch=true&{query}")).await;
        assert_eq!(frames.next().await.unwrap()["type"], "gap", "{query}");
        assert_eq!(frames.until("snapshot", TIMEOUT).await["items"][0]["value"], "new");
    }
    http.get("/v1/kv/k?watch=true&after=50&on_gap=error").expect_error(410, "compacted").await;
    for query in ["after=50&wait=100ms", "after=999999&wait=10m"] {
        assert_eq!(http.get(&format!("/v1/kv/k?{query}")).expect(200).await.text(), "new");
    }
    let page = http.get("/v1/topics/t/messages?after=50").expect(200).await.json();
    assert!(page["gap"].is_object(), "{page}");
    assert_eq!(page["items"][0]["value"], "new", "{page}");
    let mut events = client.events(Some("kv")).start_after(50);
    assert!(matches!(events.next().await, Some(Ok(WatchUpdate::Gap { from: 50, .. }))));
    assert!(matches!(events.next().await, Some(Ok(WatchUpdate::Change { .. }))));
    let mut messages = client.topic("t").subscribe().after(50);
    assert!(matches!(messages.next().await, Some(Ok(MessageUpdate::Gap { from: 50, to: 0 }))));
    assert!(matches!(messages.next().await, Some(Ok(MessageUpdate::Messages { .. }))));
}
