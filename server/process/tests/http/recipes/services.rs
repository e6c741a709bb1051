//! Tests of the defaults for registrations and drains, and of the pool that the server caches between picks.

use std::collections::BTreeSet;

use coracle_api::Instant;
use coracle_app::App;
use coracle_app::resources::service;
use coracle_app::wait::deferred::Deferred;
use coracle_recipes::service::{Filter, PickRequest, Strategy};
use coracle_server::Config;
use coracle_test_support::wait;
use futures::FutureExt;
use serde_json::{Value, json};

use crate::reads::status::{metric, read};
use crate::support::client::Client;
use crate::support::server::{TestServer, start};

fn moment(instance: &Value, member: &str) -> u64 {
    instance[member].as_str().unwrap().parse::<Instant>().unwrap().unix_ms()
}

#[tokio::test]
async fn instance_id_and_drain_time_have_defaults() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let mut ids = Vec::new();
    for _ in 0..2 {
        let made = client.post("/v1/services/web/instances", br#"{"address":"10.0.0.7","port":80}"#).await;
        assert_eq!(made.status, 201);
        ids.push(made.json()["id"].as_str().unwrap().to_owned());
    }
    assert!(!ids[0].is_empty(), "{ids:?}");
    assert_ne!(ids[0], ids[1], "{ids:?}");

    let before = client.get(&format!("/v1/services/web/instances/{}", ids[0])).await.json();
    let drained = client.post(&format!("/v1/services/web/instances/{}/drain", ids[0]), b"").await.json();
    assert_eq!(drained["status"], "draining");
    let left = moment(&drained, "leaves") - moment(&before, "registered");
    // Behind the registration, on a machine that may be slow.
    assert!((30_000..90_000).contains(&left), "{left} ms");
}

/// Only the first pick after a change is notified of it, and that pick may be canceled while it updates the pool.
#[tokio::test]
async fn a_canceled_pick_leaves_no_stale_pool() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let app = App::new(server.node().clone(), Config::default());
    let filter = Filter::default();
    let pick_request = PickRequest {
        strategy: Some(Strategy::Random),
        key: "".into(),
        zone: None,
        count: 1,
        exclude: BTreeSet::new(),
    };
    let pick = || service::pick(&app, "web", &filter, pick_request.clone(), None);
    for port in 1..=20 {
        let instance = format!(r#"{{"address":"10.0.0.7","port":{port}}}"#);
        client.put("/v1/services/web/instances/a", instance.as_bytes()).await;
        // Without history the pool is laid out anew, by another thread.
        assert_eq!(client.post("/v1/maintenance/compact?keep=0", b"").await.status, 200);
        drop(pick().now_or_never());
        let Ok(Deferred::Ready((picked, _))) = pick().await else { panic!("there is one") };
        assert_eq!(picked.candidates[0].instance.description.port, port);
    }
}

#[tokio::test]
async fn instance_addresses_must_be_connectable() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for (addresses, is_taken) in [
        ("0.0.0.0 :: 0:0::0 ::ffff:0.0.0.0 255.255.255.255 224.0.0.1 ff02::1 [::1] http://web", false),
        ("10.0.0.300 10.0.0 10.0.0.1.2 10.0.0.1. 010.0.0.1 0x7f.1 0 8080 . a..b .web", false),
        ("10.0.0.255 127.0.0.1 ::1 web web.1 my_web.example. 10.0.0.1.example 482915730664", true),
    ] {
        for address in addresses.split(' ') {
            let payload = format!(r#"{{"address":"{address}"}}"#);
            let answer = client.post("/v1/services/web/instances", payload.as_bytes()).await;
            assert_eq!(answer.status, if is_taken { 201 } else { 400 }, "{address}");
        }
    }
}

