//! Simulates a topic of orders with one subscriber that keeps up and one that stays behind, and a quieter topic.

use std::collections::BTreeMap;
use std::time::Duration;

use coracle_client::api::{PublishItem, SubscriptionSpec, TopicConfig};
use coracle_client::{Coracle, Error, Topic};
use serde_json::json;

use super::{cycle, json_value, repeat, retry, run_all, vary};

const MESSAGES_MAX: u64 = 2000;
/// The number of messages that each topic starts with.
const INITIAL: usize = 240;
const BATCH: u32 = 100;

struct Feed {
    topic: &'static str,
    /// Builds the key and the value of the message with this sequence number.
    message: fn(usize) -> (String, serde_json::Value),
    publish_every: Duration,
    /// Each subscription, with the number of messages by which it stays behind.
    subscriptions: &'static [(&'static str, u64)],
}

const FEEDS: &[Feed] = &[
    Feed {
        topic: "orders",
        message: order,
        publish_every: Duration::from_secs(2),
        subscriptions: &[("billing", 0), ("analytics", 500)],
    },
    Feed {
        topic: "stock",
        message: stock,
        publish_every: Duration::from_secs(15),
        subscriptions: &[("search-index", 0)],
    },
];

fn order(number: usize) -> (String, serde_json::Value) {
    let order = 48_120 + number / 3;
    let status = cycle(&["placed", "paid", "shipped"], number);
    (format!("order-{order}"), json!({"order": order, "status": status, "cents": 900 + vary(order, 24_000)}))
}

fn stock(number: usize) -> (String, serde_json::Value) {
    let product = 1000 + vary(number, 9000);
    (format!("product-{product}"), json!({"product": product, "available": vary(number, 83)}))
}

pub async fn run(client: &Coracle) {
    run_all(FEEDS.iter().map(|feed| feed.run(client.topic(feed.topic)))).await;
}

impl Feed {
    async fn run(&self, topic: Topic) {
        retry(self.topic, async || {
            topic
                .configure(&TopicConfig { max_messages: Some(MESSAGES_MAX), ..TopicConfig::default() })
                .await?;
            topic.publish_all((0..INITIAL).map(|number| self.item(number)).collect()).await.map(drop)
        })
        .await;

        let mut next_number = INITIAL;
        let publisher = repeat(self.topic, self.publish_every, async || {
            topic.publish_all(vec![self.item(next_number)]).await?;
            next_number += 1;
            Ok(())
        });

        let topic = &topic;
        let subscribers = self
            .subscriptions
            .iter()
            .map(|&(name, lag)| retry(name, async move || consume(topic, name, lag).await));
        tokio::join!(publisher, run_all(subscribers));
    }

    fn item(&self, number: usize) -> PublishItem {
        let (key, value) = (self.message)(number);
        PublishItem { key: Some(key), ttl: None, headers: BTreeMap::new(), value: json_value(&value) }
    }
}

/// Consumes a subscription. With a `lag`, it is slower than the publisher until it is that far behind.
async fn consume(topic: &Topic, name: &str, lag: u64) -> Result<(), Error> {
    let subscription = topic.subscription(name);
    let mut config = SubscriptionSpec::default();
    config.from = Some("first".to_owned());
    subscription.declare(&config).await?;

    loop {
        let mut max = BATCH;
        if lag > 0 {
            tokio::time::sleep(Duration::from_secs(5)).await;
            max = if subscription.info().await?.lag > lag { 10 } else { 1 };
        }
        let deliveries = subscription.receive().max(max).wait(Duration::from_secs(20)).batch().await?.items;
        if !deliveries.is_empty() {
            subscription.ack_all(deliveries.into_iter().map(|item| item.delivery.receipt).collect()).await?;
        }
    }
}
