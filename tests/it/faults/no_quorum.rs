//! Tests that a node without a majority returns an error within the request's deadline, and never reports success.

use std::time::{Duration, Instant};

use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;

/// The default `--request-timeout`, plus slack for a busy machine.
const DEADLINE: Duration = Duration::from_secs(8);

#[tokio::test(flavor = "multi_thread")]
async fn isolated_follower_returns_no_leader() {
    cut_off(false).await;
}

/// The node still considers itself the leader. Without a quorum check, it would accept writes that never complete.
#[tokio::test(flavor = "multi_thread")]
async fn isolated_leader_returns_no_leader() {
    cut_off(true).await;
}

async fn cut_off(leader: bool) {
    let mut cluster = Cluster::start(3).await;
    let alone = if leader { cluster.leader().await } else { cluster.follower().await };
    let http = cluster.nodes[alone].http().clone();
    http.put("/v1/kv/a", "1").expect(201).await;
    let session = http.post("/v1/sessions?ttl=1m", "").expect(201).await.string("id");
    http.get("/v1/kv/a").expect(200).await;
    let others: Vec<usize> = (0..3).filter(|index| *index != alone).collect();
    for &other in &others {
        cluster.nodes[other].pause();
    }
    let calls = [
        ("GET", "/v1/kv/a".to_owned()),
        ("GET", "/v1/kv?prefix=a".to_owned()),
        ("PUT", "/v1/kv/a".to_owned()),
        ("DELETE", "/v1/kv/a".to_owned()),
        ("POST", "/v1/txn".to_owned()),
        ("POST", "/v1/sessions".to_owned()),
        ("POST", format!("/v1/sessions/{session}/renew")),
        ("POST", format!("/v1/locks/l/acquire?session={session}")),
        ("GET", "/v1/kv?prefix=a&watch=true".to_owned()),
    ];
    let send_request = |method: &str, path: &str| {
        let call = http.call(method.parse().expect("a method"), path).timeout(DEADLINE);
        let call = if path == "/v1/txn" {
            call.body(r#"{"then":[{"op":"put","key":"a","value":"2"}]}"#)
        } else {
            call
        };
        async move {
            let start = Instant::now();
            let reply = call.send().await.unwrap_or_else(|error| panic!("{error:#}"));
            assert!(start.elapsed() < DEADLINE, "{reply:?}");
            assert!(matches!(reply.status, 503 | 504), "without a majority: {reply:?}");
            reply.check_problem();
            if reply.status == 503 {
                assert_eq!(reply.json()["effect"], "none", "{reply:?}");
            }
            reply
        }
    };
    // Send concurrently, so that the deadlines do not add up. In the first round, the node may still act as leader.
    futures::future::join_all(calls.iter().map(|(method, path)| send_request(method, path))).await;
    let path = &calls[0].1;
    wait::within("the node detects that it has no quorum", Duration::from_secs(20), || async {
        let reply = send_request("GET", path).await;
        if reply.code() == "no_leader" { Ok(()) } else { Err(format!("{reply:?}")) }
    })
    .await;
    for reply in
        futures::future::join_all(calls.iter().map(|(method, path)| send_request(method, path))).await
    {
        assert_eq!(reply.code(), "no_leader", "{reply:?}");
    }
    // Requests that need no majority still work.
    http.get("/v1/kv/a?consistency=stale").expect(200).await;
    http.get("/v1/cluster").expect(200).await;
    http.get("/livez").expect(200).await;
    http.get("/metrics").expect(200).await;
    http.get("/readyz").expect(503).await;
    for &other in &others {
        cluster.nodes[other].resume();
    }
    wait::within("it serves again", Duration::from_secs(20), || async {
        let reply = http.put("/v1/kv/b", "2").send().await?;
        anyhow::ensure!(reply.status < 300, "{reply:?}");
        anyhow::Ok(())
    })
    .await;
    cluster.converged().await;
}

/// The client needs the session's remaining time to reach another node.
#[tokio::test(flavor = "multi_thread")]
async fn renewals_fail_before_their_deadline() {
    let mut cluster = Cluster::start_with(3, &["--request-timeout", "1m"]).await;
    let alone = cluster.follower().await;
    let http = cluster.nodes[alone].http().clone();
    let session = http.post("/v1/locks/l/acquire?ttl=5m", "").expect(200).await.string("session");
    http.put("/v1/services/s/instances/a?ttl=5m", r#"{"address":"h"}"#).expect(201).await;
    for other in [1, 2] {
        cluster.nodes[(alone + other) % 3].pause();
    }
    let renewals = [
        format!("/v1/sessions/{session}/renew"),
        format!("/v1/sessions/{session}/hold"),
        format!("/v1/locks/l/renew?session={session}"),
        "/v1/services/s/instances/a/renew".to_owned(),
    ];
    let renewals = renewals.map(|path| http.post(&path, "").timeout(Duration::from_secs(30)).send());
    for reply in futures::future::join_all(renewals).await {
        let reply = reply.unwrap();
        assert!(matches!(reply.status, 503 | 504), "{reply:?}");
    }
}
