//! The queue workload, with senders, workers and an operator (Q1 to Q9). Each run configures the queue differently.

mod model;
mod replay;

use coracle_app::resources::queue as app;
use coracle_app::{ApiError, App, Caller};
use coracle_recipes::queue::{Backoff, Config, Kind, Message, MessageId, Overflow, Send};
use coracle_store::{Attach, Millis, Value};
use futures::future::join3;

use super::messaging::{
    AT_ONCE, CALL_TIMEOUT, Queue, Sending, Workers, attempt, body, call_until_success, message,
};
use crate::client::Client;
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, ensure};
use replay::{Counts, Replay};

const NAME: &str = "jobs";

pub async fn run(load_context: LoadContext) -> Verdict {
    let rng = &load_context.rng;
    let config = Config {
        kind: rng.pick(&[Kind::Fifo, Kind::Priority]),
        visibility: Millis(rng.draw(1000..=2000)),
        max_deliveries: rng.pick(&[0, 2, 3]),
        // Equal bounds leave no room for jitter, so the model knows the delay.
        retry: rng.chance(0.4).then_some(Backoff { min: Millis(200), max: Millis(200), factor: 2 }),
        max_length: rng.pick(&[None, None, Some(4), Some(10)]),
        overflow: rng.pick(&[Overflow::Reject, Overflow::DropOldest]),
        dedup_window: Millis(rng.draw(1000..=5000)),
        single_active: rng.chance(0.2),
        ..Config::default()
    };
    let queue = Queue::configure(&load_context, NAME, config.clone()).await;
    let workers = Workers::new(&load_context, queue);
    let operator = load_context.client("operator");
    let senders =
        load_context.callers("sender", 1..=2, async |client| send(&load_context, &client, config.kind).await);
    let (sends, observations, ()) =
        join3(senders, operate(&load_context, &operator, queue), workers.run()).await;
    let drained = workers.drain("Q9").await;
    let dead = call_until_success(&operator, NAME, "read the dead letters", read_dead).await;

    let model = Replay::run(&load_context, queue, config, &observations)?;
    queue.sent_once(&load_context, &sends.concat())?;
    workers.check()?;
    drained?;
    ensure!(
        model.messages.is_empty(),
        "Q9",
        NAME,
        "the queue is empty, but {:?} were never finished",
        model.messages.keys()
    );
    let expected: Vec<_> =
        model.dead.into_iter().inspect(|_| load_context.count("queues: dead letters")).collect();
    ensure!(dead == expected, "Q5", NAME, "the dead letters are {dead:?}, not {expected:?}");
    Ok(())
}

async fn send(load_context: &LoadContext, client: &Client, kind: Kind) -> Vec<Sending> {
    let rng = &client.rng;
    let mut sends = Vec::new();
    let slowest = rng.pick(&[400, 1200]);
    while load_context.is_running() {
        let draw = |part| Message {
            priority: if kind == Kind::Priority { rng.pick(&[0, 5, 9]) } else { 0 },
            group: rng.pick(&[None, None, Some("ann"), Some("ann"), Some("bob")]).map(Into::into),
            delay: Millis(if rng.chance(0.2) { rng.draw(1..=1500) } else { 0 }),
            ttl: rng.chance(0.1).then(|| Millis(rng.draw(1..=2000))),
            dedup_id: rng.chance(0.2).then(|| rng.pick(&["x", "y"]).into()),
            ..message(body(client, format_args!("{}.{part}", sends.len())))
        };
        // A ttl that ends within the delay is rejected.
        let outlasting = |it: Message| Message { ttl: it.ttl.map(|ttl| Millis(it.delay.0 + ttl.0)), ..it };
        let messages: Vec<_> = (0..rng.pick(&[1, 1, 1, 3])).map(draw).map(outlasting).collect();

        let first = messages[0].value.clone();
        let what = format!("send {messages:?}");
        let send =
            Send { queue: NAME.into(), messages, attach: Attach::None, generation: None, replaces: None };
        let request = async move |app, caller| Ok(app::send(&app, caller, send.clone()).await?.revision);
        sends.push((first, attempt(client, NAME, what, AT_ONCE, request).await));
        rng.sleep_millis(0..=slowest).await;
    }
    sends
}

/// Reads the statistics repeatedly, and occasionally pauses or purges the queue.
async fn operate(load_context: &LoadContext, client: &Client, queue: Queue) -> Vec<Counts> {
    let rng = &client.rng;
    let mut observations = Vec::new();
    while load_context.is_running() {
        let read_fn = async move |app, caller| {
            queue.read_statistics(&app, &caller).await.map(|(at, it)| Counts::shown(at, &it))
        };
        observations
            .extend(client.call(NAME, "read the statistics", CALL_TIMEOUT, read_fn).await.success().copied());
        if rng.chance(0.04) {
            for paused in [true, false] {
                let pause = async move |app, caller| app::pause(&app, caller, NAME, paused).await;
                call_until_success(client, NAME, format!("paused={paused}"), pause).await;
                rng.sleep_millis(0..=800).await;
            }
        } else if rng.chance(0.02) {
            let in_flight = rng.chance(0.5);
            let purge = async move |app, caller| app::purge(&app, caller, NAME, None, in_flight).await;
            attempt(client, NAME, format!("purge in_flight={in_flight}"), AT_ONCE, purge).await;
        }
        rng.sleep_millis(100..=1000).await;
    }
    observations
}

/// Reads the original ID, the body and the delivery count of each dead letter.
async fn read_dead(app: App, caller: Caller) -> Result<Vec<(MessageId, (Value, u32))>, ApiError> {
    let queue = app::dead_letter_source(&app, &caller, NAME).await?;
    let list = app::MessageSelector { queue, state: None, generation: None };
    let letters = list.lister(|found| found.read());
    let mut after = None;
    let mut dead = Vec::new();
    while let Some((position, letter)) =
        letters.next_batch(&app, None, after.as_deref(), 1).await?.items.pop()
    {
        dead.extend(letter.and_then(|it| it.death.map(|death| (death.id, (it.value, death.deliveries)))));
        after = Some(position);
    }
    dead.sort_by_key(|(id, _)| *id);
    Ok(dead)
}
