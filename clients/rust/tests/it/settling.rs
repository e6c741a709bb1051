//! Tests that messages which the client settles in the background are either settled or reported.

use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coracle_client::api::ErrorCode;
use coracle_client::{Coracle, Error, Queue};
use coracle_test_support::wait;

use crate::fake::{Fake, Reply};
use crate::worker::{MESSAGE, SESSION};

const REQUEUE: &str = "nack?delay=0s&count=false";

/// A server whose queue has one message, and a client that records its warnings.
struct Setup {
    fake: Fake,
    queue: Queue,
    warnings: Arc<Mutex<Vec<String>>>,
}

impl Setup {
    /// `script` gets the verb of each call to the queue and its number, and may replace the usual reply.
    async fn start(mut script: impl FnMut(&str, usize) -> Option<Reply> + Send + 'static) -> Self {
        let mut verbs = Vec::new();
        let mut message = Some(MESSAGE);
        let fake = Fake::start(move |request| {
            let path = request.target.split('?').next().unwrap();
            let verb = path.rsplit('/').next().unwrap();
            verbs.push(verb.to_owned());

            let number = verbs.iter().filter(|it| *it == verb).count();
            script(verb, number).unwrap_or_else(|| match verb {
                "mail" => Reply::problem(ErrorCode::QueueNotFound),
                "sessions" => Reply::json(201, SESSION),
                "receive" => Reply::json(200, message.take().unwrap_or(r#"{"items":[],"revision":9}"#)),
                _ => Reply::json(200, r#"{"items":[{"receipt":"r1:7-0.9","ok":true}],"revision":9}"#),
            })
        })
        .await;

        let warnings = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&warnings);
        let client = Coracle::builder().endpoints([&fake.url]).build().unwrap();
        let client = client.with_warnings(move |text| recorded.lock().unwrap().push(text.to_owned()));
        Self { fake, queue: client.queue("mail"), warnings }
    }

    fn count(&self, call: &str) -> usize {
        self.fake.lines().iter().filter(|line| line.contains(&format!("/mail/{call}"))).count()
    }

    async fn seen(&self, call: &str) {
        wait::until(call, async || self.count(call) > 0).await;
    }

    fn warnings(&self) -> Vec<String> {
        self.warnings.lock().unwrap().clone()
    }

    #[track_caller]
    fn assert_one_warning(&self, part: &str) {
        let warnings = self.warnings();
        assert!(matches!(&warnings[..], [text] if text.contains(part)), "{warnings:?}");
    }

    async fn drop_a_receive(&self) {
        tokio::select! {
            result = self.queue.receive().into_future() => panic!("the receive ended: {result:?}"),
            () = self.seen("receive") => {}
        }
    }

    /// Stops a worker, without a grace period, while one of its requests is open.
    async fn stop_worker_during(&self, call: &str) {
        let stopping = tokio::sync::SetOnce::new();
        let stop = async {
            if call == "receive" {
                self.seen(call).await;
            } else {
                stopping.wait().await;
            }
        };
        let handler = async |_| {
            stopping.set(()).unwrap();
            match call {
                "ack" => Ok(()),
                "nack" => Err(Error::Invalid("the handler has failed".to_owned())),
                _ => pending().await,
            }
        };
        self.queue.worker().grace(Duration::ZERO).run_until(stop, handler).await.unwrap();
    }
}

fn verb_of(call: &str) -> &str {
    call.split('?').next().unwrap()
}

fn denied() -> Reply {
    Reply::problem(ErrorCode::PermissionDenied)
}

#[tokio::test]
async fn a_stopping_worker_retries_an_unanswered_ack_or_requeue() {
    for call in ["ack", REQUEUE] {
        let setup =
            Setup::start(move |verb, number| (verb == verb_of(call) && number == 1).then_some(Reply::Hang))
                .await;
        setup.stop_worker_during(call).await;

        assert_eq!(setup.count(call), 2, "{call}");
        assert_eq!(setup.warnings(), [""; 0], "{call}");
    }
}

#[tokio::test]
async fn a_stopping_worker_retries_the_repeat_of_its_receive() {
    let setup = Setup::start(|verb, number| (verb == "receive" && number <= 2).then_some(Reply::Hang)).await;
    setup.stop_worker_during("receive").await;

    assert_eq!(setup.count(REQUEUE), 1);
    assert_eq!(setup.warnings(), [""; 0]);
}

#[tokio::test]
async fn a_stopping_worker_warns_of_a_call_that_is_never_answered() {
    for call in ["receive", "ack", "nack", REQUEUE] {
        let setup = Setup::start(move |verb, _| (verb == verb_of(call)).then_some(Reply::Hang)).await;
        setup.stop_worker_during(call).await;

        setup.assert_one_warning("from=/v1/queues/mail after=5s");
    }
}

#[tokio::test]
async fn a_rejection_that_no_caller_sees_is_reported() {
    for call in ["receive", "ack", "nack", REQUEUE] {
        // The first attempt outlasts the handler or the receive that has made it.
        let reply = |number| if number == 1 { Reply::Hang } else { denied() };
        let setup = Setup::start(move |verb, number| (verb == verb_of(call)).then(|| reply(number))).await;
        setup.stop_worker_during(call).await;

        setup.assert_one_warning(&format!("call=/v1/queues/mail/{}: permission_denied", verb_of(call)));
    }
}

#[tokio::test]
async fn a_requeue_of_an_ended_delivery_is_not_reported() {
    let setup =
        Setup::start(|verb, _| (verb == "nack").then(|| Reply::problem(ErrorCode::ReceiptStale))).await;
    setup.stop_worker_during(REQUEUE).await;

    assert_eq!(setup.count(REQUEUE), 1);
    assert_eq!(setup.warnings(), [""; 0]);
}

#[tokio::test]
async fn the_next_receive_does_not_overtake_the_requeue_of_a_dropped_one() {
    let setup = Setup::start(|verb, number| match (verb, number) {
        ("receive", 1) => Some(Reply::Hang),
        ("nack", 1..=3) => Some(Reply::problem(ErrorCode::Overloaded)),
        _ => None,
    })
    .await;
    setup.drop_a_receive().await;

    setup.queue.receive().await.unwrap();
    assert_eq!(setup.count(REQUEUE), 4);
    assert!(setup.fake.lines().last().unwrap().contains("/receive"));
}

#[tokio::test]
async fn a_dropped_receive_that_does_not_wait_is_repeated_with_its_key() {
    let setup = Setup::start(|verb, number| (verb == "receive" && number == 1).then_some(Reply::Hang)).await;
    setup.drop_a_receive().await;
    setup.seen(REQUEUE).await;

    let requests = setup.fake.seen();
    assert_eq!(requests[0].target, requests[1].target);
    assert_eq!(
        requests[0].header("idempotency-key").unwrap(),
        requests[1].header("idempotency-key").unwrap()
    );
}
