//! Tests delegated administrative permissions and the dry run through the etcd APIs.

use serde_json::json;

use super::super::{b64, refused, v3};
use super::{DENIED, Node};

#[tokio::test(flavor = "multi_thread")]
async fn backup_and_reading_access_need_no_administrator() {
    let node = Node::closed().await;
    let backup = node.add("backup", json!({"allow": ["read backup"]})).await;
    let auditor = node.add("auditor", json!({"allow": ["read access"]})).await;
    let wide = node.add("wide", json!({"allow": ["read,write *", "admin cluster"]})).await;
    assert!(backup.post("/v3/maintenance/snapshot", "{}").expect(200).await.text().contains("blob"));
    v3(&auditor, "auth/user/list", json!({})).await;
    v3(&auditor, "auth/role/get", json!({"role": "wide"})).await;
    for (who, method) in [
        (&wide, "maintenance/snapshot"),
        (&wide, "auth/role/list"),
        (&wide, "cluster/member/add"),
        (&backup, "maintenance/defragment"),
        (&auditor, "maintenance/snapshot"),
        (&auditor, "auth/disable"),
    ] {
        assert_eq!(refused(who, method, json!({}), 403).await, DENIED, "{method}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dry_run_covers_v3_v2_and_clients_that_have_a_password() {
    let node = Node::open().await;
    let team = node.add("team", json!({"allow": ["read,write kv/a/*"]})).await;
    node.nobody().put("/v1/auth/users/ann", r#"{"roles":["team"],"password":"p"}"#).expect(201).await;
    v3(&team, "kv/put", json!({"key": b64("a/x")})).await;
    v3(&team, "kv/put", json!({"key": b64("b/put")})).await;
    v3(&team, "kv/range", json!({"key": b64("b/range")})).await;
    v3(&team, "kv/txn", json!({"success": [{"request_range": {"key": b64("b/txn")}}]})).await;
    team.put("/v2/keys/dir?value=1", "").expect(201).await;
    node.audits(&["dry run", "token:team", "write kv/b/put"]).await;

    // It is told to continue without credentials, on the same connection. With HTTP/1, the client may open another.
    let ann = coracle_tests::http::HttpClient::with(
        node.nobody().base(),
        reqwest::ClientBuilder::http2_prior_knowledge,
    );
    refused(&ann, "auth/authenticate", json!({"name": "ann", "password": "p"}), 400).await;
    v3(&ann, "kv/put", json!({"key": b64("a/x")})).await;
    v3(&ann, "kv/range", json!({"key": b64("b/ann")})).await;

    let report = node.nobody().get("/v1/auth/dry-run").expect(200).await.json();
    let mut found: Vec<_> = report["rejections"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| json!([it["principal"], it["missing"]]))
        .collect();
    found.sort_by_key(ToString::to_string);
    let missing = ["write kv/b/put", "read kv/b/range", "read kv/b/txn", "write v2/dir/*"];
    // The anonymous client is this test's administrator, whose token does not exist yet.
    let expected = json!([["anonymous", []], ["token:team", missing], ["user:ann", ["read kv/b/ann"]]]);
    assert_eq!(json!(found), expected);
}
