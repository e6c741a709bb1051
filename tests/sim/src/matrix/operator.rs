//! What an operator does to a subject's resources: creates them, and causes the events of disturbances.

use std::collections::BTreeSet;
use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_app::resources::topic::TopicStart;
use coracle_app::resources::{barrier, queue, topic};
use coracle_app::{Caller, cluster};
use coracle_raft::node::PartialSettings;
use coracle_recipes::barrier::{Config as BarrierConfig, Create, Kind};
use coracle_recipes::queue::barrier::ControlAction;
use coracle_recipes::queue::{Config, FlowChange, Send};
use coracle_recipes::topic::{Retention, SettingsChange};
use coracle_store::command::Settings;
use coracle_store::{Attach, View};
use tokio::time::sleep;

use super::ledger::{Part, Rule};
use super::operations::{queue as queues, roles, send, subscription as subscriptions};
use super::scene::Scene;
use super::subjects::{BARRIER, QUEUE, TOPICS, VISIBILITY};

/// After this time, the timers that were due have fired, and forwarding has caught up unless it is held back.
pub const TIMERS: Duration = Duration::from_millis(200);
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

pub async fn configure_queue(scene: &Scene, config: Config) {
    let dedup_while_waiting = scene.subject.dedups_while_waiting.then_some(true);
    let request = async move |app, caller| {
        let flow = FlowChange { dedup_while_waiting, ..FlowChange::default() };
        queue::configure(&app, caller, QUEUE, config.clone(), flow).await.map(drop)
    };
    if scene.subject.queue.is_some() {
        scene.must("configure the queue", request).await;
    }
}

pub async fn configure_topics(scene: &Scene, retention: Retention) {
    for name in TOPICS.into_iter().filter(|_| !scene.subject.subscriptions.is_empty()) {
        configure_topic(scene, name, retention.clone()).await;
    }
}

pub async fn configure_topic(scene: &Scene, name: &'static str, retention: Retention) {
    let request =
        async move |app, caller| topic::configure(&app, caller, name, retention.clone()).await.map(drop);
    scene.must(format!("configure {name}"), request).await;
}

async fn subscribe(scene: &Scene) {
    let team = if scene.subject.has_role { Some(roles::create_team(scene).await) } else { None };
    for subscription in scene.subject.subscriptions {
        let change = SettingsChange {
            visibility: Some(VISIBILITY),
            // A message is isolated once it has timed out twice.
            max_deliveries: scene.subject.switches.then_some(3),
            filter: subscription.has_filter.then(|| "mine.*".into()),
            forward_to: Some(if scene.is_forwarding.get() { QUEUE } else { "" }.into()),
            ..SettingsChange::default()
        };

        let team = team.clone();
        let request = async move |app, caller: Caller| {
            let caller = Caller { principal: team.clone().unwrap_or(caller.principal.clone()), ..caller };
            topic::subscribe(&app, caller, subscription.full_name(), change.clone(), TopicStart::First)
                .await
                .map(drop)
        };
        scene.must(format!("subscribe {}", subscription.name), request).await;
    }
}

pub async fn set_forwarding(scene: &Scene, is_forwarding: bool) {
    scene.is_forwarding.set(is_forwarding);
    subscribe(scene).await;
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
    let request = async |app, caller| Ok(queue::purge(&app, caller, QUEUE, None, true).await?.outcome);
    let purged = scene.must("purge", request).await;
    scene.ledger().book(QUEUE).record_removed(purged);
}

pub async fn redrive(scene: &Scene) {
    scene.must("redrive", queues::redrive_all).await;
}

/// Moves the first subscription back to the oldest retained message.
pub async fn seek(scene: &Scene) {
    let subscription = &scene.subject.subscriptions[0];
    let is_copied = scene.subject.forwards() && !scene.subject.switches;
    sleep(TIMERS).await;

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
        scene.ledger().book(scene.subject.consumer_of(subscription)).repeat(label, is_copied);
    }

    let request = async |app, caller| {
        topic::seek(&app, caller, subscription.full_name(), TopicStart::First).await.map(drop)
    };
    scene.must("seek", request).await;
}

pub async fn recreate_queue(scene: &Scene) {
    // The deletion resets `dropped`, so no timer may raise that between the read and the deletion.
    sleep(TIMERS).await;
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
    if scene.has_second_event() {
        // The deletion resets `lost`, so no timer may raise that between the read and the deletion.
        sleep(TIMERS).await;
    }

    let list = |view: View<'_>| {
        let retained = subscriptions::retained(view, TOPICS[0]);
        retained.iter().map(|it| Part::of(&it.message.body).label).collect::<BTreeSet<_>>()
    };
    let deleted = scene.read("list the messages", list).await;
    for subscription in subject.subscriptions.iter().filter(|it| it.subject == TOPICS[0]) {
        subscriptions::record_lost(scene, subscription).await;
    }

    let mut is_held_back = subject.can_lose_forwarded();
    for subscription in subject.subscriptions {
        is_held_back |= subscriptions::status(scene, subscription).await.waits_for_quota;
    }
    scene
        .must("delete the topic", async |app, caller| topic::delete(&app, &caller, TOPICS[0]).await.map(drop))
        .await;

    for subscription in subject.subscriptions {
        let mut ledger = scene.ledger();
        let book = ledger.book(subject.consumer_of(subscription));
        // A deletion waits for forwarding, unless that is held back.
        if !subject.forwards() && subscription.is_pattern() {
            book.allow_gap(|label| deleted.contains(&label));
        } else if !scene.is_forwarding.get() {
            // That includes a delivery whose message retention has already removed.
            book.excuse(|_| true);
        } else if is_held_back {
            book.excuse(|label| deleted.contains(&label));
        }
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
