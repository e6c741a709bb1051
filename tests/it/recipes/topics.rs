//! Tests topics while leaders are killed and the history is compacted. Every reader gets the same messages, once and in
//! order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use coracle_client::api::{SubscriptionSpec, TopicMessage};
use coracle_client::{Coracle, MessageUpdate};
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::rounds::Rounds;
use futures::StreamExt;
use tokio::task::JoinHandle;

const TOPICS: [&str; 2] = ["p.a", "p.b"];
const WRITERS: usize = 3;
/// A message's topic, sequence number, revision and body.
type Seen = (String, u64, u64, String);

fn seen(message: &TopicMessage) -> Seen {
    let body = message.value.as_str().expect("text").to_owned();
    (message.topic.clone(), message.seq, message.revision, body)
}

/// Publishes until stopped, and returns the acknowledged messages in order.
fn writer(
    client: Coracle,
    number: usize,
    published: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
) -> JoinHandle<Vec<Seen>> {
    tokio::spawn(async move {
        let mut acknowledged = Vec::new();
        for i in 0.. {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            let topic = TOPICS[i % 2];
            let body = format!("{number}/{i}");
            // The client retries with one idempotency key until the outcome is known.
            let done = client.topic(topic).publish(body.as_str()).await.expect("the publish succeeds");
            acknowledged.push((topic.to_owned(), done.seq, done.revision, body));
            published.fetch_add(1, Ordering::Relaxed);
        }
        acknowledged
    })
}

/// Reads from the first message up to the one whose body is `last`.
fn reader(client: &Coracle, subject: &str, last: &'static str) -> JoinHandle<Vec<Seen>> {
    let mut messages = client.topic(subject).subscribe().heartbeat(Duration::from_secs(1)).from_first();
    tokio::spawn(async move {
        let mut all = Vec::new();
        while let Some(update) = messages.next().await {
            match update.expect("the stream continues") {
                MessageUpdate::Messages { messages, .. } => all.extend(messages.iter().map(seen)),
                MessageUpdate::Gap { from, to } => panic!("a gap from={from} to={to}"),
                MessageUpdate::Lagged => panic!("lagged"),
                _ => {}
            }
            if all.last().is_some_and(|(.., body)| body == last) {
                break;
            }
        }
        all
    })
}

