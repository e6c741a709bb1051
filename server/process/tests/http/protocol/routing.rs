//! Tests of the router: route labels, and unknown paths, methods and parameters.

use crate::support::client::Client;
use crate::support::server::start;

#[tokio::test]
async fn route_labels_contain_no_client_chosen_names() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let routes: [(&str, u16, &[&str]); 6] = [
        ("/v1/locks/{name}", 404, &["/v1/locks/chosen", "/v1/locks/chosen%2Fx"]),
        ("/v1/locks/{name}/acquire", 405, &["/v1/locks/chosen/acquire"]),
        ("/v1/sessions/{id}", 404, &["/v1/sessions/chosen"]),
        ("/v1/kv", 200, &["/v1/kv", "/v1/kv/"]),
        ("/v1/kv", 404, &["/v1/kv//chosen", "/v1/kv/chosen%ff"]),
        ("other", 404, &["/v1/locks/", "/v1/locks/chosen/acquire/more", "/v1/nothing/chosen", "/v1/kvx"]),
    ];
    for (route, status, paths) in routes {
        for method in ["GET", "HEAD"] {
            for path in paths {
                assert_eq!(client.call(method, path, &[], b"").await.status, status, "{method} {path}");
            }
            let line =
                format!("{{route=\"{route}\",method=\"{method}\",status=\"{status}\"}} {}\n", paths.len());
            let metrics = client.get("/metrics").await.text();
            assert!(metrics.contains(&line), "{line}{metrics}");
            assert!(!metrics.contains("/chosen"), "{line}{metrics}");
        }
    }
}

#[tokio::test]
async fn method_not_allowed_lists_the_allowed_methods() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for (method, path, allowed) in [
        ("DELETE", "/v1/locks/a/acquire", "POST"),
        ("POST", "/v1/locks/a", "GET, HEAD, PUT, DELETE"),
        ("PURGE", "/v1/kv?key=a", "GET, HEAD, PUT, DELETE, POST"),
        ("PUT", "/v1/kv/", "GET, HEAD, DELETE"),
    ] {
        let response = client.call(method, path, &[], b"").await;
        assert_eq!((response.status, response.header("allow")), (405, Some(allowed)), "{method} {path}");
    }
}

#[tokio::test]
async fn a_key_and_a_range_have_their_own_parameters() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for path in ["/v1/kv/a/b?prefix=a", "/v1/kv?key=a&prefix=a", "/v1/kv?prefix=a&if_match=1"] {
        assert_eq!(client.call("DELETE", path, &[], b"").await.code(), "unknown_parameter", "{path}");
    }
}

#[test]
fn claims_and_receives_are_the_acquiring_routes() {
    let mut paths: Vec<_> = coracle_http::acquiring_paths().collect();
    paths.sort_unstable();
    assert_eq!(
        paths,
        [
            "/v1/barriers/{name}/enter",
            "/v1/elections/{name}/campaign",
            "/v1/locks",
            "/v1/locks/{name}/acquire",
            "/v1/queues/{name}/receive",
            "/v1/semaphores/{name}/acquire",
            "/v1/topics/{topic}/subscriptions/{name}/receive"
        ]
    );
}

#[tokio::test]
async fn the_committed_document_is_served() {
    let server = start(|_| {}).await;
    let response = Client::connect(server.address).await.get("/openapi.json").await;
    assert_eq!(response.header("content-type"), Some("application/json"));
    assert!(response.text() == include_str!("../../../../../api/openapi.json"));
}

#[tokio::test]
async fn every_embedded_file_of_the_console_is_served() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    assert!(coracle_manual::console_file("index.html").is_some());
    for (name, content) in coracle_manual::CONSOLE {
        assert!(client.get(&format!("/console/{name}")).await.body == *content, "{name}");
    }
}
