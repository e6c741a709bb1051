//! Tests that the readers of a large service share one encoded list, and that it is never out of date.

use coracle_app::App;
use coracle_app::request::body_budget::{Packed, Packer};
use coracle_app::resources::service::{ListEncoder, MatchingInstances};
use coracle_recipes::service::Filter;
use coracle_server::Config;
use coracle_store::Revision;
use futures::future::join_all;
use serde_json::{Value, json};

use crate::support::server::{TestServer, start};

/// More than a node reads without the cache.
const INSTANCES: usize = 70;

async fn register(server: &TestServer, id: usize) {
    let instance =
        json!({ "address": "10.0.0.7", "port": 80, "tags": [if id < 10 { "few" } else { "many" }] });
    server.expect(201, "PUT", &format!("/v1/services/web/instances/{id}"), instance.to_string()).await;
}

async fn start_with_service() -> TestServer {
    let server = start(|_| {}).await;
    for id in 0..INSTANCES {
        register(&server, id).await;
    }
    server
}

/// Encodes a list as the number of its instances.
struct Count;

impl ListEncoder for Count {
    fn encode(self, instances: &MatchingInstances, _: Revision) -> Packed {
        let mut packer = Packer::with_capacity(0);
        packer.buffer().extend(instances.items().count().to_string().bytes());
        packer.finish()
    }

    fn restamp(&self, list: &Packed, _: Revision) -> Packed {
        list.clone()
    }
}

#[tokio::test]
async fn a_list_is_built_once_per_change_beside_unrelated_writes() {
    for readers in [5, 50] {
        let server = start_with_service().await;
        let app = App::new(server.node().clone(), Config::default());
        for change in 1..=3 {
            register(&server, INSTANCES + change).await;
            for write in 0..2 {
                server.expect(201, "PUT", &format!("/v1/kv/{change}-{write}"), "x").await;
                let before = app.revision();
                let expected = (INSTANCES + change).to_string();
                let reads =
                    (0..readers).map(|_| app.service_lists.get(&app, "web", Filter::default(), Count));
                for (list, revision) in join_all(reads).await {
                    assert_eq!(list.unwrap().bytes, expected);
                    assert!(revision >= before);
                }
            }
            assert_eq!(app.service_lists.builds(), change as u64);
        }
    }
}

#[tokio::test]
async fn a_shared_list_has_the_latest_revision_instances_and_settings() {
    let server = start_with_service().await;
    let read = async |query: &str| -> Value {
        let before = server.state().0.0;
        let response = server.expect(200, "GET", &format!("/v1/services/web{query}"), "").await;
        let revision = response.json()["revision"].as_u64().unwrap();
        assert!(revision >= before, "{revision} {before}");
        assert_eq!(response.header("coracle-revision"), Some(&*revision.to_string()));
        response.json()
    };
    let count = |list: Value| list["items"].as_array().unwrap().len();
    let first = read("").await;
    // The revision gets another digit.
    while server.state().0.0 < 100 {
        server.expect(201, "POST", "/v1/kv/unrelated/", "x").await;
    }
    assert_eq!(read("").await["items"], first["items"]);
    assert_eq!(count(read("?tag=few").await), 10);

    server.expect(200, "DELETE", "/v1/services/web/instances/0", "").await;
    assert_eq!((count(read("").await), count(read("?tag=few").await)), (INSTANCES - 1, 9));
    server.expect(201, "PUT", "/v1/services/web", r#"{"strategy":"random"}"#).await;
    assert_eq!(read("").await["strategy"], "random");
}
