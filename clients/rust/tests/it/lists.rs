//! Tests that filtered lists and counts continue past empty pages.

use coracle_client::Coracle;

use crate::fake::{Fake, Reply};

/// A server that returns these pages in order.
async fn serving(pages: &'static [&'static str]) -> (Fake, Coracle) {
    let server = Fake::start(move |request| {
        let number = request.line().split_once("cursor=").map_or(0, |(_, number)| number.parse().unwrap());
        Reply::json(200, pages[number])
    })
    .await;
    let client = Coracle::builder().endpoints([server.url.as_str()]).build().unwrap();
    (server, client)
}

#[tokio::test]
async fn a_filtered_list_ends_only_without_a_cursor() {
    let (server, client) = serving(&[
        r#"{"items":[],"scanned":20000,"next_cursor":"1","revision":7}"#,
        r#"{"items":[{"name":"a.sold","value":1,"mod_revision":2}],"scanned":20000,"next_cursor":"2","revision":7}"#,
        r#"{"items":[],"scanned":1,"next_cursor":null,"revision":7}"#,
    ])
    .await;
    let found = client.counters().query().prefix("a.").contains("so ld").all().await.unwrap();
    assert_eq!(found.iter().map(|counter| &counter.name).collect::<Vec<_>>(), ["a.sold"]);
    assert_eq!(server.lines().last().unwrap(), "GET /v1/counters?prefix=a.&contains=so%20ld&cursor=2");
}

#[tokio::test]
async fn partial_counts_are_added() {
    let (server, client) = serving(&[
        r#"{"items":[],"count":3,"scanned":20000,"next_cursor":"1","revision":7}"#,
        r#"{"items":[],"count":0,"scanned":20000,"next_cursor":"2","revision":7}"#,
        r#"{"items":[],"count":1,"scanned":1,"next_cursor":null,"revision":7}"#,
    ])
    .await;
    assert_eq!(client.locks().query().attention().count().await.unwrap(), (4, 7));
    assert_eq!(server.lines().last().unwrap(), "GET /v1/locks?attention=true&count_only=true&cursor=2");
    assert_eq!(client.kv().list("").contains("a").count().await.unwrap(), (4, 7));
}
