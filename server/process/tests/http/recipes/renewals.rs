//! Tests of `POST /v1/renewals`.

use serde_json::{Value, json};

use crate::support::client::Client;
use crate::support::server::{TestServer, start};

async fn renew(server: &TestServer, status: u16, body: &Value) -> Value {
    server.expect(status, "POST", "/v1/renewals", body.to_string()).await.json()
}

#[tokio::test]
async fn each_item_has_the_result_of_its_single_renewal() {
    let server = start(|_| {}).await;
    let holder = server.session().await;
    let closed = server.session().await;
    for lock in ["kept", "broken"] {
        server.expect(200, "POST", &format!("/v1/locks/{lock}/acquire?session={holder}"), "").await;
    }
    server.expect(200, "DELETE", "/v1/locks/broken", "").await;
    server.expect(200, "DELETE", &format!("/v1/sessions/{closed}"), "").await;
    let instance = "/v1/services/web/instances/a";
    let registered = server.expect(201, "PUT", &format!("{instance}?ttl=1h"), r#"{"address":"h"}"#).await;
    let generation = registered.json()["generation"].as_u64().unwrap();

    let before = server.state();
    let body = json!({
        "sessions": [{ "id": closed }, { "id": holder, "after": 0 }],
        "instances": [
            { "service": "web", "id": "a", "generation": generation },
            { "service": "web", "id": "a", "generation": generation + 1 },
            { "service": "web", "id": "b" },
            { "service": "", "id": "b" },
        ],
    });
    let results = renew(&server, 200, &body).await;
    assert_eq!(server.state(), before);

    let codes = |list: &str| -> Vec<_> {
        results[list].as_array().unwrap().iter().map(|it| it["body"]["code"].as_str()).collect()
    };
    assert_eq!(codes("sessions"), [Some("session_expired"), None]);
    assert_eq!(
        codes("instances"),
        [None, Some("instance_replaced"), Some("instance_not_found"), Some("invalid_argument")]
    );

    let single = server.expect(200, "POST", &format!("/v1/sessions/{holder}/renew"), "").await.json();
    assert_eq!(single["lost"][0]["name"], "broken");
    assert_eq!(results["sessions"][1], json!({ "status": 200, "body": single }));
    let single = server.expect(200, "POST", &format!("{instance}/renew"), "").await.json();
    assert_eq!(results["instances"][0], json!({ "status": 200, "body": single }));
}

#[tokio::test]
async fn a_request_has_one_to_500_different_items() {
    let server = start(|_| {}).await;
    let sessions =
        |count: u64| -> Vec<_> { (1..=count).map(|id| json!({ "id": format!("{id:016x}") })).collect() };

    let results = renew(&server, 200, &json!({ "sessions": sessions(500) })).await;
    assert_eq!(results["sessions"].as_array().unwrap().len(), 500);

    let instance = json!({ "service": "web", "id": "a" });
    renew(&server, 413, &json!({ "sessions": sessions(500), "instances": [instance] })).await;
    renew(&server, 400, &json!({})).await;
    renew(&server, 400, &json!({ "sessions": ([sessions(1), sessions(1)].concat()) })).await;
    renew(&server, 400, &json!({ "instances": [instance, instance] })).await;
}

#[tokio::test]
async fn an_idempotency_key_is_ignored() {
    let server = start(|_| {}).await;
    let body = json!({ "sessions": [{ "id": server.session().await }] }).to_string();
    let mut client = Client::connect(server.address).await;
    let response = client.call("POST", "/v1/renewals", &[("Idempotency-Key", "k")], body.as_bytes()).await;
    assert_eq!(response.json()["sessions"][0]["status"], 200);
}
