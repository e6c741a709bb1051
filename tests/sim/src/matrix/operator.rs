//! What an operator does to a subject's resources: creates them, and causes the events of disturbances.

use std::collections::BTreeSet;
use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_app::cluster;
use coracle_app::resources::topic::TopicStart;
use coracle_app::resources::{barrier, queue, topic};
use coracle_raft::node::PartialSettings;
use coracle_recipes::barrier::{Config as BarrierConfig, Create, Kind};
use coracle_recipes::queue::barrier::{ControlAction, DeliveryMode};
use coracle_recipes::queue::{Config, FlowChange, Send};
use coracle_recipes::topic::{Retention, SettingsChange};
use coracle_store::command::Settings;
use coracle_store::{Attach, Millis, View};
use tokio::time::sleep;

use super::ledger::{Part, Rule};
use super::operations::{publish, queue as queues, send, subscription as subscriptions};
use super::scene::Scene;
use super::subjects::{BARRIER, QUEUE, Subscription, TOPICS, VISIBILITY};

/// Forwarding has caught up after this time, unless it is held back.
const FORWARDING: Duration = Duration::from_millis(200);
const SMALL_QUOTA: u64 = 1 << 20;

/// Creates the subject's resources.
pub async fn create(scene: &Scene) {
    configure_queue(scene, scene.subject.queue_config()).await;
    configure_topics(scene, scene.subject.retention()).await;
    subscribe(scene).await;
    if scene.subject.has_double_barrier {
        create_barrier(scene).await;
    }
}

async fn configure_queue(scene: &Scene, config: Config) {
    let dedup_while_waiting = scene.subject.dedups_while_waiting.then_some(true);
    let request = async move |app, caller| {
        let flow = FlowChange { dedup_while_waiting, ..FlowChange::default() };
        queue::configure(&app, caller, QUEUE, config.clone(), flow, false).await.map(drop)
    };
    if scene.subject.queue.is_some() {
        scene.must("configure the queue", request).await;
    }
}

async fn configure_topics(scene: &Scene, retention: Retention) {
    for name in TOPICS.into_iter().filter(|_| !scene.subject.subscriptions.is_empty()) {
        let retention = retention.clone();
        let request =
            async move |app, caller| topic::configure(&app, caller, name, retention.clone()).await.map(drop);
        scene.must(format!("configure {name}"), request).await;
    }
}

async fn subscribe(scene: &Scene) {
    for subscription in scene.subject.subscriptions {
        let change = SettingsChange {
            visibility: Some(VISIBILITY),
            filter: subscription.has_filter.then(|| "mine.*".into()),
            forward_to: scene.subject.forwards().then(|| QUEUE.into()),
            ..SettingsChange::default()
        };
        let request = async move |app, caller| {
            topic::subscribe(&app, caller, subscription.full_name(), change.clone(), TopicStart::First)
                .await
                .map(drop)
        };
        scene.must(format!("subscribe {}", subscription.name), request).await;
    }
}

async fn create_barrier(scene: &Scene) {
    let request = async |app, caller| {
        let config = BarrierConfig { kind: Kind::Double, parties: 2, exact: false, timeout: None };
        let create = Create { barrier: BARRIER.into(), config, members: Vec::new(), ttl: None };
        barrier::create(&app, caller, create).await.map(drop)
    };
    scene.must("create the barrier", request).await;
}

pub async fn break_generation(scene: &Scene) {
    queues::control(scene, ControlAction::Break("called off".into(), None)).await;
}

pub async fn purge(scene: &Scene) {
    queues::expect_removal(scene).await;
    let request = async |app, caller| Ok(queue::purge(&app, caller, QUEUE, true).await?.outcome);
    let purged = scene.must("purge", request).await;
    scene.ledger().book(QUEUE).record_removed(purged);
}

pub async fn redrive(scene: &Scene) {
    scene.must("redrive", queues::redrive_all).await;
}

/// Moves the first subscription back to the oldest retained message.
pub async fn seek(scene: &Scene) {
    let subscription = &scene.subject.subscriptions[0];
    let forwards = scene.subject.forwards();
    sleep(FORWARDING).await;

    let cursor = subscriptions::status(scene, subscription).await.cursor;
    let list = move |view: View<'_>| {
        let mut passed = subscriptions::retained(view, subscription.subject);
        passed.retain(|it| it.message.dead.is_none());
        passed.retain(|it| {
            if subscription.is_pattern() { it.position <= cursor } else { it.position.seq <= cursor.seq }
        });
        passed.iter().map(|it| Part::of(&it.message.body).label).collect::<Vec<_>>()
    };
    for label in scene.read("list the messages before the cursor", list).await {
        scene.ledger().book(scene.subject.consumer_of(subscription)).repeat(label, forwards);
    }

    let request = async |app, caller| {
        topic::seek(&app, caller, subscription.full_name(), TopicStart::First).await.map(drop)
    };
    scene.must("seek", request).await;
}

