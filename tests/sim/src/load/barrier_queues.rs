//! The barrier queue workload. A generation is released once, when its condition holds (B1), completely and in order
//! (B2).
//!
//! Each run randomizes the conditions, and whether items go to the workers, to one worker, to their producers or to
//! everyone.

mod model;

use std::cell::RefCell;

use coracle_api::Span;
use coracle_app::resources::queue::{self as app, HoldItemResult};
use coracle_app::resources::session;
use coracle_app::stream::hold::HoldOptions;
use coracle_recipes::queue::barrier::{
    BarrierQueueConfig, Control, ControlAction, Deadline, DeliveryMode, Finalizer, OnBreak,
};
use coracle_recipes::queue::{Config, Kind, Message, OwnItemState, Send};
use coracle_store::{Attach, ContentType, Epoch, Millis, Value};
use futures::future::join3;
use tokio::time::timeout;

use super::messaging::{AT_ONCE, Queue, Sending, Workers, attempt, body, message, relay};
use crate::client::{Client, awaited};
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, ensure};
use model::{ItemPosition, Model};

const NAME: &str = "parts";
const SIGNAL: &str = "go";

/// The responses that producers and readers received.
#[derive(Default)]
struct Observations {
    sends: Vec<Sending>,
    places: Vec<ItemPosition>,
    generations: Vec<(u64, Vec<Value>)>,
}

pub async fn run(load_context: LoadContext) -> Verdict {
    let rng = &load_context.rng;
    let delivery = rng.pick(&[
        DeliveryMode::Work,
        DeliveryMode::Work,
        DeliveryMode::Batch,
        DeliveryMode::Own,
        DeliveryMode::Broadcast,
    ]);
    let has_workers = matches!(delivery, DeliveryMode::Work | DeliveryMode::Batch);
    let perhaps = |name: &str| Vec::from_iter(rng.chance(0.25).then(|| name.into()));
    let barrier = BarrierQueueConfig {
        any: rng.chance(0.3),
        size: Some(rng.draw(2..=5)),
        contains: perhaps("north"),
        absent: perhaps("south"),
        signals: perhaps(SIGNAL),
        deadline: rng
            .chance(0.5)
            .then(|| Deadline { after: Millis(rng.draw(1000..=2500)), breaks: rng.chance(0.4) }),
        delivery,
        strict: delivery == DeliveryMode::Work && rng.chance(0.4),
        finalizer: (has_workers && rng.chance(0.5))
            .then_some(Finalizer { value: None, content_type: ContentType::Json }),
        on_break: rng.pick(&[OnBreak::CarryOver, OnBreak::DeadLetter, OnBreak::Drop]),
        guard: None,
    };
    let config = Config {
        kind: Kind::Barrier,
        visibility: Millis(1000),
        max_deliveries: 0,
        barrier: Some(barrier.clone()),
        ..Config::default()
    };
    let queue = Queue::configure(&load_context, NAME, config).await;
    let workers = Workers::new(&load_context, queue);
    let notes = RefCell::default();
    let producers = load_context
        .callers("producer", 2..=3, async |client| produce(&load_context, &client, delivery, &notes).await);
    let receivers = async {
        match delivery {
            DeliveryMode::Work | DeliveryMode::Batch => workers.run().await,
            DeliveryMode::Broadcast => drop(
                load_context
                    .callers("listener", 1..=2, async |client| read(&load_context, &client, &notes).await)
                    .await,
            ),
            DeliveryMode::Own => {}
        }
    };
    join3(producers, receivers, control(&load_context)).await;
    // A deadline, or the end of a producer's session, may release one more generation at any time.
    let settled_by = load_context.ledger().revision();
    let drained = if has_workers { workers.drain("B2").await } else { Ok(()) };

    let model = Model::replay(&load_context, queue, barrier)?;
    let notes = notes.take();
    queue.sent_once(&load_context, &notes.sends)?;
    workers.check()?;
    drained?;
    model.has_finished(settled_by)?;
    for place in notes.places {
        model.check(place)?;
        load_context.count("barrier queues: item positions reported");
    }
    // A batch that arrives too late to be acknowledged may have lost its items to another worker.
    let batches = workers
        .got
        .take()
        .into_iter()
        .filter_map(|(job, _)| Some((model.finished_by(job.receipt)?, job.items)));
    for (number, items) in batches.chain(notes.generations) {
        let expected = model.bodies(number);
        ensure!(
            items == expected,
            "B2",
            NAME,
            "generation {number} was delivered as {items:?}, expected {expected:?}"
        );
        load_context.count("barrier queues: complete generations read");
    }
    Ok(())
}

