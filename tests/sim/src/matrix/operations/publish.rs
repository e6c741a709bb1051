//! Publishes messages, and opens an account for each with every subscription that it matches.

use coracle_app::resources::topic as app;
use coracle_recipes::topic::{NewTopicMessage, Publish};
use coracle_store::ContentType;

use super::send::batch_size;
use crate::matrix::ledger::{Offer, Position, Rule};
use crate::matrix::scene::Scene;

/// Publishes three messages with one key. The additional messages of a disturbance have distinct keys.
pub async fn publish(scene: &Scene, topic: &'static str, key_prefix: &str) {
    publish_batch(scene, topic, vec![(format!("{key_prefix}.ann"), 0); 3]).await;

    let sizes = scene.take_bulk();
    let retained = scene.subject.max_messages.and_then(|count| usize::try_from(count).ok());
    let keyed = sizes.iter().enumerate().map(|(index, size)| (format!("{key_prefix}.{index}"), *size));
    for batch in keyed.collect::<Vec<_>>().chunks(batch_size(&sizes).min(retained.unwrap_or(usize::MAX))) {
        let is_accepted = publish_batch(scene, topic, batch.to_vec()).await;
        Rule::Script.require(is_accepted, || "the bulk was rejected".into());
    }
}

/// Publishes a message for each key and size. Returns whether the request succeeded.
pub async fn publish_batch(scene: &Scene, topic: &'static str, drafts: Vec<(String, usize)>) -> bool {
    let subject = scene.subject;
    let mut messages = Vec::new();
    let mut accounts = Vec::new();
    for (index, (key, size)) in (0..).zip(drafts) {
        let (label, body) = scene.ledger().new_message(size);
        for subscription in subject.subscriptions.iter().filter(|it| it.matches(topic, &key)) {
            let consumer = subject.consumer_of(subscription);
            let group = subject.forwards().then(|| key.as_str().into());
            scene.ledger().book(consumer).offer(label, Offer { group, ..Offer::default() });
            accounts.push((consumer, label, index));
        }
        messages.push(NewTopicMessage {
            key: Some(key.into()),
            ttl: None,
            headers: Vec::new(),
            content_type: ContentType::Binary,
            body,
            dead: None,
        });
    }

    let what = format!("publish {} to {topic}", messages.len());
    let publish = Publish { topic: topic.into(), messages, expect_last_seq: None };
    let request = async move |app, caller| {
        let done = app::publish(&app, caller, publish.clone()).await?;
        Ok(Position { revision: done.revision, seq: done.outcome.first })
    };
    let first = scene.request(what, request).await;

    for (consumer, label, index) in accounts {
        let mut ledger = scene.ledger();
        match first {
            Some(first) => ledger.book(consumer).accept(label, Position { seq: first.seq + index, ..first }),
            None => ledger.book(consumer).reject(label),
        }
    }
    first.is_some()
}
