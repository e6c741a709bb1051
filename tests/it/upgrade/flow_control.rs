//! Tests flow control, rate limits and schedules together with version 0.1.2, as a member and as a client.

use std::process::Command;

use coracle_tests::program::Release;
use reqwest::Method;
use serde_json::{Value, json};

use super::{Version, let_lead, level_rises, start_release};

const FLOW: &str = r#"{"order":"fair","group_concurrency":2,"max_in_flight":3,"rate":"100/1h","burst":4,"dedup":"while_waiting"}"#;
const REQUESTS: [(Method, &str, &str); 3] = [
    (Method::PUT, "/v1/queues/jobs", FLOW),
    (Method::POST, "/v1/rates/mail/take?rate=1/1h", ""),
    (Method::PUT, "/v1/schedules/launch", r#"{"at":"2200-01-01T00:00:00Z"}"#),
];

#[tokio::test(flavor = "multi_thread")]
async fn an_old_member_holds_the_features_back_and_an_old_client_keeps_them() {
    let Some(binary) = Release::V0_1_2.binary() else { return };
    let mut cluster = start_release(Release::V0_1_2, Version::Old(&binary), 3, &[]).await;
    for node in &mut cluster.nodes[..2] {
        Version::New.replace(node).await;
    }
    let_lead(&cluster.nodes[0]).await;
    for node in &cluster.nodes[..2] {
        for (method, path, body) in REQUESTS {
            node.http().call(method, path).body(body).expect_error(501, "not_implemented").await;
        }
    }
    cluster.nodes[0].http().put("/v1/queues/plain", r#"{"max_deliveries":2}"#).expect(201).await;
    cluster.converged().await;

    Version::New.replace(&mut cluster.nodes[2]).await;
    let node = &cluster.nodes[0];
    level_rises(node).await;
    for (method, path, body) in REQUESTS {
        let status = if method == Method::PUT { 201 } else { 200 };
        node.http().call(method, path).body(body).expect(status).await;
    }

    let old_cli = |line: &str| {
        let output =
            Command::new(&binary).args(line.split(' ')).env("CORACLE_URL", node.url()).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    old_cli("queue send jobs hello --group a");
    assert_eq!(old_cli("queue ls")[0]["name"], "jobs");
    assert_eq!(old_cli("queue show jobs")["ready"], 1);
    assert_eq!(old_cli("queue peek jobs")[0]["value"], "hello");
    let mut config = old_cli("queue config jobs");
    config["max_deliveries"] = json!(9);
    old_cli(&format!("queue config jobs {config}"));
    let queue = node.http().get("/v1/queues/jobs").expect(200).await.json();
    assert_eq!(queue["config"]["max_deliveries"], 9);
    for (setting, value) in serde_json::from_str::<Value>(FLOW).unwrap().as_object().unwrap() {
        assert_eq!(&queue[setting], value, "{setting}");
    }
}
