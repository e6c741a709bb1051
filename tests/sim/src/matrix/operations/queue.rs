//! The requests of a queue's consumers, for every delivery mode.

use std::time::Duration;

use coracle_api::Span;
use coracle_app::claim::WaitOptions;
use coracle_app::request::read::Freshness;
use coracle_app::resources::queue::{
    self as app, MessageFilter, QueueReceived, ReceiveRequest, ReleasedGeneration, Selected,
};
use coracle_app::{ApiError, App, Caller};
use coracle_recipes::queue::barrier::{Control, ControlAction, DeliveryMode};
use coracle_recipes::queue::{
    self, BarrierMessageRole, Delivery, MessageDetails, MessageHandle, MessageId, MessageQuery,
    MessageStatus, QueueReceiveOptions, Receipts,
};
use coracle_store::{Attach, View};

use super::consume::{Consumer, Job, PAGE, Receipt, Settlement};
use super::send::DEDUP_ID;
use super::subscription;
use crate::client::awaited;
use crate::matrix::ledger::Part;
use crate::matrix::scene::Scene;
use crate::matrix::subjects::QUEUE;

const DEAD_LETTERS: &str = "jobs.dead";

/// Acknowledges `acks`, and receives once. Returns `None` if there is nothing new.
pub async fn receive(scene: &Scene, wait: Duration, acks: &[Job]) -> Option<Vec<Job>> {
    let at_most_once = scene.subject.acks_on_delivery;
    let jobs = match scene.subject.delivery() {
        Some(DeliveryMode::Own) => {
            let oldest = |view: View<'_>| list(view, QUEUE, PAGE).iter().map(|it| it.id).collect::<Vec<_>>();
            let ids = scene.read("list the items", oldest).await;
            scene
                .request("read own items", async move |app, caller| read_own_items(&app, caller, &ids).await)
                .await?
        }
        Some(DeliveryMode::Broadcast) => {
            let mut jobs = scene.request("read the broadcast", read_broadcast).await?;
            jobs.retain(|job| job.parts.iter().any(|part| scene.ledger().book(QUEUE).is_open(part.label)));
            jobs
        }
        Some(DeliveryMode::Work | DeliveryMode::Batch) | None => {
            let options =
                WaitOptions { attach: Attach::None, private: None, wait: Some(wait.into()), keep: false };
            let receipts: Vec<_> = acks.iter().filter_map(|job| job.receipt?.of_queue()).collect();
            let request = async move |app, caller| {
                receive_with(&app, caller, options.clone(), at_most_once, receipts.clone()).await
            };
            let (jobs, were_current) = scene.request("receive", request).await?;
            Consumer::Queue.record_acks(scene, acks, were_current);
            jobs
        }
    };
    (!jobs.is_empty()).then_some(jobs)
}

/// Also returns which of `acks` were current.
pub async fn receive_with(
    app: &App,
    caller: Caller,
    options: WaitOptions,
    at_most_once: bool,
    acks: Vec<queue::Receipt>,
) -> Result<(Vec<Job>, Vec<bool>), ApiError> {
    let terms = QueueReceiveOptions { max: 100, visibility: None, bound: false, at_most_once, node: None };
    let request = ReceiveRequest { queue: QUEUE.into(), terms, acks, owner: None };
    let QueueReceived { delivered, batches, .. } =
        awaited(app::receive(app, caller, options, request).await?).await?.outcome;

    let job = |message: Delivery| {
        let receipt = queue::Receipt { id: message.id, delivery: message.delivery };
        let receipt = (!at_most_once).then_some(Receipt::Queue(receipt));
        let generation = message.generation_info.as_ref().map(|info| info.generation);
        if let Some((items, info)) = batches.get(&message.id).zip(message.generation_info) {
            return Job {
                receipt,
                parts: items.iter().map(|it| item(it, info.generation)).collect(),
                size: info.size,
            };
        }
        let arrival = message.source.map(|_| message.id);
        let part = Part { generation, group: message.group, arrival, ..Part::of(&message.value) };
        Job { receipt, parts: vec![part], size: 1 }
    };
    Ok((delivered.messages.into_iter().map(job).collect(), delivered.acked))
}

fn item(handle: &MessageHandle, generation: u64) -> Part {
    Part { generation: Some(generation), ..Part::of(&handle.read().value) }
}

async fn read_broadcast(app: App, caller: Caller) -> Result<Vec<Job>, ApiError> {
    let wait = Span::from(Duration::ZERO);
    let (found, _) = awaited(app::read_generation(&app, &caller, QUEUE.into(), 0, wait).await?).await?;
    let job = |found: ReleasedGeneration| {
        let size =
            found.items.first().and_then(|first| first.read().generation_info).map_or(0, |info| info.size);
        Job { receipt: None, parts: found.items.iter().map(|it| item(it, found.number)).collect(), size }
    };
    Ok(found.into_iter().map(job).collect())
}

/// Reads the items that their producers may process.
async fn read_own_items(app: &App, caller: Caller, ids: &[MessageId]) -> Result<Vec<Job>, ApiError> {
    app.prepare_read(&caller, &app::QUEUE.selection(QUEUE)?, Freshness::default()).await?;
    let mut jobs = Vec::new();
    for read in ids.iter().filter_map(|id| app::read_message(app, QUEUE, *id, false).ok()) {
        if let Some(receipt) = read.receipt {
            let generation = read.item.generation_info.map(|info| info.generation);
            let parts = vec![Part { generation, ..Part::of(&read.item.value) }];
            jobs.push(Job { receipt: Some(Receipt::Queue(receipt)), parts, size: 1 });
        }
    }
    Ok(jobs)
}

