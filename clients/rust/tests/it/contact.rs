//! Tests which connection failures end a call immediately, and which are retried.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coracle_client::api::Effect;
use coracle_client::{Builder, Coracle, Error};
use coracle_test_support::{ports, wait};
use futures::StreamExt;
use tokio::net::TcpListener;

use crate::fake::{Fake, Reply, Request, serve, start_clock};

/// Returns a reserved port that is not listening, and a client builder for it without a deadline.
fn closed() -> (SocketAddr, Builder) {
    start_clock();
    let address = SocketAddr::from(([127, 0, 0, 1], ports::reserve()));
    (address, Coracle::builder().endpoints([address.to_string()]).deadline(Duration::MAX))
}

fn version(_: &Request) -> Reply {
    Reply::json(200, r#"{"version":"9","api":"v1"}"#).header("connection", "close")
}

/// Serves one connection, and refuses all later ones.
async fn answer_once(listener: TcpListener) {
    let (stream, _) = listener.accept().await.unwrap();
    drop(listener);
    serve(stream, Arc::new(Mutex::new(version)), Arc::default()).await;
}

#[tokio::test]
async fn fail_fast_ends_calls_and_watches_if_no_node_is_reachable() {
    let (_, builder) = closed();
    let client = builder.fail_fast(true).on_waiting(|_| panic!("nobody waits")).build().unwrap();
    let mut watch = client.kv().watch("a").start_with_snapshot();
    let (called, watched) = tokio::join!(client.version(), watch.next());
    for error in [called.unwrap_err(), watched.unwrap().unwrap_err()] {
        assert!(
            matches!(&error, Error::Unreachable { detail, effect: Effect::None } if detail.contains("coracle serve")),
            "{error}"
        );
    }
}

#[tokio::test]
async fn client_reports_that_it_waits_for_a_node_that_starts_late() {
    static TOLD: AtomicUsize = AtomicUsize::new(0);
    let (address, builder) = closed();
    let client = builder.on_waiting(|_| _ = TOLD.fetch_add(1, Ordering::Relaxed)).build().unwrap();
    tokio::spawn(async move {
        wait::until("it is told", async || TOLD.load(Ordering::Relaxed) > 0).await;
        answer_once(TcpListener::bind(address).await.unwrap()).await;
    });
    client.version().await.unwrap();
    assert_eq!(TOLD.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn fail_fast_client_retries_a_node_that_has_responded_before() {
    let (address, builder) = closed();
    let client = builder.fail_fast(true).build().unwrap();
    tokio::spawn(answer_once(TcpListener::bind(address).await.unwrap()));
    client.version().await.unwrap();
    let again = tokio::time::timeout(Duration::from_secs(1), client.version()).await;
    assert!(!matches!(again, Ok(Err(Error::Unreachable { .. }))), "{again:?}");
}

#[tokio::test]
async fn invalid_header_value_is_not_sent() {
    let server = Fake::start(version).await;
    let with = |token| Coracle::builder().endpoints([&server.url]).bearer(token).build();
    assert!(matches!(with("a\nb"), Err(Error::Invalid(_))));
    let client = with("abc\r\n").unwrap();
    for (name, value) in [("note", "a\nb"), ("a b", "c")] {
        let sent = client.queue("q").send("m").header(name, value).await;
        assert!(matches!(&sent, Err(Error::Invalid(why)) if why.contains(name)), "{sent:?}");
    }
    client.version().await.unwrap();
    assert_eq!(server.seen()[0].header("authorization"), Some("Bearer abc"));
}