#[tokio::test]
async fn a_pick_follows_the_services_strategy_unless_it_names_one() {
    let server = start(|_| {}).await;
    for (id, weight) in [("main", 99), ("canary", 1)] {
        let instance = format!(r#"{{"address":"{id}","weight":{weight}}}"#);
        server.expect(201, "PUT", &format!("/v1/services/web/instances/{id}"), instance).await;
    }
    server.expect(201, "PUT", "/v1/services/web", r#"{"strategy":"weighted"}"#).await;
    let mut client = Client::connect(server.address).await;
    for (query, expected) in [("", 0..=3), ("&strategy=round_robin", 50..=50)] {
        let mut canaries = 0;
        for _ in 0..100 {
            let picked = client.get(&format!("/v1/services/web/pick?format=raw{query}")).await;
            canaries += u32::from(picked.text() == "canary\n");
        }
        assert!(expected.contains(&canaries), "{query}: {canaries}");
    }
}

/// The services are smaller than, as large as and larger than the batch in which instances are counted.
#[tokio::test]
async fn metrics_count_instances_by_status() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/services/b-empty", "{}").await;
    let register = async |service: &str, id: u32, status: &str| {
        let body = format!(r#"{{"address":"h","status":"{status}"}}"#);
        server.expect(201, "PUT", &format!("/v1/services/{service}/instances/{id}"), body).await;
    };
    for (service, count, status) in [("a", 100, "passing"), ("c", 3, "critical"), ("d", 110, "starting")] {
        futures::future::join_all((0..count).map(|id| register(service, id, status))).await;
    }
    server.expect(200, "POST", "/v1/services/c/instances/0/drain?deadline=1h", "").await;
    let page = server.expect(200, "GET", "/metrics", "").await;
    let page = String::from_utf8_lossy(&page.body);
    for (status, count) in
        [("passing", 100), ("critical", 2), ("draining", 1), ("starting", 110), ("warning", 0)]
    {
        let line = format!("coracle_service_instances{{status=\"{status}\"}} {count}");
        assert!(page.lines().any(|it| it == line), "{line} is not in {page}");
    }
}

#[tokio::test]
async fn the_session_of_a_registration_is_named_after_its_instance() {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/services/web/instances/web-1?ttl=1m", r#"{"address":"10.0.0.7"}"#).await;

    let sessions = server.expect(200, "GET", "/v1/sessions", "").await.json();
    assert_eq!(sessions["items"][0]["name"], "web-1@10.0.0.7");
    server.stop().await;
}

async fn register(server: &TestServer, id: &str, query: &str, fields: &str) {
    let body = format!(r#"{{"address":"{id}"{fields}}}"#);
    server.expect(201, "PUT", &format!("/v1/services/web/instances/{id}?{query}"), body).await;
}

#[tokio::test]
async fn each_kind_of_pick_has_its_own_rotation() {
    let server = start(|_| {}).await;
    for (id, zone) in [("a", "east"), ("b", "east"), ("c", "west"), ("d", "west")] {
        register(&server, id, "", &format!(r#","zone":"{zone}""#)).await;
    }

    let mut client = Client::connect(server.address).await;
    for other in ["zone=west", "strategy=random", "strategy=sticky&key=k", "zone=east&exclude=c", "n=3"] {
        let mut picked = BTreeSet::new();
        for _ in 0..2 {
            picked.insert(client.get("/v1/services/web/pick?format=raw&zone=east").await.text());
            client.get(&format!("/v1/services/web/pick?{other}")).await;
        }
        assert_eq!(Vec::from_iter(picked), ["a\n", "b\n"], "{other}");
    }
}

#[tokio::test]
async fn a_pick_waits_while_all_weights_are_zero() {
    let server = start(|_| {}).await;
    register(&server, "a", "", r#","weight":0"#).await;

    let pick = server.expect(200, "GET", "/v1/services/web/pick?format=raw&wait=5m", "");
    let raise = async {
        wait::until("the pick waits", async || metric(&server, "parked_requests").await == 1).await;
        server.expect(200, "PUT", "/v1/services/web/instances/a/weight?weight=1", "").await;
    };
    let (picked, ()) = tokio::join!(pick, raise);
    assert_eq!(picked.text(), "a\n");
}

#[tokio::test]
async fn the_overrides_of_an_instance_that_is_gone_are_listed_until_they_end() {
    let server = start(|_| {}).await;
    let session = server.session().await;
    register(&server, "a", &format!("session={session}"), "").await;
    server.expect(200, "PUT", "/v1/services/web/instances/a/maintenance?note=bad", "").await;
    server.expect(200, "DELETE", &format!("/v1/sessions/{session}"), "").await;

    let listed = read(&server, "services/web").await;
    assert_eq!(listed["items"], json!([]));
    assert_eq!(listed["kept_overrides"][0]["id"], "a");
    assert_eq!(listed["kept_overrides"][0]["note"], "bad");
    assert_eq!(read(&server, "attention?family=services").await["items"], json!([]));

    server.expect(200, "DELETE", "/v1/services/web/instances/a/maintenance", "").await;
    server.expect(404, "GET", "/v1/services/web", "").await;
}

#[tokio::test]
async fn deregistering_or_draining_a_removed_instance_ends_its_kept_overrides() {
    let server = start(|_| {}).await;
    let instance = "/v1/services/web/instances/a";
    let service = async || server.expect(200, "GET", "/v1/services/web", "").await.json();
    server.expect(201, "PUT", "/v1/services/web/instances/other", r#"{"address":"h"}"#).await;

    for (method, action) in [("DELETE", ""), ("POST", "/drain")] {
        server.expect(201, "PUT", instance, r#"{"address":"h"}"#).await;
        server.expect(200, "PUT", &format!("{instance}/maintenance"), "").await;
        server.expect(200, "DELETE", &format!("{instance}?failed=true"), "").await;
        assert_eq!(service().await["kept_overrides"][0]["id"], "a");

        server.expect(200, method, &format!("{instance}{action}"), "").await;
        assert!(service().await["kept_overrides"][0].is_null());
    }
}

#[tokio::test]
async fn a_deregistration_can_keep_overrides_without_reporting_a_failure() {
    let server = start(|_| {}).await;
    let instance = "/v1/services/web/instances/a";
    let deregister = format!("{instance}?keep_overrides=true");
    server.expect(201, "PUT", instance, r#"{"address":"h"}"#).await;
    server.expect(200, "DELETE", &deregister, "").await;
    server.expect(404, "GET", "/v1/services/web", "").await;

    server.expect(201, "PUT", instance, r#"{"address":"h"}"#).await;
    server.expect(200, "PUT", &format!("{instance}/maintenance"), "").await;
    server.expect(200, "DELETE", &deregister, "").await;
    // A repeated request must not end what the first one has kept.
    server.expect(404, "DELETE", &deregister, "").await;
    server.expect(201, "PUT", instance, r#"{"address":"h"}"#).await;
    assert_eq!(server.expect(200, "GET", instance, "").await.json()["status"], "maintenance");
}