fn list(view: View<'_>, name: &str, limit: usize) -> Vec<MessageDetails> {
    queue::messages(view, name, &MessageQuery { state: None, after: None, limit })
}

/// Returns which receipts were current.
pub async fn settle(
    scene: &Scene,
    receipts: impl Iterator<Item = Receipt>,
    how: Settlement,
) -> Option<Vec<bool>> {
    let receipts = receipts.filter_map(Receipt::of_queue).collect();
    let receipts = Receipts { queue: QUEUE.into(), receipts, all: false };
    let request = async move |app, caller| {
        let done = match how.as_nack() {
            None => app::ack(&app, caller, receipts.clone()).await?,
            Some(nack) => app::nack(&app, caller, receipts.clone(), nack).await?,
        };
        Ok(done.outcome.current)
    };
    scene.request(format!("{how:?}"), request).await
}

pub async fn cancel(scene: &Scene) {
    record_dead_letters(scene).await;
    let open = scene.ledger().book(QUEUE).open_with_id(DEDUP_ID);

    let request = async |app, caller| {
        let canceled = app::cancel(&app, caller, QUEUE, DEDUP_ID).await?.outcome;
        Ok((canceled.removed, canceled.remaining))
    };
    if let Some((removed, remaining)) = scene.request("cancel", request).await {
        scene.ledger().book(QUEUE).record_cancellation(open, removed, remaining);
    }
}

pub async fn redrive(scene: &Scene) {
    scene.request("redrive", redrive_all).await;
}

pub async fn redrive_all(app: App, caller: Caller) -> Result<u64, ApiError> {
    let letters = app::dead_letter_source(&app, &caller, QUEUE).await?;
    let all = Selected::new(&letters, None, MessageFilter::default());
    Ok(app::redrive(&app, caller, QUEUE, None, all).await?.outcome)
}

pub async fn control(scene: &Scene, act: ControlAction) {
    let what = format!("{act:?}");
    let control = Control { queue: QUEUE.into(), token: None, act };
    scene
        .must(what, async move |app, caller| {
            Ok(app::control(&app, caller, control.clone()).await?.outcome.count)
        })
        .await;
}

/// Releases the items that are still filling a generation. Returns whether no message is left to receive.
pub async fn flush(scene: &Scene) -> bool {
    // The subscriptions are read first, so that a message that is forwarded between the reads is not missed.
    let mut is_forwarded = true;
    for forwarding in scene.subject.subscriptions {
        is_forwarded &= subscription::is_empty(scene, forwarding).await;
    }
    let filling =
        scene.read("read the generation", |view| queue::progress(view, QUEUE).map(|it| it.filling.live));
    if filling.await.is_some_and(|items| items > 0) {
        control(scene, ControlAction::Open).await;
        return false;
    }

    let length = |view: View<'_>| {
        queue::read(view, QUEUE).map_or(0, |it| it.ready + it.blocked + it.delayed + it.in_flight + it.held)
    };
    let is_broadcast = scene.subject.delivery() == Some(DeliveryMode::Broadcast);
    is_forwarded && (is_broadcast || scene.read("read the length", length).await == 0)
}

pub async fn record_dead_letters(scene: &Scene) {
    let mut listed = scene.read("list the dead letters", |view| parts(view, DEAD_LETTERS)).await;
    for switched in scene.subject.subscriptions.iter().filter(|_| scene.subject.switches) {
        listed.extend(subscription::dead_letters(scene, switched).await);
    }
    scene.ledger().book(QUEUE).record_dead_letters(&listed);
}

/// Records the queue's count of dropped messages. Call it once for each life of the queue.
pub async fn record_dropped(scene: &Scene) {
    let dropped =
        scene.read("read dropped", |view| queue::read(view, QUEUE).map_or(0, |it| it.dropped)).await;
    scene.check_kept("dropped", dropped);
    scene.ledger().book(QUEUE).record_removed(dropped);
}

/// Prepares the ledger for a removal of everything in the queue, whose count includes the messages that represent batches.
pub async fn expect_removal(scene: &Scene) {
    let is_batched = scene.subject.delivery() == Some(DeliveryMode::Batch);
    let count_batches = move |view: View<'_>| {
        let messages = list(view, QUEUE, usize::MAX);
        let infos = messages.iter().filter_map(|it| it.generation_info.as_ref());
        let released = infos.filter(|info| info.role == BarrierMessageRole::Batch).count();

        // Removing a batch releases the next generation, if that has both of its items.
        let held = messages.iter().filter(|it| is_batched && it.status == MessageStatus::Held).count();
        (released + held / 2) as u64
    };
    let batches = scene.read("count the batches", count_batches).await;
    scene.ledger().book(QUEUE).allow_removed_batches(batches);
}

/// Records which items of a broadcast queue are still there. The others were counted as removed, even if they were read.
pub async fn record_broadcast_left(scene: &Scene) {
    if scene.subject.delivery() == Some(DeliveryMode::Broadcast) {
        let listed = scene.read("list the items", |view| parts(view, QUEUE)).await;
        scene.ledger().book(QUEUE).discount_read_items(&listed);
    }
}

fn parts(view: View<'_>, name: &str) -> Vec<Part> {
    list(view, name, usize::MAX).iter().map(|message| Part::of(&message.value)).collect()
}
