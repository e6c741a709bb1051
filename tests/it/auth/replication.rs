//! Tests access rules on three nodes: changed under load, checked by a lagging node, and across `kill -9`.

use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::ensure;
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::{HttpClient, TestRequest};
use serde_json::json;

const ADMIN: &str = "cor_PLANTEDPLANTEDPLANTEDPLANTEDPLANTEDPLANTED1";
const TEAM: &str = "cor_PLANTEDPLANTEDPLANTEDPLANTEDPLANTEDPLANTED2";

fn by(token: &str, call: TestRequest) -> TestRequest {
    call.header("Authorization", &format!("Bearer {token}"))
}

/// Sets the role's rules, and returns the revision at which they take effect.
async fn allow(http: &HttpClient, rules: &[&str]) -> u64 {
    let body = json!({ "allow": rules, "limits": { "bytes": "1GiB" } }).to_string();
    wait::until("the role is set", || async {
        let reply = by(ADMIN, http.put("/v1/auth/roles/team", body.clone())).send().await?;
        ensure!(reply.status < 300, "{}", reply.text());
        Ok(reply.number("revision"))
    })
    .await
}

async fn authenticated_cluster() -> (Cluster, Vec<HttpClient>, usize) {
    let mut cluster = Cluster::start_with(3, &["--log-level", "debug"]).await;
    let https = cluster.clients();
    let leader = cluster.leader().await;
    https[0].post("/v1/auth/init", json!({ "token": ADMIN }).to_string()).expect(201).await;
    allow(&https[1], &[]).await;
    let token = json!({ "roles": ["team"], "token": TEAM }).to_string();
    by(ADMIN, https[2].put("/v1/auth/tokens/team", token)).expect(201).await;
    (cluster, https, leader)
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_authorize_each_write_by_the_rules_at_its_revision() {
    let (mut cluster, https, leader) = authenticated_cluster().await;
    let is_over = AtomicBool::new(false);
    let writers = futures::future::join_all((0..6).map(async |n| {
        let mut written = Vec::new();
        let mut denied = 0;
        while !is_over.load(Ordering::Relaxed) {
            match by(TEAM, https[n % 3].put(&format!("/v1/kv/team/{n}"), "v")).send().await {
                Ok(reply) if reply.status < 300 => written.push(reply.revision()),
                Ok(reply) if reply.status == 403 => denied += 1,
                _ => tokio::time::sleep(std::time::Duration::from_millis(20)).await,
            }
        }
        (written, denied)
    }));
    let administrator = async {
        let mut allowed = Vec::new();
        let victim = (leader + 1) % 3;
        for round in 0..30 {
            let from = allow(&https[leader], &["write kv/team/*"]).await;
            allowed.push(from..allow(&https[(leader + 2) % 3], &["read kv/team/*"]).await);
            match round {
                10 => cluster.nodes[victim].kill9(),
                20 => cluster.nodes[victim].restart().await,
                _ => {}
            }
        }
        is_over.store(true, Ordering::Relaxed);
        allowed
    };
    let (write_results, allowed) = tokio::join!(writers, administrator);
    let written: Vec<_> = write_results.iter().flat_map(|(written, _)| written).collect();
    assert!(!written.is_empty());
    assert!(write_results.iter().any(|(_, denied)| *denied > 0));
    for revision in written {
        assert!(allowed.iter().any(|while_so| while_so.contains(revision)), "{revision} {allowed:?}");
    }
    wait::until("all nodes have the same hash and counts", || async {
        let mut states = Vec::new();
        for http in &https {
            let hash = by(ADMIN, http.get("/v1/maintenance/hash")).send().await?.json();
            let role = by(ADMIN, http.get("/v1/auth/roles/team")).send().await?.json();
            states.push((hash["revision"].clone(), hash["hash"].as_str().map(str::to_owned), role));
        }
        ensure!(states[0].1.is_some() && states.iter().all(|state| *state == states[0]), "{states:?}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_node_honors_revoked_and_granted_permissions() {
    let (cluster, https, leader) = authenticated_cluster().await;
    let behind = (leader + 1) % 3;
    by(ADMIN, https[leader].put("/v1/kv/k", "v")).expect(201).await;
    for round in 0..6 {
        let (rules, status): (&[&str], _) = if round % 2 == 0 { (&["read kv/k"], 200) } else { (&[], 403) };
        cluster.nodes[behind].pause();
        allow(&https[leader], rules).await;
        let request = by(TEAM, https[behind].get("/v1/kv/k")).send();
        let (reply, ()) = tokio::join!(request, async {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            cluster.nodes[behind].resume();
        });
        let reply = reply.expect("it answers");
        assert!(reply.status == status || reply.status == 503, "round {round}: {}", reply.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_secret_is_in_a_log_a_metric_or_a_file() {
    let (mut cluster, https, _) = authenticated_cluster().await;
    let login = json!({ "user": "ann", "password": "PLANTED" }).to_string();
    by(ADMIN, https[0].put("/v1/auth/users/ann", r#"{"password":"PLANTED"}"#))
        .header("Idempotency-Key", "1")
        .expect(201)
        .await;
    let token = https[1].post("/v1/auth/login", login.clone()).expect(200).await.string("token");
    by(&token, https[2].get("/v1/kv/k")).expect_error(403, "permission_denied").await;
    https[2]
        .post("/v1/auth/login", login.replace("ann", "PLANTED"))
        .expect_error(401, "unauthenticated")
        .await;
    by("cor_PLANTED", https[0].get("/v1/kv/k")).expect_error(401, "unauthenticated").await;
    let has_secret = |bytes: &[u8]| {
        ["PLANTED", &token].iter().any(|it| bytes.windows(it.len()).any(|part| part == it.as_bytes()))
    };
    for (node, http) in cluster.nodes.iter_mut().zip(&https) {
        assert!(!has_secret(by(ADMIN, http.get("/metrics")).expect(200).await.text().as_bytes()));
        node.terminate().await;
        assert!(node.log().contains("/v1/auth/"), "{}", node.log());
        assert!(!has_secret(node.log().as_bytes()), "{}", node.log());
        let mut folders = vec![node.data().to_owned()];
        while let Some(folder) = folders.pop() {
            for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
                if path.is_dir() {
                    folders.push(path);
                } else {
                    let bytes = std::fs::read(&path).unwrap();
                    let used = bytes
                        .chunks(4096)
                        .rposition(|page| page != [0; 4096])
                        .map_or(0, |last| (last + 1) * 4096);
                    assert!(!has_secret(&bytes[..used.min(bytes.len())]), "{}", path.display());
                }
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_leader_does_not_reject_a_token_that_it_may_not_know_yet() {
    const UNKNOWN: &str = "cor_PLANTEDPLANTEDPLANTEDPLANTEDPLANTEDPLANTED3";
    let (mut cluster, https, _) = authenticated_cluster().await;
    by(UNKNOWN, https[0].get("/v1/kv/a")).expect(401).await;
    cluster.nodes[1].kill9();
    cluster.nodes[2].kill9();
    for request in [https[0].put("/v1/kv/a", "v"), https[0].get("/v1/kv/a"), https[0].get("/v1/locks/a")] {
        by(UNKNOWN, request).expect(503).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn write_rate_holds_on_every_node_and_across_restarts() {
    let (mut cluster, https, _) = authenticated_cluster().await;
    let role = json!({ "allow": ["write kv/team/*"], "write_rate": 10 }).to_string();
    by(ADMIN, https[0].put("/v1/auth/roles/team", role)).expect(200).await;
    by(TEAM, https[0].put("/v1/kv/team/large", "v".repeat(100_000))).expect(200).await;
    for node in &mut cluster.nodes {
        node.kill9();
        node.restart().await;
    }
    for http in &https {
        let reply = wait::until("the cluster decides on the write", || async {
            let reply = by(TEAM, http.put("/v1/kv/team/small", "v")).send().await?;
            ensure!(reply.status < 500, "{}", reply.text());
            Ok(reply)
        })
        .await;
        assert_eq!(reply.status, 429, "{}", reply.text());
        assert!(reply.text().contains("limit=write_rate"), "{}", reply.text());
    }
}