pub async fn recreate_queue(scene: &Scene) {
    // The deletion resets `dropped`, which counts a superseded broadcast only once its items are gone.
    if scene.subject.delivery() == Some(DeliveryMode::Broadcast) {
        sleep(Duration::from_millis(200)).await;
    }
    queues::record_dropped(scene).await;
    queues::expect_removal(scene).await;
    let request = async |app, caller| Ok(queue::delete(&app, caller, QUEUE).await?.outcome);
    let deleted = scene.must("delete the queue", request).await;
    scene.ledger().book(QUEUE).record_removed(deleted);
    configure_queue(scene, scene.subject.queue_config()).await;
}

/// Deletes the first topic, and with it the subscriptions to it. Those to a pattern stay, and must report their loss.
pub async fn recreate_topic(scene: &Scene) {
    let subject = scene.subject;
    let list = |view: View<'_>| {
        let retained = subscriptions::retained(view, TOPICS[0]);
        retained.iter().map(|it| Part::of(&it.message.body).label).collect::<BTreeSet<_>>()
    };
    let deleted = scene.read("list the messages", list).await;
    scene
        .must("delete the topic", async |app, caller| topic::delete(&app, &caller, TOPICS[0]).await.map(drop))
        .await;

    // A deletion waits for forwarding, unless that is held back.
    let loses =
        |it: &&Subscription| !it.is_pattern() && (!subject.forwards() || subject.max_length.is_some());
    for subscription in subject.subscriptions.iter().filter(loses) {
        scene.ledger().book(subject.consumer_of(subscription)).excuse(|label| deleted.contains(&label));
    }
    configure_topics(scene, subject.retention()).await;
    subscribe(scene).await;
}

pub async fn recreate_barrier(scene: &Scene) {
    scene
        .must("delete the barrier", async |app, caller| {
            barrier::delete(&app, caller, BARRIER).await.map(drop)
        })
        .await;
    create_barrier(scene).await;
}

/// Displaces all messages of the first topic by one new message.
pub async fn displace(scene: &Scene) {
    configure_topics(scene, Retention { max_messages: Some(1), ..Retention::default() }).await;
    publish::publish_batch(scene, TOPICS[0], vec![("other.bob".into(), 0)]).await;
    sleep(FORWARDING).await;

    let retained =
        scene.read("count the messages", |view| subscriptions::retained(view, TOPICS[0]).len()).await;
    Rule::Script.require(retained == 1, || format!("the topic still has {retained} messages"));
    configure_topics(scene, scene.subject.retention()).await;
}

/// Lets all messages and keys expire.
pub async fn expire(scene: &Scene) {
    let lifetime = Millis(1000);
    queues::expect_removal(scene).await;
    configure_queue(scene, Config { retention: lifetime, ..scene.subject.queue_config() }).await;
    configure_topics(scene, Retention { max_age: Some(lifetime), ..scene.subject.retention() }).await;
    sleep(Duration::from_millis(2500)).await;

    let retained =
        scene.read("count the messages", |view| subscriptions::retained(view, TOPICS[0]).len()).await;
    Rule::Script.require(retained == 0, || format!("the topic still has {retained} messages"));
    configure_queue(scene, scene.subject.queue_config()).await;
    configure_topics(scene, scene.subject.retention()).await;
}

/// Fills the quota with the backlog of another queue, until [`lift_quota`].
pub async fn fill_quota(scene: &Scene) {
    set_quota(scene, SMALL_QUOTA).await;
    let mut size = 1 << 19;
    while size > 0 {
        let messages = vec![send::message(vec![0; size].into())];
        let send = Send {
            queue: "ballast".into(),
            messages,
            attach: Attach::None,
            generation: None,
            replaces: None,
        };
        let request = async move |app, caller| queue::send(&app, caller, send.clone()).await.map(drop);
        if let Err(code) = scene.call(format!("send {size} bytes of ballast"), request).await {
            Rule::Script
                .require(code == Some(ErrorCode::QuotaExceeded), || format!("the ballast got {code:?}"));
            size /= 4;
        }
    }
}

pub async fn lift_quota(scene: &Scene) {
    set_quota(scene, Settings::default().quota_bytes).await;
}

async fn set_quota(scene: &Scene, bytes: u64) {
    let request = async move |app, caller| {
        let settings = PartialSettings { quota_bytes: Some(bytes), ..PartialSettings::default() };
        cluster::configure(&app, caller, settings).await.map(drop)
    };
    scene.must(format!("set the quota to {bytes}"), request).await;
}