/// Receives and acknowledges until stopped, and returns the confirmed acknowledgements.
fn consumer(client: &Coracle, stop: Arc<AtomicBool>) -> JoinHandle<Vec<(String, u64)>> {
    let subscription = client.topic("p.*").subscription("work");
    tokio::spawn(async move {
        let mut acknowledged = Vec::new();
        loop {
            let receive = subscription.receive().max(10).wait(Duration::from_millis(500));
            let received = receive.batch().await.expect("the receive succeeds");
            if received.items.is_empty() && stop.load(Ordering::Relaxed) {
                return acknowledged;
            }
            for delivery in received.items.into_iter().map(|it| it.delivery) {
                let what = (delivery.message.topic.clone(), delivery.message.seq);
                if subscription.ack_all(vec![delivery.receipt]).await.is_ok() {
                    acknowledged.push(what);
                }
            }
        }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn readers_get_each_message_once_and_in_order_across_leader_crashes() {
    let mut cluster = Cluster::start(3).await;
    let urls: Vec<String> = cluster.nodes.iter().map(coracle_tests::node::Node::url).collect();
    // Each client starts with a different node.
    let client = async |first: usize| {
        let endpoints = (0..3).map(|i| urls[(first + i) % 3].clone());
        Coracle::connect(endpoints).await.expect("a node responds")
    };
    let operator = client(0).await;
    let mut config = SubscriptionSpec::default();
    config.from = Some("first".to_owned());
    config.visibility = Some("2s".parse().expect("a span"));
    config.max_deliveries = Some(0);
    operator.topic("p.*").subscription("work").declare(&config).await.expect("a subscription");

    let published = Arc::default();
    let stop = Arc::default();
    let drained = Arc::default();
    let mut writers = Vec::new();
    for number in 0..WRITERS {
        writers.push(writer(client(number).await, number, Arc::clone(&published), Arc::clone(&stop)));
    }
    let subjects = ["p.a", "p.b", "p.*", "p.>", ">"];
    let mut readers = Vec::new();
    for (number, subject) in subjects.iter().enumerate() {
        readers.push(reader(&client(number).await, subject, "last"));
    }
    let consumers =
        [consumer(&client(0).await, Arc::clone(&drained)), consumer(&client(1).await, Arc::clone(&drained))];
    let goes_on = async |count: u64| {
        let total = || published.load(Ordering::Relaxed);
        wait::for_count("publishing continues", total() + count, total).await;
    };
    let mut rounds = Rounds::of(3);
    while rounds.another() {
        goes_on(60).await;
        // Compaction does not affect a topic's retained messages, because they are not read from the history.
        cluster.nodes[0].http().post("/v1/maintenance/compact?keep=1", "").expect(200).await;
        let leader = cluster.leader().await;
        cluster.nodes[leader].kill9();
        goes_on(60).await;
        cluster.nodes[leader].restart().await;
    }
    stop.store(true, Ordering::Relaxed);
    let mut acknowledged: BTreeMap<(String, u64), Seen> = BTreeMap::new();
    for writer in writers {
        let own = writer.await.expect("a writer");
        let mut newest = BTreeMap::new();
        for message in own {
            let topic = message.0.clone();
            let seq = message.1;
            assert!(
                newest.insert(topic.clone(), seq).is_none_or(|before| before < seq),
                "out of order: {message:?}"
            );
            assert!(
                acknowledged.insert((topic, seq), message).is_none(),
                "a sequence number was assigned twice"
            );
        }
    }
    for topic in TOPICS {
        operator.topic(topic).publish("last").await.expect("the last message");
    }
    let mut streams = Vec::new();
    for reader in readers {
        streams.push(
            tokio::time::timeout(Duration::from_secs(30), reader).await.expect("in time").expect("a reader"),
        );
    }
    let messages = acknowledged.len() as u64;
    all_see_the_same(&streams, acknowledged.into_values().collect());
    drained.store(true, Ordering::Relaxed);
    let mut settled = BTreeSet::new();
    for consumer in consumers {
        for what in consumer.await.expect("a consumer") {
            assert!(settled.insert(what.clone()), "{what:?} is acknowledged twice");
        }
    }
    // An acknowledgement whose response was lost was retried with its key, so nothing remains.
    wait::until("all is settled", || async {
        let it = operator.topic("p.*").subscription("work").info().await?;
        anyhow::ensure!(it.lag + it.in_flight + it.returned == 0, "{it:?}");
        anyhow::ensure!(it.acked == messages + 2 && it.dead == 0 && it.gaps == 0, "{it:?}");
        anyhow::Ok(())
    })
    .await;
    cluster.converged().await;
}

/// Checks all streams. The first ones each read one topic, and the rest read a pattern that matches both.
fn all_see_the_same(streams: &[Vec<Seen>], mut acknowledged: Vec<Seen>) {
    acknowledged.sort_by_key(|(_, seq, revision, _)| (*revision, *seq));
    // Each topic has exactly the acknowledged messages, numbered from 1 without gaps.
    for (stream, topic) in streams.iter().zip(TOPICS) {
        let (last, messages) = stream.split_last().expect("a message");
        assert_eq!(last.3, "last");
        assert!(
            messages.iter().map(|message| message.1).eq(1..=messages.len() as u64),
            "{topic} has a gap in its sequence numbers"
        );
        let of_topic: Vec<_> = acknowledged.iter().filter(|message| message.0 == topic).cloned().collect();
        assert_eq!(messages, of_topic, "{topic}");
    }
    // A pattern stream may contain one or both of the two final messages.
    for stream in &streams[TOPICS.len()..] {
        let messages: Vec<Seen> = stream.iter().filter(|message| message.3 != "last").cloned().collect();
        assert_eq!(messages, acknowledged, "one order over all topics");
    }
}
