//! The requests of a subscription's consumers.

use std::time::Duration;

use coracle_app::request::read::Freshness;
use coracle_app::resources::topic as app;
use coracle_app::{App, Caller};
use coracle_recipes::topic::{
    self, Delivery, LocatedMessage, MessagePosition, Nack, Receive, ScanLimits, Settle,
};
use coracle_store::{Attach, View};

use super::consume::{Job, Receipt, Settlement};
use crate::client::awaited;
use crate::matrix::ledger::{Part, Rule};
use crate::matrix::scene::Scene;
use crate::matrix::subjects::{QUEUE, Subscription};

/// What a read of a subscription shows.
#[derive(Debug)]
pub struct Status {
    pub cursor: MessagePosition,
    is_empty: bool,
    has_gaps: bool,
}

/// Receives once, and records a gap. Returns `None` if there is neither a message nor a gap.
pub async fn receive(scene: &Scene, subscription: &Subscription, wait: Duration) -> Option<Vec<Job>> {
    let ack = scene.subject.acks_on_delivery;
    let from = subscription.full_name();
    let receive = Receive { from, attach: Attach::None, max: 100, visibility: None, acks: Vec::new(), ack };
    let request = async move |app, caller| {
        let received = awaited(app::receive(&app, caller, receive.clone(), wait.into()).await?).await?;
        let job = |delivery: &Delivery| Job {
            receipt: (!ack).then_some(Receipt::Topic(delivery.receipt)),
            parts: vec![Part::of(&delivery.message.body)],
            size: 1,
        };
        let received = received.outcome.received;
        Ok((received.deliveries.iter().map(job).collect::<Vec<_>>(), received.gap))
    };
    let (jobs, gap) = scene.request(format!("receive from {}", subscription.name), request).await?;

    if let Some(gap) = gap {
        scene.ledger().book(subscription.name).record_gap(gap, subscription.is_pattern());
    }
    (gap.is_some() || !jobs.is_empty()).then_some(jobs)
}

/// Returns which receipts were current.
pub async fn settle(
    scene: &Scene,
    subscription: &Subscription,
    receipts: impl Iterator<Item = Receipt>,
    how: Settlement,
) -> Option<Vec<bool>> {
    let name = subscription.full_name();
    let receipts: Vec<_> = receipts
        .filter_map(|it| if let Receipt::Topic(receipt) = it { Some(receipt) } else { None })
        .collect();
    let request = async move |app, caller| {
        let settle = how.as_nack().map_or(Settle::Ack, |nack| {
            let delay = nack.delay.unwrap_or_default();
            Settle::Nack(Nack { delay, uncounted: nack.uncounted, fatal: nack.fatal, reason: nack.reason })
        });
        Ok(app::settle(&app, caller, name.clone(), receipts.clone(), settle).await?.outcome.settled)
    };
    scene.request(format!("{how:?}"), request).await
}

pub async fn status(scene: &Scene, subscription: &Subscription) -> Status {
    let name = subscription.full_name();
    let request = async move |app: App, caller: Caller| {
        app.prepare_read(&caller, &topic::message_selection(&name.subject), Freshness::default()).await?;
        let (read, _) = app::read_subscription(&app, &name).await?;
        let stored = read.subscription;
        Ok(Status {
            cursor: stored.cursor,
            is_empty: read.lag.messages == 0 && stored.in_flight + stored.returned == 0,
            has_gaps: stored.gaps > 0 || read.status.has_uncounted_gap,
        })
    };
    scene.must(format!("read {}", subscription.name), request).await
}

pub async fn is_empty(scene: &Scene, subscription: &Subscription) -> bool {
    status(scene, subscription).await.is_empty
}

/// Lists the retained messages of a topic or pattern.
pub fn retained(view: View<'_>, subject: &str) -> Vec<LocatedMessage> {
    let limits =
        ScanLimits { messages: usize::MAX, bytes: usize::MAX, scanned: usize::MAX, whole_revisions: false };
    topic::read_after(view, subject, MessagePosition::default(), limits).found
}

pub async fn record_dead_letters(scene: &Scene, subscription: &Subscription) {
    let name = subscription.full_name();
    let list = move |view: View<'_>| {
        let mut dead = retained(view, &topic::dead_letter(&name));
        dead.retain(|it| it.message.dead.as_ref().is_some_and(|origin| origin.subscription == name));
        dead.iter().map(|it| Part::of(&it.message.body)).collect::<Vec<_>>()
    };
    let listed = scene.read("list the dead letters", list).await;
    scene.ledger().book(subscription.name).record_dead_letters(&listed);
}

/// Records the losses of a forwarding subscription. It only counts them, so the gap has no bounds.
pub async fn record_unforwarded(scene: &Scene) {
    let Some(subscription) = scene.subject.subscriptions.first() else { return };
    if status(scene, subscription).await.has_gaps {
        let describe = || "retention did not wait for forwarding, although the queue had room".into();
        Rule::Accounted.require(scene.subject.max_length.is_some(), describe);
        scene.ledger().book(QUEUE).record_gap((0, u64::MAX), false);
    }
}
