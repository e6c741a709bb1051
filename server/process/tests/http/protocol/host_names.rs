//! Requests for a DNS alias of the node, and the endpoints that monitoring tools written for etcd call.

use crate::support::client::{Client, RawResponse};
use crate::support::server::{TestServer, start};

async fn by_alias(server: &TestServer, line: &str, headers: &[(&str, &str)]) -> RawResponse {
    let (method, path) = line.split_once(' ').unwrap();
    let body = if method == "POST" { &br#"{"key":"YQ=="}"#[..] } else { b"" };
    let headers = [&[("Host", "etcd.example:2379")], headers].concat();
    Client::connect(server.address).await.call(method, path, &headers, body).await
}

#[tokio::test]
async fn etcd_clients_may_use_any_name_but_web_pages_may_not() {
    let server = start(|_| {}).await;
    let python = [("User-Agent", "python-requests/2.32"), ("Accept-Encoding", "gzip, deflate")];
    let origin = [("Origin", "http://etcd.example:2379")];
    for (line, field) in [("POST /v3/kv/range", "message"), ("PUT /v2/keys/a?value=1", "cause")] {
        assert!(by_alias(&server, line, &python).await.status < 300, "{line}");
        let rejected = by_alias(&server, line, &origin).await;
        assert_eq!(rejected.status, 421);
        assert!(rejected.json()[field].as_str().unwrap().contains("--allowed-host etcd.example "), "{line}");
    }
    for path in ["/v2/keys/a", "/v2/machines", "/version", "/health", "/metrics", "/readyz", "/livez/stopped"]
    {
        let line = format!("GET {path}");
        assert_eq!(by_alias(&server, &line, &python).await.status, 200, "{path}");
        // A page's same-origin GET has no `SettingOrigin`, and the page may have replaced the user agent.
        for header in
            [("Accept-Language", ""), ("User-Agent", "Mozilla/5.0"), ("Referer", "http://etcd.example/")]
        {
            assert_eq!(by_alias(&server, &line, &[header]).await.status, 421, "{path} {header:?}");
        }
    }
    assert_eq!(by_alias(&server, "GET /v1/kv/a", &python).await.code(), "host_not_allowed");
}

#[tokio::test]
async fn etcds_health_checks_are_served_by_name() {
    let server = start(|_| {}).await;
    for (path, status, text) in [
        ("/livez/serializable_read", 200, "ok\n"),
        ("/readyz/serializable_read", 200, "ok\n"),
        ("/readyz/linearizable_read?verbose", 200, "[+]linearizable_read ok\n"),
        ("/readyz/data_corruption", 200, "ok\n"),
        ("/readyz/non_learner", 200, "ok\n"),
        ("/readyz/nothing", 404, "/readyz?verbose"),
        ("/readyz?verbose&exclude=linearizable_read&exclude=data_corruption", 200, "[+]hash excluded"),
    ] {
        let response = server.expect(status, "GET", path, "").await.text();
        assert!(response.contains(text), "{path}: {response}");
    }
}

#[tokio::test]
async fn metrics_ignore_the_query_and_honor_weights() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let classic = "text/plain";
    let open = "application/openmetrics-text";
    for (accept, expected) in [
        ("text/plain;q=1,application/openmetrics-text;q=0", classic),
        ("application/openmetrics-text; version=1.0.0; q=0.2, text/plain; q=0.5", classic),
        ("application/openmetrics-text;q=0, */*", classic),
        ("text/plain, */*", classic),
        ("application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.2", open),
        ("text/plain;q=0", open),
        ("*/*", open),
    ] {
        let response = client.call("GET", "/metrics?module=etcd", &[("Accept", accept)], b"").await;
        assert!(response.header("content-type").unwrap().starts_with(expected), "{accept}");
    }
}
