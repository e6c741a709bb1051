//! The schedule workload. Its queue is often full, and its owners keep redefining it. Each due time sends one message,
//! never early, or is counted as missed if it is past its grace period (J1). The schedule always catches up (J2).

use std::collections::BTreeSet;
use std::time::Duration;

use coracle_app::resources::schedule as app;
use coracle_recipes as recipes;
use coracle_recipes::queue::Config;
use coracle_recipes::schedule::{
    Action, CatchUp, Definition, Operation, Outcome, Overlap, Step, Target, Timing,
};
use coracle_store::{ContentType, Millis, Timestamp};

use super::fair_queues::work;
use super::messaging::Queue;
use super::messaging::{
    AT_ONCE, attempt, body, call_once_supported, call_until_success, described, recipe_call,
};
use crate::load_context::LoadContext;
use crate::trace;
use crate::verdict::{Verdict, Violation, ensure};
use crate::world::START_TIME;

const NAME: &str = "tick";
const QUEUE: &str = "tick.runs";
const INTERVAL: u64 = 1_000;
/// How long a healthy cluster with a working consumer may fire nothing, while a time is due.
const STALL: Duration = Duration::from_secs(35);

pub async fn run(load_context: LoadContext) -> Verdict {
    let rng = &load_context.rng;
    let owner = load_context.client("planner");
    let config = Config {
        max_length: Some(rng.draw(1..=3)),
        visibility: Millis(1_000),
        max_deliveries: 0,
        ..Config::default()
    };
    Queue::configure(&load_context, QUEUE, config).await;

    let definition = Definition {
        timing: rng.pick(&[
            Timing::Every(Millis(INTERVAL)),
            Timing::Cron { expression: "* * * * * *".into(), zone: "UTC".into() },
        ]),
        target: Target::Queue(QUEUE.into()),
        value: body(&owner, 0),
        content_type: ContentType::Text,
        overlap: rng.pick(&[Overlap::Queue, Overlap::Allow]),
        catch_up: rng.pick(&[CatchUp::None, CatchUp::Last, CatchUp::All(3)]),
        grace: Millis(rng.pick(&[2_000, 5_000])),
        jitter: Millis(rng.pick(&[0, 300])),
        starting_deadline: None,
        max_attempts: None,
        priority: None,
    };

    let put = |definition: Definition| {
        async move |app, caller| app::put(&app, caller, NAME, definition.clone()).await.map(drop)
    };
    let is_defined =
        call_once_supported(&load_context, NAME, format!("{definition:?}"), put(definition.clone())).await;

    let redefine = async {
        while is_defined && load_context.is_running() {
            let changed = Definition { value: body(&owner, owner.rng.any()), ..definition.clone() };
            attempt(&owner, NAME, "redefine", AT_ONCE, put(changed)).await;
            owner.rng.sleep_millis(100..=3_000).await;
        }
    };

    let consume = async {
        let worker = load_context.client("runner");
        while load_context.is_running() {
            work(&worker, QUEUE).await;
            if worker.rng.chance(0.15) {
                worker.rng.sleep_millis(1_000..=6_000).await;
            }
        }

        let end = trace::now();
        // A next time far in the future is left from clocks that were fast.
        let is_behind = |next: u64| {
            !(end..end + STALL).contains(&Duration::from_millis(next.saturating_sub(START_TIME.0)))
        };
        while check_times(&load_context, &definition)?.is_some_and(is_behind) {
            ensure!(trace::now() < end + STALL, "J2", NAME, "the times up to {end:?} have not fired");
            work(&worker, QUEUE).await;
        }
        Ok(())
    };

    futures::join!(redefine, consume).1?;
    if check_times(&load_context, &definition)?.is_some() {
        // The replicas are compared next, so they must come to rest.
        let delete = async |app, caller| app::delete_prefix(&app, &caller, NAME).await.map(drop);
        call_until_success(&owner, NAME, "delete", delete).await;
    }

    for entry in &load_context.ledger().entries {
        for (op, counter) in [
            ("fired", "schedules: fired"),
            ("missed", "schedules: missed"),
            ("blocked", "schedules: blocked"),
        ] {
            described(entry, op).for_each(|_| load_context.count(counter));
        }
    }
    check_times(&load_context, &definition).map(drop)
}

/// Checks J1, and returns the next due time if the schedule was created.
fn check_times(load_context: &LoadContext, definition: &Definition) -> Result<Option<u64>, Violation> {
    let mut next = None;
    let mut fired = BTreeSet::new();
    let mut is_rewound = false;
    // The time of the newest step, if that counted it as missed.
    let mut just_missed = None;
    // That time, once the schedule has been redefined after a rewind.
    let mut omitted = None;

    for entry in &load_context.ledger().entries {
        let now = entry.calendar_time.0;
        let sent = described(entry, "sent").filter(|it| it.name == QUEUE).count();
        let step = match recipe_call(entry) {
            Some((recipes::Operation::Schedule(operation), Some(recipes::Outcome::Schedule(outcome)))) => {
                Some((operation, outcome))
            }
            _ => None,
        };

        let mut expected_sends = 0;
        match step {
            Some((Operation::Put { name, times, .. }, Outcome::Put { is_new: true })) if &*name == NAME => {
                next = Some(times[0].0);
            }
            Some((Operation::Put { name, .. }, Outcome::Put { is_new: false }))
                if &*name == NAME && is_rewound =>
            {
                omitted = just_missed;
            }
            Some((Operation::Rewind { name, times, .. }, Outcome::Done)) if &*name == NAME => {
                next = Some(times[0].0);
                is_rewound = true;
            }
            Some((Operation::Step(Step { name, due, action, .. }), Outcome::Done)) if &*name == NAME => {
                let due = due.0;
                // After a rewind, the schedule passes over the times that have fired. If it is redefined before its next
                // run, it also passes over those that it had already counted as missed.
                let previous = due - INTERVAL;
                let passes_over = is_rewound
                    && next < Some(due)
                    && (fired.contains(&previous) || omitted == Some(previous));
                ensure!(
                    (next == Some(due) || passes_over) && due <= now,
                    "J1",
                    NAME,
                    "at {now}, a step for {due} applied, but {next:?} is next"
                );

                match action {
                    Action::Fire(..) => {
                        ensure!(fired.insert(due), "J1", NAME, "at {now}, {due} fires again");
                        next = Some(due + INTERVAL);
                        expected_sends = 1;
                        just_missed = None;
                    }
                    Action::Miss { count, last: Timestamp(last), .. } => {
                        ensure!(
                            is_rewound || last == due + (count - 1) * INTERVAL,
                            "J1",
                            NAME,
                            "{count} times are missed up to {last}"
                        );
                        ensure!(
                            last + definition.grace.0 < now,
                            "J1",
                            NAME,
                            "at {now}, {last} is missed within its grace period"
                        );
                        next = Some(last + INTERVAL);
                        just_missed = Some(last);
                    }
                    Action::Postpone(_) => {}
                }
            }
            _ => {}
        }

        ensure!(
            sent == expected_sends,
            "J1",
            NAME,
            "at {now}, {sent} messages were sent instead of {expected_sends}"
        );
    }
    Ok(next)
}
