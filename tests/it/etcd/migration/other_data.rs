//! Tests that `import-etcd` brings users, roles and v2 keys, or names them as left behind.

use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use serde_json::{Value, json};

use super::{OF_ETCD, ask, import, imports, refuses};

async fn put_v2(http: &HttpClient, path: &str, form: &'static str) {
    let request = http
        .put(&format!("/v2/keys{path}"), form)
        .header("content-type", "application/x-www-form-urlencoded");
    assert!(request.send().await.unwrap().status < 300);
}

/// The kinds of data that were left behind, with their names.
async fn left_behind(url: &str, source: &str, options: &[&str]) -> Value {
    let (code, summary, output) = import(url, source, options).await;
    assert_eq!(code, 0, "{summary} {output}");
    assert_eq!(summary["complete"], false, "{summary} {output}");
    assert!(output.contains("the import is incomplete"), "{summary} {output}");
    let omissions = summary["left_behind"].as_array().unwrap().iter().filter(|it| it["certain"] == true);
    omissions.map(|it| (it["what"].as_str().unwrap(), it["names"].clone())).collect()
}

#[tokio::test]
async fn users_roles_and_v2_keys_are_named_or_imported() {
    let (from, to) = tokio::join!(Cluster::start(1), Cluster::start(1));
    let source = &from.nodes[0].url();
    let url = &to.nodes[0].url();
    let old = from.nodes[0].http();
    let new = to.nodes[0].http();
    imports(url, source, &[], json!({"complete": null})).await;
    imports(url, OF_ETCD, &["--dry-run"], json!({"complete": null})).await;

    let permission = json!({"permType": "READWRITE", "key": "L2Ev", "range_end": "L2Ew"});
    ask(old, "/v3/auth/role/add", json!({"name": "team"})).await;
    ask(old, "/v3/auth/role/grant", json!({"name": "team", "perm": permission})).await;
    ask(old, "/v3/auth/user/add", json!({"name": "ann", "password": "secret"})).await;
    ask(old, "/v3/auth/user/grant", json!({"user": "ann", "role": "team"})).await;
    put_v2(old, "/d", "dir=true&ttl=3600").await;
    put_v2(old, "/d/%C3%A9%3F%20%25", "value=a%26b%3D%2B").await;
    let expected = json!({"users": ["ann"], "roles": ["team"], "v2 keys": ["/d", "/d/é? %"]});
    assert_eq!(left_behind(url, source, &[]).await, expected);

    imports(url, source, &["--users", "--v2", "--dry-run"], json!({"users": 1, "roles": 1, "v2_keys": 2}))
        .await;
    assert_eq!(ask(new, "/v3/auth/user/list", json!({})).await["users"], Value::Null);
    for _ in 0..2 {
        let expected = json!({"passwords": ["ann"]});
        assert_eq!(left_behind(url, source, &["--users", "--v2"]).await, expected);
    }
    assert_eq!(ask(new, "/v3/auth/user/get", json!({"name": "ann"})).await["roles"], json!(["team"]));
    assert_eq!(ask(new, "/v3/auth/role/get", json!({"role": "team"})).await["perm"], json!([permission]));
    let directory = &new.get("/v2/keys/d").expect(200).await.json()["node"];
    assert!(directory["ttl"].is_u64(), "{directory}");
    assert_eq!(directory["nodes"][0]["value"], "a&b=+", "{directory}");
    assert_eq!(directory["nodes"][0]["key"], "/d/é? %");

    let narrower = json!({"permType": "READ", "key": "L2Ev", "range_end": "L2Ew"});
    ask(old, "/v3/auth/role/grant", json!({"name": "team", "perm": narrower})).await;
    imports(url, source, &["--users"], json!({"roles": 1})).await;
    assert_eq!(ask(new, "/v3/auth/role/get", json!({"role": "team"})).await["perm"], json!([permission]));

    put_v2(new, "/d/%C3%A9%3F%20%25", "value=changed").await;
    refuses(url, source, &["--v2"], 4, "already exists in the v2 API").await;
    imports(url, source, &["--v2", "--overwrite"], json!({"v2_keys": 2})).await;
    refuses(url, OF_ETCD, &["--v2"], 2, "needs the URL of a running etcd").await;
}
