//! Tests that each part of a request needs its own permission: transaction operations, leases, and the parent
//! directories of a v2 key.

use reqwest::Method;
use serde_json::{Value, json};

use super::super::{b64, number, put, refused, v3};
use super::{DENIED, Node, PLANTED, frame, is_planted, under};

/// Builds a transaction with one comparison or operation, nested inside the branches listed in `way`.
fn nested(way: &[&str], list: &str, part: &Value) -> Value {
    way.iter().fold(json!({list: [part]}), |inner, branch| json!({*branch: [{"request_txn": inner}]}))
}

#[tokio::test(flavor = "multi_thread")]
async fn one_forbidden_operation_denies_the_whole_transaction() {
    let node = Node::closed().await;
    let team =
        node.add("team", json!({"allow": ["read,write kv/in/*", "write kv/blind/*", "write kv/own"]})).await;
    let mut revision = put(&node.admin, "out/a", PLANTED, 0).await;
    let parts = |readable: &str, writable: &str| {
        let read = b64(&format!("{readable}/a"));
        let write = b64(&format!("{writable}/a"));
        let steps = [
            json!({"request_range": {"key": read}}),
            json!({"request_range": under(readable)}),
            json!({"request_put": {"key": write}}),
            json!({"request_put": {"key": read, "prev_kv": true}}),
            json!({"request_delete_range": {"key": write}}),
            json!({"request_delete_range": {"key": read, "prev_kv": true}}),
            json!({"request_delete_range": under(readable)}),
        ];
        let steps = steps.into_iter().flat_map(|step| [("success", step.clone()), ("failure", step)]);
        steps.chain([("compare", json!({"key": read})), ("compare", under(readable))]).collect::<Vec<_>>()
    };
    for way in [&[][..], &["success"], &["failure"], &["success", "failure"], &["failure", "success"]] {
        // Test with and without a write, because a read-only transaction bypasses the log.
        for writes in [false, true] {
            let whole = |(list, part): &(&str, Value)| {
                let own = writes.then(|| json!({"request_put": {"key": b64("own")}}));
                let steps: Vec<_> =
                    own.into_iter().chain([json!({"request_txn": nested(way, list, part)})]).collect();
                if way.is_empty() && !writes { nested(way, list, part) } else { json!({"success": steps}) }
            };
            for part in parts("blind", "out") {
                assert_eq!(refused(&team, "kv/txn", whole(&part), 403).await, DENIED, "{}", whole(&part));
            }
            assert_eq!(number(&v3(&team, "kv/range", under("in")).await["header"]["revision"]), revision);
            for part in parts("in", "blind") {
                revision = number(&v3(&team, "kv/txn", whole(&part)).await["header"]["revision"]);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn write_only_caller_cannot_detect_whether_a_key_exists() {
    let node = Node::closed().await;
    let team = node.add("team", json!({"allow": ["read,write kv/in/*", "write kv/blind/*"]})).await;
    for (key, deleted) in [("blind/absent", json!("1")), ("in/absent", Value::Null)] {
        let delete = json!({"key": b64(key)});
        assert_eq!(v3(&team, "kv/deleterange", delete.clone()).await["deleted"], deleted);
        let request = nested(&["success"], "success", &json!({"request_delete_range": delete}));
        let inner = &v3(&team, "kv/txn", request).await["responses"][0]["response_txn"];
        assert_eq!(inner["responses"][0]["response_delete_range"]["deleted"], deleted, "{inner}");
    }
    for keeps in ["ignore_value", "ignore_lease"] {
        let put = json!({"key": b64("blind/absent"), keeps: true});
        assert_eq!(refused(&team, "kv/put", put.clone(), 403).await, DENIED);
        let request = nested(&["failure"], "success", &json!({"request_put": put}));
        assert_eq!(refused(&team, "kv/txn", request, 403).await, DENIED);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_of_another_principal_appears_expired() {
    let node = Node::closed().await;
    let role = json!({"allow": ["read,write kv/in/*"]});
    let owner = node.add("owner", role.clone()).await;
    let other = node.add("other", role).await;
    v3(&owner, "lease/grant", json!({"ID": 1_000_077, "TTL": 600})).await;
    put(&owner, "in/lock/f428d", "", 1_000_077).await;
    for path in
        ["lease/timetolive", "lease/keepalive", "lease/revoke", "kv/put", "lock/lock", "election/campaign"]
    {
        let answer = async |id: u64| {
            let body =
                json!({"ID": id, "keys": true, "lease": id, "key": b64("in/a"), "name": b64("in/lock")});
            let reply = other.post(&format!("/v3/{path}"), body.to_string()).send().await.unwrap();
            (reply.status, reply.text().replace(&id.to_string(), "ID"))
        };
        assert_eq!(answer(1_000_077).await, answer(1_000_078).await, "{path}");
    }
    assert_eq!(v3(&other, "lease/leases", json!({})).await["leases"], Value::Null);
    assert_eq!(v3(&owner, "lease/leases", json!({})).await["leases"], json!([{"ID": "1000077"}]));
    let request = json!({"ID": 1_000_077, "keys": true});
    assert_eq!(v3(&owner, "lease/timetolive", request.clone()).await["keys"], json!([b64("in/lock/f428d")]));

    // A lease with a key that its owner may not access can neither list its keys nor be renewed. Other leases on the
    // same stream are still renewed.
    v3(&owner, "lease/grant", json!({"ID": 5, "TTL": 600})).await;
    put(&node.admin, &format!("out/{PLANTED}"), "", 1_000_077).await;
    assert_eq!(refused(&owner, "lease/timetolive", request, 403).await, DENIED);
    let both = r#"{"ID":1000077}{"ID":5}"#;
    let mut renewals = owner.stream_with_body(Method::POST, "/v3/lease/keepalive", both).await.unwrap();
    assert_eq!(frame(&mut renewals).await["result"]["TTL"], Value::Null);
    assert_eq!(frame(&mut renewals).await["result"]["TTL"], "600");
    v3(&owner, "lease/revoke", json!({"ID": 1_000_077})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn v2_hides_directories_above_a_rule() {
    let node = Node::closed().await;
    let team = node.add("team", json!({"allow": ["write v2/top/team/*"]})).await;
    let mut answers = Vec::new();
    // Three cases: `top` does not exist, is a value, or is a directory.
    for setting in ["other?value=1", &format!("top?value={PLANTED}"), "top?dir=true"] {
        node.admin.put(&format!("/v2/keys/{setting}"), "").expect(201).await;
        for verb in [Method::GET, Method::DELETE] {
            answers.push(team.call(verb, "/v2/keys/top/team/a").expect(404).await.string("cause"));
        }
        node.admin.delete("/v2/keys/top?dir=true").send().await.unwrap();
    }
    assert_eq!(answers, ["/top/team"; 6]);
    team.put("/v2/keys/top/team/a?value=1", "").expect(201).await;
    let mut wait = team.watch("/v2/keys/top/team/a?wait=true").await;
    node.admin.delete("/v2/keys/top?recursive=true").expect(200).await;
    let received = frame(&mut wait).await;
    assert_eq!((&received["action"], &received["node"]["key"]), (&json!("delete"), &json!("/top/team")));
    assert!(received["prevNode"].is_null(), "{received}");
    assert!(!is_planted(&received.to_string()), "{received}");
}