/// Sends items that are permanent, last one second, last while a stream is open, or wait for the other items.
async fn produce(
    load_context: &LoadContext,
    client: &Client,
    delivery: DeliveryMode,
    notes: &RefCell<Observations>,
) {
    let rng = &client.rng;
    for number in (0..u64::MAX).take_while(|_| load_context.is_running()) {
        let value = body(client, number);
        let name = rng.pick(&[None, None, Some("north"), Some("east"), Some("south")]);
        let wait = Span::from(rng.millis(10..=2000));
        let ttl = Span::from_millis_saturating(1000);
        let is_bound = rng.chance(0.4);
        let item = Message { item: name.map(Into::into), ..message(value.clone()) };
        let what = format!("{value:?} id={name:?} with_session={is_bound}");

        let wanted = move || {
            let attach = if is_bound { session::private(Epoch::FIRST, ttl).0 } else { Attach::None };
            Send {
                queue: NAME.into(),
                messages: vec![item.clone()],
                attach,
                generation: None,
                replaces: None,
            }
        };

        if is_bound && rng.chance(0.5) {
            let hold = HoldOptions { ttl, expire_at_once: rng.chance(0.5) };
            let mut stream = client.stream(NAME, format!("hold {what}"), async move |app, caller, out| {
                let done = app::hold_item(&app, caller, hold, app.admit_stream()?, wanted()).await?;
                let HoldItemResult::Held(stream) = done.outcome else { return Ok(()) };
                relay(*stream, out, |app::ReleasedItem { id, generation, ordinal, size, .. }| {
                    vec![ItemPosition { id, generation, ordinal, size }]
                })
                .await
            });
            if let Ok(Some(Ok(place))) = timeout(wait.as_duration(), stream.next()).await {
                notes.borrow_mut().places.push(place);
            }
        } else if delivery == DeliveryMode::Own {
            let request = async move |app, caller| {
                let it = awaited(app::send_and_wait(&app, caller, wait, wanted()).await?).await?.outcome;
                let Some(OwnItemState::Released { generation, ordinal, size, .. }) = it.own else {
                    return Ok(None);
                };
                Ok(Some(ItemPosition { id: it.sent.id, generation, ordinal, size }))
            };
            let call = attempt(client, NAME, format!("send {what} wait={wait}"), wait, request).await;
            notes.borrow_mut().places.extend(call.success().copied().flatten());
        } else {
            let request = async move |app, caller| Ok(app::send(&app, caller, wanted()).await?.revision);
            let call = attempt(client, NAME, format!("send {what}"), AT_ONCE, request).await;
            notes.borrow_mut().sends.push((value, call));
        }

        rng.sleep_millis(0..=1200).await;
    }
}

async fn read(load_context: &LoadContext, client: &Client, notes: &RefCell<Observations>) {
    let mut after = 0;
    while load_context.is_running() {
        let wait = Span::from(client.rng.millis(0..=2000));
        let request = async move |app, caller| {
            let (found, _) =
                awaited(app::read_generation(&app, &caller, NAME.into(), after, wait).await?).await?;
            Ok(found.map(|it| (it.number, it.items.iter().map(|item| item.read().value).collect::<Vec<_>>())))
        };
        if let Some(Some(found)) =
            attempt(client, NAME, format!("read after={after} wait={wait}"), wait, request).await.success()
        {
            after = found.0;
            notes.borrow_mut().generations.push(found.clone());
        }
        client.rng.sleep_millis(0..=400).await;
    }
}

async fn control(load_context: &LoadContext) {
    let client = load_context.client("controller");
    while load_context.is_running() {
        let act = match client.rng.draw(0..6) {
            0 => ControlAction::Open,
            1 => ControlAction::Break("called off".into(), None),
            _ => ControlAction::Signal(SIGNAL.into()),
        };
        let what = format!("{act:?}");
        let control = Control { queue: NAME.into(), token: None, act };
        let request =
            async move |app, caller| Ok(app::control(&app, caller, control.clone()).await?.revision);
        attempt(&client, NAME, what, AT_ONCE, request).await;
        client.rng.sleep_millis(200..=2000).await;
    }
}
