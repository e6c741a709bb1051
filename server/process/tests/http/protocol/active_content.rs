//! Tests that a browser cannot load a stored value as code, while other clients get the stored content type.

use crate::support::client::Client;
use crate::support::server::start;

type Headers<'a> = &'a [(&'a str, &'a str)];

const TEXT: &str = "text/plain; charset=utf-8";
const AGENT: (&str, &str) =
    ("User-Agent", "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/156.0.0.0");
const LANGUAGE: (&str, &str) = ("Accept-Language", "en-US,en;q=0.9");

/// Requests that may load code. Those without `Sec-Fetch-Dest` are what a browser sends over plain HTTP.
const LOADS: &[Headers<'_>] = &[
    &[("Sec-Fetch-Dest", "script")],
    &[("Sec-Fetch-Dest", "style")],
    &[("Sec-Fetch-Dest", "worker")],
    &[("Sec-Fetch-Dest", "serviceworker")],
    &[("Sec-Fetch-Dest", "audioworklet")],
    &[("Sec-Fetch-Dest", "script"), ("Coracle-Console", "1")],
    &[AGENT],
    &[LANGUAGE],
    &[("Referer", "http://localhost/")],
    &[AGENT, LANGUAGE, ("Authorization", "Bearer added-by-a-proxy")],
];

/// curl, Node.js, PowerShell, and scripts in a browser.
const READS: &[Headers<'_>] = &[
    &[("User-Agent", "curl/8.14.1")],
    &[("User-Agent", "node"), ("Accept-Language", "*"), ("Sec-Fetch-Mode", "cors")],
    &[("User-Agent", "Mozilla/5.0 (Windows NT 10.0; en-US) PowerShell/7.5.0")],
    &[AGENT, LANGUAGE, ("Sec-Fetch-Dest", "empty")],
    &[AGENT, LANGUAGE, ("Coracle-Console", "1")],
    &[AGENT, LANGUAGE, ("Coracle-Values", "base64")],
];

/// Stores a value in every resource type that returns it raw to a GET, and returns those URLs.
async fn store(client: &mut Client, name: &str, content_type: &str) -> [String; 4] {
    for (method, target) in [
        ("PUT", format!("/v1/kv/{name}")),
        ("POST", format!("/v1/elections/{name}/campaign?ttl=1h")),
        ("POST", format!("/v1/topics/{name}/messages")),
    ] {
        let stored = client.call(method, &target, &[("Content-Type", content_type)], b"1").await;
        assert!(stored.status < 300, "{target} {content_type}: {}", stored.text());
    }
    [
        format!("/v1/kv/{name}"),
        format!("/v1/kv?key={name}"),
        format!("/v1/elections/{name}?format=raw"),
        format!("/v1/topics/{name}/messages/1?format=raw"),
    ]
}

#[tokio::test]
async fn only_a_load_by_a_browser_loses_an_active_content_type() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    let types = [
        "text/javascript",
        "Application/X-ECMAScript ;charset=utf-16",
        "text/jscript",
        "text/livescript",
        "text/plain;a=b, text/javascript",
        "text/javascript(comment)",
        "TEXT/CSS",
        "application/wasm",
        "application/x-unknown-content-type",
        "multipart/x-mixed-replace; boundary=a",
        "*/*",
    ];
    for (index, stored) in types.into_iter().enumerate() {
        for url in store(&mut client, &format!("v{index}"), stored).await {
            for (clients, expected) in [(LOADS, TEXT), (READS, stored)] {
                for headers in clients {
                    let value = client.call("GET", &url, headers, b"").await;
                    let seen = (value.header("content-type"), value.header("x-content-type-options"));
                    assert_eq!(seen, (Some(expected), Some("nosniff")), "{url} {headers:?}");
                    assert_eq!(value.header("content-security-policy"), Some("sandbox; default-src 'none'"));
                    assert_eq!(
                        (value.text().as_str(), value.header("cache-control")),
                        ("1", Some("no-store"))
                    );
                }
            }
        }
    }
}

#[tokio::test]
async fn a_browser_gets_passive_content_types_unless_it_imports_them() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for stored in [
        "image/png",
        "application/vnd.shop.subscription+json",
        "application/yaml",
        "text/html; charset=utf-8",
        "application/json",
    ] {
        client.call("PUT", "/v1/kv/k", &[("Content-Type", stored)], b"1").await;
        for (header, expected) in [
            (LANGUAGE, stored),
            (("Sec-Fetch-Dest", "document"), stored),
            (("Sec-Fetch-Dest", "json"), TEXT),
            (("Accept", "application/json,*/*;q=0.5"), TEXT),
        ] {
            let value = client.call("GET", "/v1/kv/k", &[AGENT, header], b"").await;
            assert_eq!(value.header("content-type"), Some(expected), "{header:?}");
        }
    }
}

#[tokio::test]
async fn no_response_to_a_browser_can_be_sniffed_or_embedded_by_another_origin() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    client.put("/v1/kv/k", b"alert(1)").await;
    client.put("/v2/keys/k?value=alert(1)", b"").await;
    for url in [
        "/v1/kv/k",
        "/v1/kv?prefix=k",
        "/v2/keys/k",
        "/v2/keys/alert(1)",
        "/v3/a",
        "/alert(1)",
        "/metrics",
        "/",
    ] {
        let response = client.call("GET", url, &[AGENT, LANGUAGE], b"").await;
        assert_eq!(response.header("x-content-type-options"), Some("nosniff"), "{url}");
        assert_eq!(response.header("cross-origin-resource-policy"), Some("same-origin"), "{url}");
    }
}
