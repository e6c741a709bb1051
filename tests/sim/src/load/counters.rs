//! The counter workload. Additions use idempotency keys and are retried both immediately and much later (C10).
//!
//! The model is a sum. Only the first entry with a key adds to it, and every response for that key must match that entry.

use std::collections::BTreeMap;

use coracle_api::ErrorCode;
use coracle_app::resources::counter::{self, CounterUpdate};
use coracle_app::{AppReply, Caller};
use coracle_recipes::counter::Add;
use coracle_store::{IdempotencyKey, Revision};
use futures::future::try_join;

use super::requests::{Reader, random_timeout, rest_or_rush};
use crate::client::{Call, Client};
use crate::load_context::LoadContext;
use crate::verdict::{Verdict, Violation, ensure};

const NAME: &str = "sum";

/// One addition, with all requests for it.
struct Addition {
    key: IdempotencyKey,
    delta: i64,
    calls: Vec<Call<AppReply<CounterUpdate>>>,
}

pub async fn run(load_context: LoadContext) -> Verdict {
    let adders =
        load_context.checking_callers("adder", 1..=4, async |client| add(&load_context, &client).await);
    let (additions, reads) = try_join(adders, read(&load_context)).await?;

    let mut undone: BTreeMap<_, _> = additions.iter().flatten().map(|it| (&it.key.key, it)).collect();
    let mut sum = 0;
    let mut sums = BTreeMap::new();
    for entry in &load_context.ledger().entries {
        let key = entry.command.as_ref().and_then(|command| command.idempotency.as_ref());
        let Some(Addition { key, delta, calls }) = key.and_then(|it| undone.remove(&it.key)) else {
            continue;
        };

        let key = &key.key;
        let previous = sum;
        let at = entry.revision;
        sum += delta;
        sums.insert(at, sum);

        ensure!(
            calls.iter().any(|call| call.failure().is_none()),
            "C5",
            NAME,
            "{key} was rejected, but was applied at revision {at}"
        );
        for done in calls.iter().filter_map(Call::success) {
            let is_first = (done.revision, done.outcome.previous, done.outcome.value) == (at, previous, sum);
            ensure!(
                is_first,
                "C10",
                NAME,
                "{key} changed the counter from {previous} to {sum} at revision {at}, but the response was {done:?}"
            );
            load_context.count(if done.replayed {
                "counters: responses replayed"
            } else {
                "counters: added"
            });
        }
    }

    for (key, addition) in undone {
        ensure!(!addition.is_done(), "C1", NAME, "{key} was acknowledged, but is not in the log");
    }
    for (observed, at) in reads {
        let sum = sums.range(..=at).next_back().map_or(0, |(_, sum)| *sum);
        ensure!(
            observed == sum,
            "C10",
            NAME,
            "the counter is {observed} at revision {at}, but applying each key once gives {sum}"
        );
    }
    Ok(())
}

async fn add(load_context: &LoadContext, client: &Client) -> Result<Vec<Addition>, Violation> {
    let rng = &client.rng;
    let mut all = Vec::<Addition>::new();
    while load_context.is_running() {
        rest_or_rush(rng, 500).await;
        let which = match all.last() {
            Some(last) if !last.is_done() && rng.chance(0.7) => all.len() - 1,
            Some(_) if rng.chance(0.3) => rng.draw(0..all.len()),
            _ => {
                all.push(Addition { key: client.key(), delta: rng.draw(1..=9), calls: Vec::new() });
                all.len() - 1
            }
        };

        let addition = &mut all[which];
        if addition.is_done() && rng.chance(0.2) {
            let call = ask(client, IdempotencyKey { fingerprint: 1, ..addition.key.clone() }, 1000).await;
            ensure!(
                call.success().is_none(),
                "C10",
                NAME,
                "idempotency key {} was accepted for a different request",
                addition.key.key
            );
            if call.failure().is_some_and(|fault| fault.code == ErrorCode::IdempotencyKeyReused) {
                load_context.count("counters: reused key rejected");
            }
        } else {
            addition.calls.push(ask(client, addition.key.clone(), addition.delta).await);
        }
    }
    Ok(all)
}

impl Addition {
    fn is_done(&self) -> bool {
        self.calls.iter().any(|call| call.success().is_some())
    }
}

async fn ask(client: &Client, key: IdempotencyKey, delta: i64) -> Call<AppReply<CounterUpdate>> {
    let what = format!("add {delta} as {}", key.key);
    let add = Add { counter: NAME.into(), delta, min: None, max: None };
    let request =
        async move |app, caller| counter::add(&app, Caller { idempotency: Some(key), ..caller }, add).await;
    client.call(NAME, what, random_timeout(&client.rng), request).await
}

async fn read(load_context: &LoadContext) -> Result<Vec<(i64, Revision)>, Violation> {
    let reader = Reader::new(load_context, load_context.client("auditor"), NAME);
    let mut reads = Vec::new();
    while load_context.is_running() {
        rest_or_rush(&reader.client.rng, 500).await;
        let found = reader.read("read", async |app| counter::read(&app, NAME)).await?;
        reads.extend(found.map(|(counter, at)| (counter.value, at)));
    }
    Ok(reads)
}
