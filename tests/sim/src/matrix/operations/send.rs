//! Sends messages and barrier items to the queue.

use coracle_app::request::shared_entry::SharedEntry;
use coracle_app::resources::queue as app;
use coracle_app::{ApiError, App, Caller};
use coracle_recipes::queue::{self, MAX_SEND_BATCH, Message, Send};
use coracle_store::{Attach, ContentType, IdempotencyKey, Millis, Value};
use futures::future::{OptionFuture, join, join_all};

use crate::matrix::ledger::{Label, Offer, Position, Rule};
use crate::matrix::scene::Scene;
use crate::matrix::subjects::QUEUE;

pub const DEDUP_ID: &str = "reminder";

/// The options of a step's own messages. The additional ones of a disturbance have none.
#[derive(Clone, Copy, Default)]
pub struct Draft {
    pub group: Option<&'static str>,
    pub priority: u8,
    pub dedup_id: Option<&'static str>,
    pub replaces: bool,
}

impl Draft {
    pub fn with_dedup_id() -> Self {
        Self { dedup_id: Some(DEDUP_ID), ..Self::default() }
    }
}

/// A message with default options.
pub fn message(value: Value) -> Message {
    Message {
        value,
        content_type: ContentType::Binary,
        priority: 0,
        group: None,
        delay: Millis(0),
        ttl: None,
        dedup_id: None,
        headers: Vec::new(),
        item: None,
        trace: None,
    }
}

/// The number of messages of these sizes that fit into one request.
pub fn batch_size(sizes: &[usize]) -> usize {
    (1_000_000 / sizes.iter().max().map_or(1, |size| size + 1)).min(MAX_SEND_BATCH)
}

/// Sends three messages, or one with a dedup ID.
pub async fn send(scene: &Scene, draft: Draft) {
    let new = |_| {
        let (label, value) = scene.ledger().new_message(0);
        let group = draft.group.map(Into::into);
        let dedup_id = draft.dedup_id.map(Into::into);
        (label, Message { group, dedup_id, priority: draft.priority, ..message(value) })
    };
    let messages = (0..if draft.dedup_id.is_some() { 1 } else { 3 }).map(new).collect();

    if send_batch(scene, messages, None, draft.replaces).await && draft.replaces {
        scene.ledger().book(QUEUE).record_replacement(DEDUP_ID);
    }
    send_bulk(scene, None).await;
}

/// Sends three messages as independent calls that try to share a log entry. Each has its own idempotency key.
pub async fn send_combined(scene: &Scene) {
    let (labels, values): (Vec<_>, Vec<_>) = (0..3).map(|_| scene.ledger().new_message(0)).unzip();
    for label in &labels {
        scene.ledger().book(QUEUE).offer(*label, Offer::default());
    }

    let request = async move |app: App, caller: Caller| {
        let entry = SharedEntry::new(&app, &caller.principal);
        let sends = values.iter().enumerate().map(|(index, value)| {
            let own_key =
                |it: &IdempotencyKey| IdempotencyKey { key: format!("{}-{index}", it.key).into(), ..*it };
            let idempotency = caller.idempotency.as_ref().map(own_key);
            let caller = Caller { idempotency, shared_entry: entry.clone(), ..caller.clone() };
            let messages = vec![message(value.clone())];
            let send = Send {
                queue: QUEUE.into(),
                messages,
                attach: Attach::None,
                generation: None,
                replaces: None,
            };
            app::send(&app, caller, send)
        });

        let proposal = OptionFuture::from(entry.as_ref().map(|entry| entry.propose(&app, caller.clone())));
        let (responses, _) = join(join_all(sends), proposal).await;
        responses.into_iter().map(|response| Ok(response?.revision)).collect::<Result<Vec<_>, ApiError>>()
    };

    // A short queue is never rejected, so the calls succeed together.
    let revisions = scene.request(format!("send {labels:?} combined"), request).await;
    Rule::Script.require(revisions.is_some(), || "a combined send failed".into());
    for ((label, revision), seq) in labels.into_iter().zip(revisions.into_iter().flatten()).zip(0..) {
        scene.ledger().book(QUEUE).accept(label, Position { revision, seq });
    }
}

pub async fn send_one(scene: &Scene, ttl: Option<Millis>) {
    let (label, value) = scene.ledger().new_message(0);
    send_batch(scene, vec![(label, Message { ttl, ..message(value) })], None, false).await;
}

/// Reads the number of the generation that is filling, and sends its first item.
pub async fn open_round(scene: &Scene) {
    let filling =
        scene.read("read the generation", |view| Some(queue::progress(view, QUEUE)?.filling.number));
    scene.round.set(filling.await.unwrap_or_default());
    send_item(scene, "a").await;
}

/// Sends an item that names the generation of the current round.
pub async fn send_item(scene: &Scene, id: &str) {
    let generation = Some(scene.round.get());
    send_bulk(scene, generation).await;

    let (label, value) = scene.ledger().new_message(0);
    send_batch(scene, vec![(label, Message { item: Some(id.into()), ..message(value) })], generation, false)
        .await;
}

async fn send_bulk(scene: &Scene, generation: Option<u64>) {
    let sizes = scene.take_bulk();
    for sizes in sizes.chunks(batch_size(&sizes)) {
        let new = |size: &usize| {
            let (label, value) = scene.ledger().new_message(*size);
            (label, Message { item: generation.map(|_| label.to_string().into()), ..message(value) })
        };
        let is_accepted = send_batch(scene, sizes.iter().map(new).collect(), generation, false).await;
        Rule::Script.require(is_accepted || scene.has_second_event(), || "the bulk was rejected".into());
    }
}

/// Returns whether the request succeeded.
async fn send_batch(
    scene: &Scene,
    labeled: Vec<(Label, Message)>,
    generation: Option<u64>,
    replaces: bool,
) -> bool {
    let (labels, messages): (Vec<_>, Vec<_>) = labeled.into_iter().unzip();
    for (label, message) in labels.iter().zip(&messages) {
        let id = message.dedup_id.clone().or_else(|| message.item.clone());
        scene.ledger().book(QUEUE).offer(*label, Offer { id, generation, group: message.group.clone() });
    }

    let replaces = replaces.then_some(true);
    let send = Send { queue: QUEUE.into(), messages, attach: Attach::None, generation, replaces };
    let request = async move |app, caller| {
        let done = app::send(&app, caller, send.clone()).await?;
        Ok((done.revision, done.outcome.iter().map(|sent| sent.duplicate).collect::<Vec<_>>()))
    };
    let response = scene.request(format!("send {labels:?} generation={generation:?}"), request).await;

    let mut ledger = scene.ledger();
    let book = ledger.book(QUEUE);
    for (index, label) in labels.into_iter().enumerate() {
        match &response {
            None => book.reject(label),
            Some((_, duplicates)) if duplicates[index] => {
                book.record_duplicate(label, scene.subject.dedups_while_waiting);
            }
            Some((revision, _)) => book.accept(label, Position { revision: *revision, seq: index as u64 }),
        }
    }
    response.is_some()
}
