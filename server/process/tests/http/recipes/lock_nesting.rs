//! Tests of the `within` parameter of lock acquires.

use crate::support::server::{start, start_in_real_time};

#[tokio::test]
async fn a_wait_for_an_enclosing_session_is_a_deadlock() {
    let server = start_in_real_time(|_| {}).await;
    let outer = server.session().await;
    let inner = server.session().await;
    server.expect(200, "POST", &format!("/v1/locks/a/acquire?session={outer}"), "").await;
    let path = format!("/v1/locks/a/acquire?session={inner}&within={outer}&wait=1ms&keep=true");
    server.expect(409, "POST", &path, "").await;
}

#[tokio::test]
async fn a_malformed_or_long_list_of_enclosing_sessions_is_rejected() {
    let server = start(|_| {}).await;
    let session = server.session().await;
    for within in ["x".to_owned(), format!("{session},"), [session.as_str(); 33].join(",")] {
        server.expect(400, "POST", &format!("/v1/locks/a/acquire?ttl=1m&within={within}"), "").await;
    }
}
