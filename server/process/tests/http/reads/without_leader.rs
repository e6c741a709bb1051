//! Tests for every read in the OpenAPI document that `consistency=stale` needs no leader.

use std::time::Duration;

use coracle_server::config::InitialMember;
use coracle_test_support::{ports, wait};
use serde_json::Value;

use crate::openapi::{example, operations};
use crate::reads::attention::run;
use crate::support::client::{Client, request};
use crate::support::server::{TestServer, start};

/// Returns the survivor of two members.
async fn without_leader() -> (TestServer, String) {
    let peers = [0, 1].map(|_| format!("127.0.0.1:{}", ports::reserve()));
    let member = async |index: usize| {
        start(|config| {
            config.name = format!("n{index}");
            config.peer_listen = peers[index].parse().unwrap();
            let listed = |n: usize| InitialMember { name: format!("n{n}"), peer: peers[n].clone() };
            config.initial_cluster.0 = vec![listed(0), listed(1)];
        })
        .await
    };
    let (survivor, other) = tokio::join!(member(0), member(1));
    let session = survivor.session().await;
    run(&survivor, &["POST queues/mail/messages x", "PUT topics/orders/subscriptions/billing {}"]).await;

    other.stop().await;
    wait::within("the node has no leader", Duration::from_mins(1), async || {
        let response = Client::connect(survivor.address).await.get("/v1/kv/a").await;
        if response.json()["code"] == "no_leader" { Ok(()) } else { Err(response.text()) }
    })
    .await;
    (survivor, session)
}

/// Returns the target of the operation with each parameter, and with each value of one that has few.
fn targets(path: &str, operation: &Value, session: &str) -> Vec<String> {
    let needs = operation["x-needs"].as_str().unwrap_or_default();
    let extra = format!("consistency=stale&{needs}");
    let mut targets = vec![example(path, operation, None, &extra, session).target];

    let parameters = operation["parameters"].as_array().unwrap().iter().filter(|it| it["in"] == "query");
    // These ask for a fresher state than the node can know that it has.
    let waits = ["consistency", "max_stale", "min_revision", "wait", "after", "min"];
    for parameter in parameters.filter(|it| !waits.iter().any(|name| it["name"] == *name)) {
        targets.push(example(path, operation, Some(parameter), &extra, session).target);
        for word in parameter["schema"]["enum"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            let extra = format!("{extra}&{}={word}", parameter["name"].as_str().unwrap());
            targets.push(example(path, operation, None, &extra, session).target);
            targets.push(example(path, operation, None, &format!("{extra}&watch=true"), session).target);
        }
    }
    targets
}

#[tokio::test(flavor = "multi_thread")]
async fn every_stale_read_works_without_a_leader() {
    let (server, session) = Box::pin(without_leader()).await;

    let mut succeeded = 0;
    let mut failed = Vec::new();
    for (_, path, operation) in operations().into_iter().filter(|(method, ..)| method == "GET") {
        for target in targets(path, operation, &session).into_iter().filter(|it| !it.contains("wait=")) {
            let mut client = Client::connect(server.address).await;
            client.send(&request("GET", &target, &[], b"")).await;
            let status = client.head().await.unwrap().status;
            succeeded += usize::from(status == 200);
            // A probe reports that there is no leader, and a pick that there is no instance.
            if status >= 500 && path != "/readyz" && !path.ends_with("/pick") {
                failed.push(format!("{status} {target}"));
            }
        }
    }
    assert!(failed.is_empty(), "{failed:#?}");
    assert!(succeeded > 200, "{succeeded}");
}
