//! Tests of what browsers need: the home page, working links, and `EventSource` reconnection.

use crate::support::client::Client;
use crate::support::server::start;

const HTML: (&str, &str) = ("Accept", "text/html,*/*;q=0.8");
const EVENTS: (&str, &str) = ("Accept", "text/event-stream");

#[tokio::test]
async fn the_home_page_shows_status_and_working_links() {
    let server = start(|config| config.name = "<i>n".to_owned()).await;
    let mut client = Client::connect(server.address).await;
    let text = client.get("/").await.text();
    assert!(text.contains(env!("CARGO_PKG_VERSION")), "{text}");
    assert!(text.contains("The leader is <i>n."), "{text}");
    let links: Vec<_> =
        text.split_once("More:").unwrap().1.split_whitespace().filter(|it| it.starts_with('/')).collect();
    assert!(links.contains(&"/docs/quickstart"), "{text}");
    for link in links {
        let answer = client.get(link).await;
        assert_eq!((answer.status, answer.header("cache-control")), (200, Some("no-store")), "{link}");
    }
}

#[tokio::test]
async fn links_stay_within_the_prefix_of_a_proxy() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for (path, up) in [
        ("/docs", ""),
        ("/docs?q=a/b", ""),
        ("/problems/lock_held", "../"),
        ("/docs/quickstart.md", "../"),
        ("/docs/reference/errors/lock_held", "../../../"),
        ("/docs/recipes/", "../../"),
        ("/docs/recipes/locks", "../../"),
    ] {
        let page = client.call("GET", path, &[HTML], b"").await.text();
        assert!(!page.contains("href=\"/"), "{path}");
        assert!(!page.contains("action=\"/"), "{path}");
        assert!(page.contains(&format!("href=\"./{up}docs/quickstart\"")), "{path}");
        assert!(page.contains(&format!("href=\"./{up}\">Console<")), "{path}");
    }
}

#[tokio::test]
async fn last_event_id_overrides_the_url() {
    let server = start(|_| {}).await;
    let mut client = Client::connect(server.address).await;
    for _ in 0..3 {
        client.put("/v1/kv/a", b"x").await;
    }
    for _ in 0..3 {
        client.post("/v1/topics/t/messages", b"x").await;
    }
    for url in ["kv/a?after=1", "events?after=1", "topics/t/messages?after=1", "topics/t/messages?from=2"] {
        for (seen, next) in [("2", "id: 3\n"), ("", "id: 2\n")] {
            let headers = [EVENTS, ("Last-Event-ID", seen)];
            let text = client.call("GET", &format!("/v1/{url}&limit=1"), &headers, b"").await.text();
            assert!(text.contains(&format!("event: change\n{next}")), "{url} {seen}: {text}");
        }
    }
}

#[tokio::test]
async fn a_rejected_event_source_can_reconnect() {
    let full = start(|config| config.max_streams = 0).await;
    let busy = start(|config| config.max_requests = 0).await;
    let sound = start(|config| config.request_timeout = "500ms".parse().unwrap()).await;
    for (server, code) in [(&full, "too_many_streams"), (&busy, "overloaded"), (&sound, "not_ready")] {
        let path = "/v1/kv/a?watch=true&min_revision=9";
        let headers = [EVENTS, ("Last-Event-ID", "7")];
        let answer = Client::connect(server.address).await.call("GET", path, &headers, b"").await;
        assert_eq!((answer.status, answer.header("content-type")), (200, Some(EVENTS.1)));
        let text = answer.text();
        let data = text.strip_prefix("retry: 1000\nevent: error\nid: 7\ndata: ").unwrap();
        assert_eq!(serde_json::from_str::<serde_json::Value>(data).unwrap()["problem"]["code"], code);
        assert_eq!(Client::connect(server.address).await.get(path).await.code(), code);
    }
    let wrong = Client::connect(sound.address).await.call("GET", "/v1/kv/a?typo=1", &[EVENTS], b"").await;
    assert_eq!(wrong.status, 400, "what cannot pass ends it");
}

#[tokio::test]
async fn an_event_source_over_the_connection_limit_is_told_to_retry() {
    let server = start(|config| config.max_connections = 0).await;
    let response = Client::connect(server.address).await.call("GET", "/v1/events", &[EVENTS], b"").await;
    assert_eq!(response.status, 200);
    assert!(response.text().starts_with("retry: 1000\nevent: error\n"), "{response:?}");
}
