//! Tests of calls that are canceled or overtaken between two steps. They bypass HTTP so that they can reach each step.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use coracle_api::{Effect, Span};
use coracle_app::claim::WaitOptions;
use coracle_app::resources::lock::LockClaim;
use coracle_app::resources::queue::{HoldItemResult, QueueReceived, ReceiveRequest, hold_item, receive};
use coracle_app::stream::hold::{HoldOptions, HoldStreamFrame};
use coracle_app::wait::deferred::Deferred;
use coracle_app::{ApiError, App, AppReply, Caller, generate_session_id};
use coracle_recipes::lock;
use coracle_recipes::queue::{Message, QueueReceiveOptions, Receipt, Send};
use coracle_server::Config;
use coracle_store::command::OpenSession;
use coracle_store::{Attach, ContentType, Epoch, IdempotencyKey, Millis, Principal, Revision, Value};
use coracle_test_support::wait::{self, TIMEOUT};
use tokio::time::Instant;

use crate::support::client::Client;
use crate::support::server::{TestServer, start};

const TTL: Span = match Span::from_secs(60) {
    Some(span) => span,
    None => panic!("a minute is a span"),
};

fn app(server: &TestServer) -> App {
    App::new(server.node().clone(), Config::default())
}

fn caller(app: &App, key: Option<&str>) -> Caller {
    let principal = Principal("test".into());
    let received = Instant::now();
    let idempotency = key.map(|key| IdempotencyKey { key: key.into(), fingerprint: 1 });
    Caller { idempotency, ..Caller::new(principal, received, app.deadline()) }
}

fn private() -> OpenSession {
    OpenSession::new(generate_session_id(Epoch::FIRST), Millis(TTL.as_millis()))
}

/// Polls the future `count` times, waiting each time until it can make progress. Returns its output if it finished.
async fn steps<T>(future: &mut Pin<Box<impl Future<Output = T> + ?Sized>>, mut count: usize) -> Option<T> {
    poll_fn(|context| {
        if count == 0 {
            return Poll::Ready(None);
        }
        count -= 1;
        future.as_mut().poll(context).map(Some)
    })
    .await
}

/// A receive in progress, which returns the number of messages.
type PendingReceive = Pin<Box<dyn Future<Output = Result<usize, ApiError>> + std::marker::Send>>;

/// Starts a waiting receive that is bound to its own session.
async fn waiting(app: &App, queue: &str, key: Option<&str>, acks: Vec<Receipt>) -> PendingReceive {
    let open = private();
    let private = Some((open.id, TTL));
    let attach = Attach::Private(open);
    let wait_options = WaitOptions { attach, private, wait: Some(TTL), keep: false };
    let terms =
        QueueReceiveOptions { max: 1, visibility: None, bound: true, at_most_once: false, node: None };
    let request = ReceiveRequest { queue: queue.into(), terms, acks, owner: None };
    let deferred = receive(app, caller(app, key), wait_options, request).await.unwrap();
    let count = |done: AppReply<QueueReceived>| done.outcome.delivered.messages.len();
    match deferred.map(count) {
        Deferred::Ready(count) => Box::pin(async move { Ok(count) }),
        Deferred::Pending(answer) => answer,
    }
}

#[tokio::test]
async fn a_canceled_receive_holds_no_messages() {
    let server = start(|_| {}).await;
    let app = app(&server);
    let mut client = Client::connect(server.address).await;
    for count in 1.. {
        let path = format!("/v1/queues/jobs{count}");
        let mut answer = waiting(&app, &format!("jobs{count}"), None, Vec::new()).await;
        let messages = format!("{path}/messages");
        let (got, _) = tokio::join!(steps(&mut answer, count), client.post(&messages, b"x"));
        drop(answer);
        if let Some(got) = got {
            assert_eq!(got.unwrap(), 1);
            assert!(count > 1, "it was to wait");
            break;
        }
        wait::within(
            &format!("the message is ready after a disconnect at step {count}"),
            Duration::from_secs(10),
            async || {
                let queue = Client::connect(server.address).await.get(&path).await.json();
                if queue["ready"] == 1 { Ok(()) } else { Err(queue) }
            },
        )
        .await;
    }
}

#[tokio::test]
async fn a_retry_gets_the_messages_of_the_canceled_receive() {
    let server = start(|_| {}).await;
    let app = app(&server);
    let mut client = Client::connect(server.address).await;
    for count in 1.. {
        let queue = format!("jobs{count}");
        let mut answer = waiting(&app, &queue, Some(&queue), Vec::new()).await;
        let messages = format!("/v1/queues/{queue}/messages");
        let (got, _) = tokio::join!(steps(&mut answer, count), client.post(&messages, b"x"));
        drop(answer);
        let retry = async { waiting(&app, &queue, Some(&queue), Vec::new()).await.await };
        let again = tokio::time::timeout(Duration::from_secs(10), retry).await.expect("a message").unwrap();
        assert_eq!(again, 1, "gone after {count}");
        if got.is_some() {
            break;
        }
    }
}

