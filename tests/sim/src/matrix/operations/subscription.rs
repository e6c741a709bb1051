//! The requests of a subscription's consumers.

use std::time::Duration;

use coracle_app::request::read::Freshness;
use coracle_app::resources::topic::{self as app, SubscriptionReceived};
use coracle_app::{App, Caller};
use coracle_recipes::losses::{self, Object};
use coracle_recipes::queue::HeldBack;
use coracle_recipes::topic::{
    self, Delivery, LocatedMessage, MessagePosition, Nack, Receive, ScanLimits, Settle,
};
use coracle_store::{Attach, View};

use super::consume::{Consumer, Job, Receipt, Settlement};
use crate::client::awaited;
use crate::matrix::ledger::{Part, Rule};
use crate::matrix::scene::Scene;
use crate::matrix::subjects::Subscription;

/// What a read of a subscription shows.
#[derive(Debug)]
pub struct Status {
    pub cursor: MessagePosition,
    is_empty: bool,
    pub waits_for_quota: bool,
    has_gaps: bool,
    lost: u64,
}

/// Acknowledges `acks`, receives once, and records a gap. Returns `None` if there is neither a message nor a gap.
pub async fn receive(
    scene: &Scene,
    subscription: &'static Subscription,
    wait: Duration,
    acks: &[Job],
) -> Option<Vec<Job>> {
    let ack = scene.subject.acks_on_delivery;
    let from = subscription.full_name();
    let receipts = acks.iter().filter_map(|job| job.receipt?.of_topic()).collect();
    let receive =
        Receive { from, attach: Attach::None, max: 100, visibility: None, acks: receipts, ack, owner: None };
    let request = async move |app, caller| {
        let received = awaited(app::receive(&app, caller, receive.clone(), wait.into()).await?).await?;
        let job = |delivery: &Delivery| Job {
            receipt: (!ack).then_some(Receipt::Topic(delivery.receipt)),
            parts: vec![Part::of(&delivery.message.body)],
            size: 1,
        };
        let SubscriptionReceived { received, acks, .. } = received.outcome;
        Ok((received.deliveries.iter().map(job).collect::<Vec<_>>(), received.gap, acks))
    };
    let (jobs, gap, were_current) =
        scene.request(format!("receive from {}", subscription.name), request).await?;
    Consumer::Subscription(subscription).record_acks(scene, acks, were_current);

    if let Some(gap) = gap {
        let mut ledger = scene.ledger();
        let book = ledger.book(scene.subject.consumer_of(subscription));
        book.record_gap(gap, subscription.is_pattern());
        // A message that was acknowledged on delivery, and removed before the retry, counts as delivered.
        book.allow_gap(|_| ack);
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
    let receipts: Vec<_> = receipts.filter_map(Receipt::of_topic).collect();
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
            waits_for_quota: read.status.held_back == Some(HeldBack::Quota) && read.lag.messages > 0,
            lost: read.status.lost,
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

pub async fn dead_letters(scene: &Scene, subscription: &Subscription) -> Vec<Part> {
    let name = subscription.full_name();
    let list = move |view: View<'_>| {
        let mut dead = retained(view, &topic::dead_letter(&name));
        dead.retain(|it| it.message.dead.as_ref().is_some_and(|origin| origin.subscription == name));
        dead.iter().map(|it| Part::of(&it.message.body)).collect::<Vec<_>>()
    };
    scene.read("list the dead letters", list).await
}

/// Records a subscription's `lost`, and checks that the record of losses lists it. Call it once for each of its lives.
pub async fn record_lost(scene: &Scene, subscription: &Subscription) {
    let subject = scene.subject;
    let Status { lost, has_gaps, .. } = status(scene, subscription).await;
    let object = Object::Subscription(subscription.full_name());
    let is_listed = scene.read("read the losses", move |view| losses::read(view, &object).is_some()).await;
    Rule::Accounted.require(is_listed || lost == 0, || format!("the loss of {lost} messages is not listed"));

    scene.check_kept("lost", lost);

    // A deleted topic causes a gap, but no loss.
    let is_kept = !subject.forwards() || subject.can_lose_forwarded() || !has_gaps || lost == 0;
    Rule::Accounted
        .require(is_kept, || "retention did not wait for forwarding, although the queue had room".into());

    let overlaps = subject.subscriptions.iter().any(Subscription::is_pattern);
    let group = if overlaps { subscription.name } else { "" };
    scene.ledger().book(subject.consumer_of(subscription)).record_lost(group, lost);
}
