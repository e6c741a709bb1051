//! The latch and gate workload. A waiter passes only if they were open (B1), and soon after they open (B2).

use std::collections::{BTreeMap, BTreeSet};

use coracle_app::{barrier, latch};
use coracle_recipes::Operation::{Barrier, Latch};
use coracle_recipes::barrier::Operation::Turn;
use coracle_recipes::latch::{CountDown, Create, Operation};
use coracle_store::Revision;

use super::claims::{PATIENCE, PROMPT};
use crate::client::{Call, Client, awaited};
use crate::ledger::{Entry, Ledger};
use crate::scene::Scene;
use crate::story::{self, Time};
use crate::verdict::{Verdict, ensure};

const GATE: &str = "gate";
/// The number of distinct IDs that opens a latch.
const COUNT: u64 = 3;

/// The remaining count after each entry that affects it. A closed gate has a count of 1.
type Course<'a> = Vec<(&'a Entry, u64)>;
/// A call that reports the remaining count at a revision.
type Asked = (String, Call<(u64, Revision)>);

pub async fn run(scene: Scene) -> Verdict {
    let repeat = async |client: Client, waits| {
        let mut calls = Vec::new();
        while scene.goes_on() {
            // Every three seconds there is a new latch.
            let name = client.dice.pick(&[GATE.into(), format!("latch-{}", story::now().as_secs() / 3)]);
            calls.push(if waits { wait(&client, name).await } else { change(&client, name).await });
            client.dice.rest(10..=800).await;
        }
        calls
    };
    let (changes, waits) = futures::join!(
        scene.callers("opener", 2..=3, async |client| repeat(client, false).await),
        scene.callers("awaiter", 1..=3, async |client| repeat(client, true).await),
    );
    let ledger = scene.ledger();
    let mut courses = courses(&ledger);
    for (name, call) in changes.iter().flatten() {
        let Some((left, revision)) = call.yes() else { continue };
        let real = left_at(courses.entry(name.clone()).or_default(), *revision);
        ensure!(real == Some(*left), "B1", name, "{real:?} are left at revision {revision}, not {left}");
    }
    waits.iter().flatten().try_for_each(|it| judge(&scene, it, courses.entry(it.0.clone()).or_default()))
}

async fn change(client: &Client, name: String) -> Asked {
    let call = if name == GATE {
        let open = client.dice.chance(0.3);
        let turn = async move |app, caller| {
            Ok((u64::from(!open), barrier::set_open(&app, caller, GATE, open).await?.revision))
        };
        client.insist(GATE, if open { "open" } else { "close" }, PATIENCE, turn).await
    } else {
        let down =
            CountDown { latch: name.as_str().into(), id: client.dice.draw(0..=COUNT).to_string().into() };
        let create = Create { latch: down.latch.clone(), count: COUNT, members: Vec::new(), ttl: None };
        let create = async move |app, caller| latch::create(&app, caller, create).await.map(drop);
        client.call(&name, "create", PATIENCE, create).await;
        let what = format!("count down as {}", down.id);
        let count = async move |app, caller| {
            latch::count_down(&app, caller, down.clone()).await.map(|it| (it.outcome.latch.left, it.revision))
        };
        client.insist(&name, what, PATIENCE, count).await
    };
    (name, call)
}

async fn wait(client: &Client, name: String) -> Asked {
    let (wait, awaits) = (client.dice.millis(0..=3000), name.clone());
    let request = async move |app, caller| {
        if awaits == GATE {
            let (is_open, revision) =
                awaited(barrier::wait(&app, &caller, GATE, None, wait.into(), true).await?).await?;
            return Ok((u64::from(!is_open), revision));
        }
        let (shown, revision) =
            awaited(latch::wait(&app, &caller, &awaits, wait.into(), true).await?).await?;
        Ok((shown.latch.left, revision))
    };
    let call = client.call(&name, format!("await {wait:?}"), wait + PATIENCE, request).await;
    (name, call)
}

/// The model: a latch is a set of IDs, and a gate has the state that was last set.
fn courses(ledger: &Ledger) -> BTreeMap<String, Course<'_>> {
    let (mut courses, mut counted) = (BTreeMap::<_, Course>::new(), BTreeMap::<_, BTreeSet<_>>::new());
    for entry in ledger.entries.iter().filter(|it| !it.reply.replayed && it.reply.result.is_ok()) {
        let mut count = |latch: Box<str>, id| {
            let ids = counted.entry(latch.clone()).or_default();
            ids.extend(id);
            (latch, COUNT.saturating_sub(ids.len() as u64))
        };
        let (name, left) = match entry.operation() {
            Some(Barrier(Turn(name, open))) => (name, u64::from(!open)),
            Some(Latch(Operation::CountDown(down))) => count(down.latch, Some(down.id)),
            Some(Latch(Operation::Create(create))) => count(create.latch, None),
            _ => continue,
        };
        courses.entry(name.into()).or_default().push((entry, left));
    }
    courses
}

fn left_at(course: &Course, revision: Revision) -> Option<u64> {
    course.iter().rfind(|(entry, _)| entry.revision <= revision).map(|(_, left)| *left)
}

fn judge(scene: &Scene, (name, call): &Asked, course: &Course) -> Verdict {
    let Call { asked, answered, .. } = *call;
    let since =
        |time: Time| &course[course.partition_point(|(entry, _)| entry.at < time).saturating_sub(1)..];
    if let Some((told, _)) = call.yes() {
        let was_so = since(asked).iter().any(|(entry, left)| entry.at <= answered && left == told);
        let rule = if *told == 0 { "B1" } else { "B2" };
        ensure!(
            was_so,
            rule,
            name,
            "{told} are said to be left, and never were from {asked:?} to {answered:?}"
        );
        scene.count(if *told == 0 { "latches: found open" } else { "latches: found closed" });
    }
    // By then the request is waiting at its node and cannot miss even a brief opening.
    let settled = asked + PROMPT / 2;
    if let Some((opening, _)) = since(settled).iter().find(|(_, left)| *left == 0) {
        let (at, due) = (opening.at, opening.at.max(asked) + PROMPT);
        let is_late = due < answered && scene.was_quiet(asked, due);
        ensure!(!is_late, "B2", name, "it is open at {at:?}, and somebody waits until {answered:?}");
    }
    Ok(())
}
