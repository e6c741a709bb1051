//! Tests that a role's limits apply to the etcd APIs and are reported with etcd's errors.

use serde_json::json;

use super::super::{b64, has_keys, put, refused, v3, watch};
use super::{Node, frame, under};

const TOO_MANY: &str = "etcdserver: too many requests";

#[tokio::test(flavor = "multi_thread")]
async fn rate_limited_caller_can_still_release() {
    let node = Node::closed().await;
    let team = node.add("team", json!({"allow": ["admin *"], "limits": {"rate": 1}})).await;
    let key = json!({"key": b64("a")});
    let reads = json!({"success": [{"request_range": key}]});
    let deletes = json!({"success": [{"request_delete_range": key}]});
    for (path, body) in [("/v3/kv/range", &key), ("/v3/kv/txn", &reads), ("/v2/keys/a", &key)] {
        let calls = (0..20).map(|_| team.post(path, body.to_string()).send());
        let replies = futures::future::try_join_all(calls).await.unwrap();
        let limited =
            replies.iter().find(|reply| reply.status == 429).expect("a request exceeds the rate limit");
        assert_eq!(limited.header("retry-after"), "1");
        assert!(limited.text().contains(if path.starts_with("/v3") { TOO_MANY } else { "limit=rate" }));
    }
    for _ in 0..5 {
        v3(&team, "kv/deleterange", key.clone()).await;
        v3(&team, "kv/txn", deletes.clone()).await;
        v3(&team, "lease/keepalive", json!({"ID": 1})).await;
        refused(&team, "lease/revoke", json!({"ID": 1}), 404).await;
        team.delete("/v2/keys/none").expect(404).await;
    }
    node.audits(&["token:team", "rate_limited"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_waits_leases_and_bytes_are_counted() {
    let node = Node::closed().await;
    let limits = json!({"streams": 2, "waits": 1, "sessions": 1, "bytes": "10KiB"});
    let team =
        node.add("team", json!({"allow": ["read,write kv/a/*", "read v2/a/*"], "limits": limits})).await;
    let create = json!({"create_request": under("a/w")});
    let cancel = json!({"cancel_request": {"watch_id": 1}});
    let mut frames = watch(&team, &[create.clone(), create.clone(), create.clone(), cancel, create]).await;
    assert_eq!(frame(&mut frames).await["result"]["watch_id"], "1");
    assert!(frame(&mut frames).await["result"]["cancel_reason"].as_str().unwrap().ends_with(TOO_MANY));
    assert_eq!(frame(&mut frames).await["result"]["canceled"], true);
    assert_eq!(frame(&mut frames).await["result"]["watch_id"], "2");
    assert_eq!(refused(&team, "election/observe", json!({"name": b64("a")}), 429).await, TOO_MANY);
    team.get("/v2/keys/a?wait=true&stream=true").expect(429).await;

    v3(&team, "lease/grant", json!({"ID": 7, "TTL": 600})).await;
    assert_eq!(refused(&team, "lease/grant", json!({"TTL": 600}), 429).await, TOO_MANY);
    v3(&team, "lease/keepalive", json!({"ID": 7})).await;

    put(&team, "a/0", "holds", 0).await;
    let lock = json!({"name": b64("a"), "lease": 7});
    let waiting = tokio::spawn(team.post("/v3/lock/lock", lock.to_string()).send());
    has_keys(&team, "a/", "a0", 2).await;
    assert_eq!(refused(&team, "lock/lock", lock, 429).await, TOO_MANY);
    team.get("/v2/keys/a?wait=true").expect(429).await;
    v3(&team, "lock/unlock", json!({"key": b64("a/0")})).await;
    assert_eq!(waiting.await.unwrap().unwrap().status, 200);

    let large = json!({"key": b64("a/large"), "value": b64(&"x".repeat(20_000))});
    assert!(refused(&team, "kv/put", large, 429).await.ends_with("database space exceeded"));
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_request_frees_nothing_and_is_not_proposed() {
    let node = Node::closed().await;
    let team = node.add("team", json!({"allow": ["read kv/a"], "limits": {"rate": 1}})).await;
    let proposals = async || {
        let metrics = node.admin.get("/metrics").expect(200).await.text();
        metrics.lines().find(|line| line.starts_with("coracle_raft_proposals_total ")).unwrap().to_owned()
    };
    // The first etcd API call ensures that revision 1 exists.
    v3(&node.admin, "kv/deleterange", json!({"key": b64("a")})).await;
    let key = json!({"key": b64("b")});
    let before = proposals().await;
    let deletes = json!({"success": [{"request_delete_range": key}]});
    let calls = (0..10).flat_map(|_| {
        [
            team.post("/v3/kv/deleterange", key.to_string()),
            team.post("/v3/kv/txn", deletes.to_string()),
            team.delete("/v2/keys/b"),
        ]
    });
    let replies =
        futures::future::try_join_all(calls.map(coracle_tests::http::TestRequest::send)).await.unwrap();
    assert!(replies.iter().any(|it| it.status == 429), "{replies:?}");
    assert!(replies.iter().all(|it| it.status > 400), "{replies:?}");
    assert_eq!(proposals().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_without_bodies_do_not_occupy_admission_slots() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let node = Node::closed().await;
    let team = node.add("team", json!({"allow": [], "limits": {"streams": 1}})).await;
    let head = async |path: &str, more: &str| {
        let mut tcp = tokio::net::TcpStream::connect(node.cluster.nodes[0].address()).await.unwrap();
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: localhost\r\n{more}Expect: 100-continue\r\nContent-Length: 9\r\n\r\n"
        );
        tcp.write_all(head.as_bytes()).await.unwrap();
        tcp.read_u8().await.unwrap();
        tcp
    };
    let mut open = Vec::new();
    for path in ["/v1/auth/login", "/v3/auth/authenticate", "/v3/cluster/member/list"] {
        open.push(head(path, "").await);
    }
    let metrics = node.admin.get("/metrics").expect(200).await.text();
    assert!(metrics.contains("\ncoracle_requests_in_flight 1\n"), "{metrics}");
    for _ in 0..16 {
        open.push(head("/v3/lease/keepalive", &format!("Authorization: {}\r\n", super::token("team"))).await);
    }
    refused(&team, "lease/keepalive", json!({"ID": 1}), 429).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn write_rate_is_shared_by_all_protocols() {
    let node = Node::closed().await;
    let team = node.add("team", json!({"allow": ["admin *"]})).await;
    v3(&team, "lease/grant", json!({"ID": 7, "TTL": 600})).await;
    let held = v3(&team, "lock/lock", json!({"name": b64("lock"), "lease": 7})).await;
    team.put("/v2/keys/leader?value=me&ttl=600", "").expect(201).await;
    node.set_role("team", json!({"allow": ["admin *"], "write_rate": 10})).await;
    put(&team, "a", &"x".repeat(100_000), 0).await;
    let small = json!({"key": b64("b"), "value": b64("x")});
    assert_eq!(refused(&team, "kv/put", small.clone(), 429).await, TOO_MANY);
    for request in [
        team.post("/v3/kv/put", small.to_string()),
        team.put("/v2/keys/b?value=x", ""),
        team.put("/v1/kv/b", "x"),
    ] {
        let reply = request.expect(429).await;
        assert!(reply.header("retry-after").parse::<u64>().unwrap() > 1, "{}", reply.text());
    }
    v3(&team, "lease/keepalive", json!({"ID": 7})).await;
    v3(&team, "lease/grant", json!({"ID": 8, "TTL": 600})).await;
    v3(&team, "lock/unlock", json!({"key": held["key"]})).await;
    v3(&team, "lease/revoke", json!({"ID": 7})).await;
    v3(&team, "kv/deleterange", json!({"key": b64("a")})).await;
    team.put("/v2/keys/leader?refresh=true&ttl=600&prevValue=me", "").expect(200).await;
    team.delete("/v2/keys/leader?prevValue=me").expect(200).await;
}