#[tokio::test]
async fn a_canceled_acquire_does_not_hold_the_lock() {
    let server = start(|_| {}).await;
    let app = app(&server);
    let mut client = Client::connect(server.address).await;
    for count in 1.. {
        let path = format!("/v1/locks/door{count}");
        let held = client.post(&format!("{path}/acquire?ttl=1m"), b"").await.json();
        let open = private();
        let private = Some((open.id, TTL));
        let attach = Attach::Private(open);
        let wait_options = WaitOptions { attach: attach.clone(), private, wait: Some(TTL), keep: false };
        let claim = LockClaim(lock::Acquire {
            lock: format!("door{count}").into(),
            mode: lock::Mode::Exclusive,
            attach,
            owner: "".into(),
            meta: "".into(),
            wait: true,
            reentrant: false,
            convert: false,
            within: None,
        });
        let Deferred::Pending(mut answer) = app.claim(caller(&app, None), wait_options, claim).await.unwrap()
        else {
            panic!("another has it")
        };
        let release = format!("{path}/release?session={}", held["session"].as_str().unwrap());
        let (got, _) = tokio::join!(steps(&mut answer, count), client.post(&release, b""));
        drop(answer);
        if got.is_some() {
            break;
        }
        wait::within(
            &format!("{path} is gone after a disconnect at step {count}"),
            Duration::from_secs(10),
            async || {
                let response = Client::connect(server.address).await.get(&path).await;
                if response.status == 404 { Ok(()) } else { Err(response.text()) }
            },
        )
        .await;
    }
}

#[tokio::test]
async fn an_error_after_settling_receipts_does_not_report_no_effect() {
    let server = start(|_| {}).await;
    let app = app(&server);
    let mut client = Client::connect(server.address).await;
    for count in 1.. {
        let queue = format!("jobs{count}");
        let messages = format!("/v1/queues/{queue}/messages");
        client.post(&messages, b"first").await;
        let got = client.post(&format!("/v1/queues/{queue}/receive"), b"").await.json();
        let (id, delivery) = got["items"][0]["receipt"].as_str().unwrap()[3..].split_once('.').unwrap();
        let receipt = Receipt { id: id.parse().unwrap(), delivery: Revision(delivery.parse().unwrap()) };
        let mut answer = waiting(&app, &queue, None, vec![receipt]).await;
        let (got, _) = tokio::join!(steps(&mut answer, count), client.post(&messages, b"second"));
        if got.is_some() {
            break;
        }
        for session in client.get("/v1/sessions").await.json()["items"].as_array().unwrap() {
            client
                .call("DELETE", &format!("/v1/sessions/{}", session["id"].as_str().unwrap()), &[], b"")
                .await;
        }
        match tokio::time::timeout(TIMEOUT, answer).await.expect("an answer") {
            Ok(got) => assert_eq!(got, 1),
            Err(fault) => assert_eq!(fault.effect, Effect::Unknown, "after {count}: {fault:?}"),
        }
    }
}

#[tokio::test]
async fn an_item_released_between_reads_is_reported() {
    let server = start(|_| {}).await;
    let app = app(&server);
    let mut client = Client::connect(server.address).await;
    let settings = br#"{"kind":"barrier","barrier":{"size":2}}"#;
    assert_eq!(client.put("/v1/queues/parts", settings).await.status, 201);
    let message = Message {
        value: Value::from(&b"mine"[..]),
        content_type: ContentType::Text,
        priority: 0,
        group: None,
        delay: Millis(0),
        ttl: None,
        dedup_id: None,
        headers: Vec::new(),
        item: None,
        trace: None,
    };
    let wanted = Send {
        queue: "parts".into(),
        messages: vec![message],
        attach: Attach::Private(private()),
        generation: None,
        replaces: None,
    };
    let hold = HoldOptions { ttl: TTL, expire_at_once: false };
    let place = app.admit_stream().unwrap();
    let answer = hold_item(&app, caller(&app, None), hold, place, wanted).await.unwrap();
    let HoldItemResult::Held(mut stream) = answer.outcome else { panic!("it lives with the stream") };
    assert!(matches!(stream.next().await.as_deref(), Some([HoldStreamFrame::Acquired { .. }])));
    assert_eq!(client.post("/v1/queues/parts/messages", b"another").await.status, 201);
    let received =
        tokio::time::timeout(Duration::from_secs(10), stream.next()).await.expect("it is released");
    assert!(matches!(received.as_deref(), Some([HoldStreamFrame::Resource(released)]) if released.size == 2));
}
