//! Tests that the etcd API and `/v1/auth` manage the same users and roles.

use serde_json::json;

use super::super::{b64, put, refused, v3};
use super::{BAD_TOKEN, DENIED, Node, PLANTED, client, is_planted, under};

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_by_etcd_leaves_the_other_rules_of_a_role() {
    let node = Node::closed().await;
    let others = ["read,write locks/a.*", "admin */team.*"];
    node.set_role("r", json!({"allow": others, "limits": {"rate": 5}})).await;
    let role = async || node.admin.get("/v1/auth/roles/r").expect(200).await.json();
    for kind in ["READWRITE", "READ"] {
        let mut perm = under("app");
        perm["permType"] = kind.into();
        v3(&node.admin, "auth/role/grant", json!({"name": "r", "perm": perm})).await;
    }
    assert_eq!(role().await["allow"], json!([others[0], others[1], "read kv/app/*"]));
    let team = json!({"permType": "READWRITE", "key": b64("team."), "range_end": b64("team/")});
    assert_eq!(
        v3(&node.admin, "auth/role/get", json!({"role": "r"})).await["perm"],
        json!([under("app"), team])
    );

    let revoke =
        |keys: &serde_json::Value| json!({"role": "r", "key": keys["key"], "range_end": keys["range_end"]});
    assert!(refused(&node.admin, "auth/role/revoke", revoke(&team), 400).await.contains("admin */team.*"));
    let lower = json!({"name": "r", "perm": {"permType": "READ", "key": team["key"], "range_end": team["range_end"]}});
    assert!(refused(&node.admin, "auth/role/grant", lower, 400).await.contains("admin */team.*"));
    v3(&node.admin, "auth/role/revoke", revoke(&under("app"))).await;
    let left = role().await;
    assert_eq!((&left["allow"], &left["limits"]["rate"]), (&json!(others), &json!(5)));
    let last = refused(&node.admin, "auth/role/delete", json!({"role": "admin"}), 400).await;
    assert_eq!(last, "etcdserver: invalid auth management");
    node.audits(&["token:admin", "/v3/auth/role/grant", "read kv/app/*", "done"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn password_works_in_all_apis_and_never_leaks() {
    let node = Node::closed().await;
    let nobody = node.nobody();
    let url = node.nobody().base();
    node.set_role("r", json!({"allow": ["read,write kv/a/*", "write v2/a/*"]})).await;
    let ann = json!({"name": "ann", "password": PLANTED});
    v3(&node.admin, "auth/user/add", ann.clone()).await;
    v3(&node.admin, "auth/user/grant", json!({"user": "ann", "role": "r"})).await;
    let login = client(url, v3(nobody, "auth/authenticate", ann.clone()).await["token"].as_str().unwrap());
    put(&login, "a/1", "v", 0).await;
    login.get("/v1/kv/a/1").expect(200).await;
    assert_eq!(v3(&login, "auth/user/get", json!({"name": "ann"})).await["roles"], json!(["r"]));
    v3(&login, "auth/role/get", json!({"role": "r"})).await;
    assert_eq!(refused(&login, "auth/role/get", json!({"role": "admin"}), 403).await, DENIED);
    let basic = |password: &str| client(url, &format!("Basic {}", b64(&format!("ann:{password}"))));
    basic(PLANTED).put("/v2/keys/a/1?value=1", "").expect(201).await;
    basic("another").get("/v2/members").expect(401).await;

    for wrong in [json!({"name": PLANTED, "password": "ann"}), json!({"password": [PLANTED]}), json!([ann])] {
        assert!(!is_planted(&refused(nobody, "auth/authenticate", wrong, 400).await));
    }
    v3(&node.admin, "auth/user/changepw", json!({"name": "ann", "password": format!("{PLANTED}2")})).await;
    assert_eq!(refused(&login, "kv/range", under("a"), 401).await, BAD_TOKEN);
    refused(nobody, "auth/authenticate", ann, 400).await;
    node.audits(&["user:ann", "/v3/auth/authenticate", "done"]).await;
    node.audits(&["user:ann", "/v3/auth/authenticate", "unauthenticated"]).await;
    node.has_kept_its_secrets().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn auth_enable_reports_a_root_user_that_cannot_log_in() {
    let node = Node::open().await;
    let nobody = node.nobody();
    v3(nobody, "auth/user/add", json!({"name": "root", "options": {"no_password": true}})).await;
    v3(nobody, "auth/role/add", json!({"name": "root"})).await;
    v3(nobody, "auth/user/grant", json!({"user": "root", "role": "root"})).await;
    assert!(refused(nobody, "auth/enable", json!({}), 400).await.contains("a password"));
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_log_records_foreign_lease_revocation_and_bounds_names() {
    let node = Node::closed().await;
    v3(&node.add("team", json!({})).await, "lease/grant", json!({"ID": 7, "TTL": 600})).await;
    refused(&node.admin, "auth/user/add", json!({"name": "x".repeat(100_000), "password": "p"}), 400).await;
    v3(&node.admin, "lease/revoke", json!({"ID": 7})).await;
    node.audits(&["token:admin", "the lease of another", "done"]).await;
    assert!(node.cluster.nodes[0].log().lines().all(|line| line.len() < 10_000));
}
