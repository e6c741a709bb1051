//! Tests the etcd v2 API. Its clients discover the members, and lose no swap, event or expiry when the leader fails.

use std::time::Duration;

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use serde_json::Value;

const ROUNDS: u64 = 30;

/// Counts up to `goal` with compare-and-swap, retrying after a 500 as a client would.
async fn count_to(http: &HttpClient, goal: u64) {
    wait::until("the count is reached", || async {
        loop {
            let read = http.get("/v2/keys/app/count?quorum=true").send().await?;
            anyhow::ensure!(read.status == 200, "{read:?}");
            let node = &read.json()["node"];
            let count: u64 = node["value"].as_str().unwrap().parse().unwrap();
            if count >= goal {
                return Ok(());
            }
            let swap = format!("/v2/keys/app/count?prevIndex={}&value={}", node["modifiedIndex"], count + 1);
            let swapped = http.put(&swap, "").send().await?;
            assert!(matches!(swapped.status, 200 | 412 | 500), "{swapped:?}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn swaps_events_and_expiry_survive_a_leader_crash() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let nodes = cluster.clients();
    let one = &nodes[(leader + 1) % 3];
    let other = &nodes[(leader + 2) % 3];
    let first =
        one.put("/v2/keys/app/count?value=0", "").expect(201).await.json()["node"]["modifiedIndex"].clone();
    let all = format!("/v2/keys/app?wait=true&recursive=true&stream=true&waitIndex={first}");
    let mut live = other.watch(&all).await;
    one.put("/v2/keys/master?value=ann&prevExist=false&ttl=3600", "").expect(201).await;
    let mut master = other.watch("/v2/keys/master?wait=true").await;

    tokio::join!(count_to(one, ROUNDS), count_to(other, ROUNDS));
    one.put("/v2/keys/master?prevValue=ann&refresh=true&ttl=1", "").expect(200).await;
    cluster.nodes[leader].kill9();
    tokio::join!(count_to(one, 2 * ROUNDS), count_to(other, 2 * ROUNDS));

    let expired = master.next_within(wait::TIMEOUT).await.unwrap();
    assert_eq!((&expired["action"], &expired["prevNode"]["value"]), (&"expire".into(), &"ann".into()));
    cluster.nodes[leader].restart().await;
    let mut late = nodes[leader].watch(&all).await;
    for count in 0..=2 * ROUNDS {
        let received = live.next_within(wait::TIMEOUT).await.unwrap();
        assert_eq!(received["node"]["value"], count.to_string());
        assert_eq!(late.next_within(wait::TIMEOUT).await, Some(received));
    }
    cluster.converged().await;

    // Without a majority, a node serves local reads and fails requests that need a quorum.
    cluster.nodes[leader].kill9();
    cluster.nodes[(leader + 2) % 3].kill9();
    let read = one.get("/v2/keys/app/count").expect(200).await.json();
    assert_eq!(read["node"]["value"], (2 * ROUNDS).to_string());
    let refused = one.get("/v2/keys/app/count?quorum=true").timeout(Duration::from_mins(1)).expect(500).await;
    assert_eq!(refused.json()["errorCode"], 300);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_reports_the_members_and_the_leader() {
    let cluster = Cluster::start(3).await;
    let mut urls: Vec<String> = cluster.nodes.iter().map(coracle_tests::node::Node::url).collect();
    urls.sort();
    wait::until("all nodes return the same data", || async {
        let mut states = Vec::new();
        for http in cluster.clients() {
            let get = async |path| anyhow::Ok(http.get(path).send().await?.json());
            let machines = http.get("/v2/machines").expect(200).await.text();
            anyhow::ensure!(machines.split(", ").eq(urls.iter().map(String::as_str)), "{machines}");
            let members = get("/v2/members").await?;
            let own = get("/v2/stats/self").await?;
            let is_own = |member: &&Value| member["id"] == own["id"];
            let member = members["members"].as_array().unwrap().iter().find(is_own).unwrap();
            assert_eq!((&member["name"], &member["clientURLs"][0]), (&own["name"], &http.base().into()));
            anyhow::ensure!(get("/v2/members/leader").await?["id"] == own["leaderInfo"]["leader"], "{own}");
            let lead = get("/v2/stats/leader").await?;
            let followers = lead["followers"].as_object().map(serde_json::Map::len);
            states.push((own["state"].as_str().unwrap().to_owned(), followers));
        }
        states.sort();
        let follower = || ("StateFollower".to_owned(), None);
        anyhow::ensure!(
            states == [follower(), follower(), ("StateLeader".to_owned(), Some(2))],
            "{states:?}"
        );
        Ok(())
    })
    .await;
}
