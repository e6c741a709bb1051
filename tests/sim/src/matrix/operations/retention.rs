//! Makes messages leave their topics and queues, and checks that they do.

use std::time::Duration;

use coracle_app::resources::topic::{self as app, TopicStart};
use coracle_recipes::queue::Config;
use coracle_recipes::topic::{self, Retention, SettingsChange, SubscriptionName};
use coracle_store::{Millis, View};
use tokio::time::sleep;

use super::{publish, queue as queues, send, subscription as subscriptions};
use crate::matrix::ledger::Rule;
use crate::matrix::operator::{TIMERS, configure_queue, configure_topic, configure_topics};
use crate::matrix::scene::Scene;
use crate::matrix::subjects::TOPICS;

const DEAD_LETTERS: &str = "orders.paid.dead";
const LIFETIME: Millis = Millis(1000);
const EXPIRY: Duration = Duration::from_millis(2500);
/// Long enough for a message to be forwarded first.
const TTL: Millis = Millis(300);

/// Displaces all messages of the first topic by one new message.
pub async fn displace(scene: &Scene) {
    scene.has_limit.set(true);
    configure_topics(scene, Retention { max_messages: Some(1), ..Retention::default() }).await;
    publish::publish_batch(scene, TOPICS[0], vec![("other.bob".into(), 0)], None).await;
    sleep(TIMERS).await;

    check_retained(scene, TOPICS[0], 1).await;
    configure_topics(scene, scene.subject.retention()).await;
}

/// Lets all messages and keys expire.
pub async fn expire(scene: &Scene) {
    scene.has_limit.set(true);
    queues::expect_removal(scene).await;
    configure_queue(scene, Config { retention: LIFETIME, ..scene.subject.queue_config() }).await;
    configure_topics(scene, Retention { max_age: Some(LIFETIME), ..scene.subject.retention() }).await;
    sleep(EXPIRY).await;

    check_retained(scene, TOPICS[0], 0).await;
    configure_queue(scene, scene.subject.queue_config()).await;
    configure_topics(scene, scene.subject.retention()).await;
}

pub async fn expire_topic(scene: &Scene, name: &'static str) {
    scene.has_limit.set(true);
    configure_topic(scene, name, Retention { max_age: Some(LIFETIME), ..scene.subject.retention() }).await;
    sleep(EXPIRY).await;

    check_retained(scene, name, 0).await;
    configure_topic(scene, name, scene.subject.retention()).await;
}

/// Lets the dead letters expire behind a subscription that has started after them.
pub async fn expire_dead_letters(scene: &Scene) {
    // Timers publish the dead letters that did not fit into the entry of their nack.
    sleep(TIMERS).await;

    let subscribe = async |app, caller| {
        let name = SubscriptionName { subject: DEAD_LETTERS.into(), name: "late".into() };
        app::subscribe(&app, caller, name, SettingsChange::default(), TopicStart::New).await.map(drop)
    };
    scene.must("subscribe to the dead letters", subscribe).await;
    expire_topic(scene, DEAD_LETTERS).await;
}

/// Adds a message with a TTL, and returns just after that has ended, when its timer has probably not fired yet.
pub async fn add_overdue(scene: &Scene) {
    scene.has_limit.set(true);
    if scene.subject.subscriptions.is_empty() {
        send::send_one(scene, Some(TTL)).await;
    } else {
        publish::publish_batch(scene, TOPICS[0], vec![("mine.brief".into(), 0)], Some(TTL)).await;
    }
    sleep(Duration::from_millis(TTL.0)).await;
}

/// Checks that a topic is within its limits, unless a full quota keeps its messages from being forwarded.
async fn check_retained(scene: &Scene, name: &'static str, most: usize) {
    for subscription in scene.subject.subscriptions.iter().filter(|it| topic::covers(it.subject, name)) {
        if subscriptions::status(scene, subscription).await.waits_for_quota {
            return;
        }
    }

    let count = move |view: View<'_>| subscriptions::retained(view, name).len();
    let retained = scene.read("count the messages", count).await;
    Rule::Retention.require(retained <= most, || format!("{name} still has {retained} messages"));
}
