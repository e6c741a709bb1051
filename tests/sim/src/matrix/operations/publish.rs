//! Publishes messages, and opens an account for each with every subscription that it matches.

use std::collections::BTreeSet;

use coracle_app::resources::topic as app;
use coracle_recipes::topic::{NewTopicMessage, Publish};
use coracle_store::{ContentType, Millis};

use super::send::batch_size;
use crate::matrix::ledger::{Offer, Position, Rule};
use crate::matrix::scene::Scene;
use crate::matrix::subjects::TOPICS;

/// Publishes three messages with one key. The additional messages of a disturbance have distinct keys.
pub async fn publish(scene: &Scene, topic: &'static str, key_prefix: &str) {
    publish_batch(scene, topic, vec![(format!("{key_prefix}.ann"), 0); 3], None).await;

    let sizes = scene.take_bulk();
    let retained = scene.subject.max_messages.and_then(|count| usize::try_from(count).ok());
    let keyed = sizes.iter().enumerate().map(|(index, size)| (format!("{key_prefix}.{index}"), *size));
    for batch in keyed.collect::<Vec<_>>().chunks(batch_size(&sizes).min(retained.unwrap_or(usize::MAX))) {
        let is_accepted = publish_batch(scene, topic, batch.to_vec(), None).await;
        Rule::Script.require(is_accepted || scene.has_second_event(), || "the bulk was rejected".into());
    }
}

/// Publishes one key to both topics in turn, faster than rounds of forwarding follow each other.
pub async fn alternate(scene: &Scene) {
    for topic in TOPICS.into_iter().cycle().take(10) {
        publish_batch(scene, topic, vec![("mine.ann".into(), 0)], None).await;
    }
}

/// Publishes a message for each key and size. Returns whether the request succeeded.
pub async fn publish_batch(
    scene: &Scene,
    topic: &'static str,
    drafts: Vec<(String, usize)>,
    ttl: Option<Millis>,
) -> bool {
    let subject = scene.subject;
    let mut messages = Vec::new();
    let mut accounts = Vec::new();
    for (index, (key, size)) in (0..).zip(drafts) {
        let (label, body) = scene.ledger().new_message(size);
        let matching = subject.subscriptions.iter().filter(|it| it.matches(topic, &key));
        let consumers: BTreeSet<_> = matching.map(|it| subject.consumer_of(it)).collect();
        let key = (!subject.switches).then(|| key.into());
        for consumer in consumers {
            let group = key.clone().filter(|_| subject.forwards());
            scene.ledger().book(consumer).offer(label, Offer { group, ..Offer::default() });
            accounts.push((consumer, label, index));
        }
        messages.push(NewTopicMessage {
            key,
            ttl,
            headers: Vec::new(),
            content_type: ContentType::Binary,
            body,
            dead: None,
            trace: None,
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
