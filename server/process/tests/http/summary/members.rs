//! Tests that the summary of a three-node cluster follows its members as they stop and start.

use std::net::TcpListener;
use std::path::Path;

use coracle_server::config::InitialMember;
use coracle_server::{Config, Server};
use coracle_store::Timestamp;
use coracle_test_support::clock;
use serde_json::Value;

use super::{find, read, wait_for_summary};
use crate::support::client::Frames;

/// Each node listens for peers on a loopback address that no other test uses, so its port stays free while it is down.
fn configs(directory: &Path) -> [Config; 3] {
    let free = |host| TcpListener::bind(format!("127.0.3.{host}:0")).unwrap().local_addr().unwrap();
    let peers = [1, 2, 3].map(|host| (format!("n{host}"), free(host)));
    let members = peers.clone().map(|(name, peer)| InitialMember { name, peer: peer.to_string() });
    peers.map(|(name, peer)| {
        let mut config = Config::default();
        config.data = directory.join(&name);
        config.name = name;
        config.listen = "127.0.0.1:0".parse().unwrap();
        config.peer_listen = peer;
        config.initial_cluster.0 = members.to_vec();
        config.segment_bytes = Some("1MiB".parse().unwrap());
        config
    })
}

async fn start(config: &Config) -> Server {
    Server::start(config.clone()).await.unwrap()
}

fn member<'a>(summary: &'a Value, name: &str) -> &'a Value {
    find(&summary["members"], "name", name)
}

#[tokio::test]
#[ignore = "slow tier: waits for real deadlines"]
async fn the_fault_tolerance_follows_the_members() {
    clock::start(1);
    let directory = tempfile::tempdir().unwrap();
    let configs = configs(directory.path());
    let (n1, n2, n3) = tokio::join!(start(&configs[0]), start(&configs[1]), start(&configs[2]));
    // Followers report the same as the leader, including every member's lag.
    for (server, name) in [(&n1, "n1"), (&n2, "n2"), (&n3, "n3")] {
        let has_lags =
            |summary: &Value| ["n1", "n2", "n3"].iter().all(|it| member(summary, it)["lag"].is_u64());
        let summary =
            wait_for_summary(server.address(), |it| it["fault_tolerance"] == 1 && has_lags(it)).await;
        assert_eq!((&summary["node"], &summary["voters"]), (&name.into(), &3.into()));
        assert_eq!(summary["healthy_voters"], 3);
        assert_eq!(member(&summary, summary["leader"].as_str().unwrap())["leader"], true);
        for member in summary["members"].as_array().unwrap() {
            assert_eq!(member["version"], env!("CARGO_PKG_VERSION"));
            assert!(member["disk_total_bytes"].as_u64() > member["disk_free_bytes"].as_u64(), "{member}");
            assert!(member["fsync"].is_string(), "{member}");
            assert!(member["problem"].is_null(), "{member}");
        }
    }

    // From here on, the very next summary must report the loss.
    n3.node().set_certificate_expiry("peer_tls_cert", Timestamp(1000));
    let summary = read(n1.address()).await;
    assert_eq!(summary["fault_tolerance"], 0, "{summary:#}");
    let summary =
        wait_for_summary(n1.address(), |it| member(it, "n3")["problem"] == "has an expired certificate")
            .await;
    assert_eq!(member(&summary, "n3")["certificate_expires"], "1970-01-01T00:00:01Z");
    assert_eq!(find(&summary["attention"], "kind", "certificate")["name"], "n3");
    n3.node().set_certificate_expiry("peer_tls_cert", Timestamp(4_000_000_000_000));
    wait_for_summary(n1.address(), |summary| summary["fault_tolerance"] == 1).await;

    n3.stop().await;
    let summary = read(n1.address()).await;
    assert_eq!((&summary["fault_tolerance"], &member(&summary, "n3")["state"]), (&0.into(), &"down".into()));
    let summary =
        wait_for_summary(n1.address(), |it| it["healthy_voters"] == 2 && it["leader"].is_string()).await;
    let item = find(&summary["attention"], "kind", "member_down");
    assert_eq!((&item["name"], &item["severity"]), (&"n3".into(), &"critical".into()));

    let n3 = start(&configs[2]).await;
    wait_for_summary(n1.address(), |summary| summary["fault_tolerance"] == 1).await;
    n2.node().mark_shutting_down();
    assert_eq!(read(n1.address()).await["fault_tolerance"], 0);

    let mut frames = Frames::open(n1.address(), "GET", "/v1/summary?watch=true&heartbeat=1s", &[]).await;
    tokio::join!(n2.stop(), n3.stop());
    let summary =
        wait_for_summary(n1.address(), |it| it["leader"].is_null() && n1.node().outage().is_some()).await;
    assert_eq!((&summary["fault_tolerance"], &summary["healthy_voters"]), (&0.into(), &0.into()));
    assert_eq!(summary["attention"][0]["kind"], "no_leader");
    assert!(summary["attention"][0]["message"].as_str().unwrap().contains("local state"));
    // The stream continues while its node is cut off.
    let instant = |time: &Value| time.as_str().unwrap().parse::<coracle_api::Instant>().unwrap();
    while instant(&frames.frame().await["summary"]["time"]) <= instant(&summary["time"]) {}
    drop(frames);
    n1.stop().await;
}
