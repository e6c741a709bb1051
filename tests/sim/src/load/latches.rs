//! The latch and gate workload. A waiter passes only if they were open (B1), and soon after they open (B2).

use std::collections::{BTreeMap, BTreeSet};

use coracle_app::resources::{barrier, latch};
use coracle_recipes::Operation::{Barrier, Latch};
use coracle_recipes::barrier::Operation::SetGate;
use coracle_recipes::latch::{CountDown, Create, Operation};
use coracle_store::Revision;

use super::claims::{CALL_TIMEOUT, PROMPT};
use crate::client::{Call, Client, awaited};
use crate::ledger::{Entry, Ledger};
use crate::load_context::LoadContext;
use crate::trace::{self, Time};
use crate::verdict::{Verdict, ensure};

const GATE: &str = "gate";
/// The number of distinct IDs that opens a latch.
const COUNT: u64 = 3;

/// The remaining count after each entry that affects it. A closed gate has a count of 1.
type CountHistory<'a> = Vec<(&'a Entry, u64)>;
/// A call that reports the remaining count at a revision.
type LatchCall = (String, Call<(u64, Revision)>);

pub async fn run(load_context: LoadContext) -> Verdict {
    let repeat = async |client: Client, waits| {
        let mut calls = Vec::new();
        while load_context.is_running() {
            // Every three seconds there is a new latch.
            let name = client.rng.pick(&[GATE.into(), format!("latch-{}", trace::now().as_secs() / 3)]);
            calls.push(if waits { wait(&client, name).await } else { change(&client, name).await });
            client.rng.sleep_millis(10..=800).await;
        }
        calls
    };
    let (changes, waits) = futures::join!(
        load_context.callers("opener", 2..=3, async |client| repeat(client, false).await),
        load_context.callers("awaiter", 1..=3, async |client| repeat(client, true).await),
    );

    let ledger = load_context.ledger();
    let mut courses = count_histories(&ledger);
    for (name, call) in changes.iter().flatten() {
        let Some((left, revision)) = call.success() else { continue };
        let real = left_at(courses.entry(name.clone()).or_default(), *revision);
        ensure!(
            real == Some(*left),
            "B1",
            name,
            "the count at revision {revision} was reported as {left}, expected {real:?}"
        );
    }

    waits
        .iter()
        .flatten()
        .try_for_each(|it| check_call(&load_context, it, courses.entry(it.0.clone()).or_default()))
}

async fn change(client: &Client, name: String) -> LatchCall {
    let call = if name == GATE {
        let open = client.rng.chance(0.3);
        let turn = async move |app, caller| {
            Ok((u64::from(!open), barrier::set_open(&app, caller, GATE, open).await?.revision))
        };
        client.call_until_decided(GATE, if open { "open" } else { "close" }, CALL_TIMEOUT, turn).await
    } else {
        let down =
            CountDown { latch: name.as_str().into(), id: client.rng.draw(0..=COUNT).to_string().into() };
        let create = Create { latch: down.latch.clone(), count: COUNT, members: Vec::new(), ttl: None };
        let create = async move |app, caller| latch::create(&app, caller, create).await.map(drop);
        client.call(&name, "create", CALL_TIMEOUT, create).await;
        let what = format!("count down as {}", down.id);
        let count = async move |app, caller| {
            latch::count_down(&app, caller, down.clone()).await.map(|it| (it.outcome.latch.left, it.revision))
        };
        client.call_until_decided(&name, what, CALL_TIMEOUT, count).await
    };
    (name, call)
}

async fn wait(client: &Client, name: String) -> LatchCall {
    let wait = client.rng.millis(0..=3000);
    let awaits = name.clone();
    let request = async move |app, caller| {
        if awaits == GATE {
            let (is_open, revision) =
                awaited(barrier::wait(&app, &caller, GATE, None, wait.into(), true).await?).await?;
            return Ok((u64::from(!is_open), revision));
        }
        let (snapshot, revision) =
            awaited(latch::wait(&app, &caller, &awaits, wait.into(), true).await?).await?;
        Ok((snapshot.latch.left, revision))
    };
    let call = client.call(&name, format!("await {wait:?}"), wait + CALL_TIMEOUT, request).await;
    (name, call)
}

/// The model: a latch is a set of IDs, and a gate has the state that was last set.
fn count_histories(ledger: &Ledger) -> BTreeMap<String, CountHistory<'_>> {
    let mut courses = BTreeMap::<_, CountHistory>::new();
    let mut counted = BTreeMap::<_, BTreeSet<_>>::new();
    for entry in ledger.entries.iter().filter(|it| !it.reply.replayed && it.reply.result.is_ok()) {
        let mut count = |latch: Box<str>, id| {
            let ids = counted.entry(latch.clone()).or_default();
            ids.extend(id);
            (latch, COUNT.saturating_sub(ids.len() as u64))
        };
        let (name, left) = match entry.operation() {
            Some(Barrier(SetGate { name, is_open })) => (name, u64::from(!is_open)),
            Some(Latch(Operation::CountDown(down))) => count(down.latch, Some(down.id)),
            Some(Latch(Operation::Create(create))) => count(create.latch, None),
            _ => continue,
        };
        courses.entry(name.into()).or_default().push((entry, left));
    }
    courses
}

fn left_at(course: &CountHistory, revision: Revision) -> Option<u64> {
    course.iter().rfind(|(entry, _)| entry.revision <= revision).map(|(_, left)| *left)
}

fn check_call(load_context: &LoadContext, (name, call): &LatchCall, course: &CountHistory) -> Verdict {
    let Call { sent_at: request_time, answered_at: answered, .. } = *call;
    let since =
        |time: Time| &course[course.partition_point(|(entry, _)| entry.at < time).saturating_sub(1)..];

    if let Some((returned, _)) = call.success() {
        let was_so = since(request_time).iter().any(|(entry, left)| entry.at <= answered && left == returned);
        let rule = if *returned == 0 { "B1" } else { "B2" };
        ensure!(
            was_so,
            rule,
            name,
            "the count was reported as {returned}, but never had that value between {request_time:?} and {answered:?}"
        );
        load_context.count(if *returned == 0 { "latches: found open" } else { "latches: found closed" });
    }

    // By then the request is waiting at its node and cannot miss even a brief opening.
    let settled = request_time + PROMPT / 2;
    if let Some((opening, _)) = since(settled).iter().find(|(_, left)| *left == 0) {
        let at = opening.at;
        let due = opening.at.max(request_time) + PROMPT;
        let is_late = due < answered && load_context.was_quiet(request_time, due);
        ensure!(!is_late, "B2", name, "it opened at {at:?}, but a client waited until {answered:?}");
    }
    Ok(())
}
