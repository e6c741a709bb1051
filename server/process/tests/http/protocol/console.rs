//! Tests of how the console's files are served.

use std::fs;

use crate::auth::TestPrincipal;
use crate::support::client::Client;
use crate::support::server::start;

const HTML: (&str, &str) = ("Accept", "text/html,*/*;q=0.8");
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; worker-src 'self'; \
    img-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types console-worker";

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_gets_the_embedded_page_without_credentials() {
    let server = start(|_| {}).await;
    TestPrincipal::anonymous(&server).enable_auth().await;
    let mut client = Client::connect(server.address).await;
    let page = client.call("GET", "/?from=a-link", &[HTML], b"").await;
    assert_eq!(page.text(), include_str!("../../../../../clients/console/src/index.html"));
    assert_eq!(page.header("content-type"), Some("text/html; charset=utf-8"));
    assert_eq!(page.header("content-security-policy"), Some(POLICY));
    let text = client.get("/").await;
    assert!(text.text().starts_with("Coracle "), "{}", text.text());
    assert_eq!([page.header("vary"), text.header("vary")], [Some("accept"); 2]);
    assert_eq!(client.get("/console/missing.js").await.code(), "route_not_found");
}

#[tokio::test]
async fn console_dir_is_read_for_each_request_and_revalidated() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("live")).unwrap();
    for (name, text) in [("index.html", "page"), ("live/worker.js", "first"), ("style.css", "")] {
        fs::write(folder.path().join(name), text).unwrap();
    }
    let server = start(|config| config.console_dir = Some(folder.path().into())).await;
    let mut client = Client::connect(server.address).await;
    assert_eq!(client.call("GET", "/", &[HTML], b"").await.text(), "page");
    let style = client.call("GET", "/console/style.css", &[("Sec-Fetch-Dest", "style")], b"").await;
    assert_eq!(style.header("content-type"), Some("text/css; charset=utf-8"));

    let mut load = async |known: &str| {
        let headers = [("Sec-Fetch-Dest", "worker"), ("If-None-Match", known)];
        client.call("GET", "/console/live/worker.js", &headers, b"").await
    };
    let first = load("\"other\"").await;
    assert_eq!(first.header("content-type"), Some("text/javascript; charset=utf-8"));
    assert_eq!(first.header("content-security-policy"), Some(POLICY));
    assert_eq!(first.header("cache-control"), Some("no-cache"));
    let etag = first.header("etag").unwrap();
    for known in [etag, &format!("\"other\", W/{etag}")] {
        let unchanged = load(known).await;
        // A browser copies the headers of a 304 to its cached response.
        assert_eq!((unchanged.status, unchanged.header("content-type")), (304, None), "{known}");
    }
    fs::write(folder.path().join("live/worker.js"), "second").unwrap();
    assert_eq!(load(etag).await.text(), "second");
}

#[tokio::test]
async fn console_dir_serves_no_hidden_file_and_none_outside_it() {
    let outer = tempfile::tempdir().unwrap();
    let folder = outer.path().join("src");
    fs::create_dir_all(folder.join("sub")).unwrap();
    for name in ["private", "src/index.html", "src/.hidden"] {
        fs::write(outer.path().join(name), "x").unwrap();
    }
    let server = start(|config| config.console_dir = Some(folder)).await;
    let mut client = Client::connect(server.address).await;
    let absolute = outer.path().join("private").display().to_string();
    let long = "a".repeat(5000);
    for name in [
        "../private",
        "sub/../../private",
        "%2e%2e%2fprivate",
        &absolute,
        ".hidden",
        "sub",
        "index.html/a",
        &long,
    ] {
        assert_eq!(client.get(&format!("/console/{name}")).await.code(), "route_not_found", "{name}");
    }
}
