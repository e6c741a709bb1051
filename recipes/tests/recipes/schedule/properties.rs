//! Property test of schedules: leaders propose steps late, repeatedly and out of order, while the queue fills up and the
//! definition changes. Each due time must still send exactly one message.

use coracle_recipes::queue::{self, Config};
use coracle_recipes::schedule::{self, Action, Definition, Operation, Overlap, Step, Timing};
use coracle_store::{FeatureLevel, Millis, Rejection, Timestamp};
use coracle_test_support::property;
use proptest::collection::vec;
use proptest::prelude::*;

use super::golden_commands::plain_definition;
use crate::driver::{Driver, DriverError};

const INTERVAL: u64 = 1_000;

#[derive(Debug, Clone)]
enum Event {
    /// A leader reads the state and plans a step.
    Plan,
    /// The nth most recent plan reaches the log, perhaps not for the first time.
    Propose(usize),
    Tick(u64),
    /// Lets the queue take this many more messages.
    Room(u64),
    Redefine {
        jitter: u64,
    },
    Restart,
}

fn times_after(time: Timestamp) -> Vec<Timestamp> {
    (1..=5).map(|n| Timestamp((time.0 / INTERVAL + n) * INTERVAL)).collect()
}

fn put(now: Timestamp, jitter: u64) -> coracle_recipes::Operation {
    let plain = plain_definition(Timing::Every(Millis(INTERVAL)));
    let definition = Definition { overlap: Overlap::Queue, jitter: Millis(jitter), ..plain };
    Operation::Put { name: "s".into(), definition, times: times_after(now) }.into()
}

fn plan(driver: &Driver) -> Step {
    let schedule = schedule::read(driver.store.view(), "s").unwrap();
    let due = schedule.state.upcoming[0];
    let action = Action::Fire(due.0.to_string().into(), times_after(due));
    Step { name: "s".into(), defined: schedule.defined, due, action }
}

fn propose(driver: &mut Driver, step: Step) {
    if driver.run(&Operation::Step(step.clone()).into()).is_err() {
        driver
            .run(&Operation::Step(Step { action: Action::Postpone("full".into()), ..step }).into())
            .unwrap();
    }
}

fn set_max_length(driver: &mut Driver, max_length: Option<u64>) {
    let config = Config { max_length, ..Config::default() };
    driver.run(&queue::Operation::Configure("q".into(), Some(config)).into()).unwrap();
}

fn messages(driver: &Driver) -> Vec<queue::MessageDetails> {
    queue::messages(driver.store.view(), "q", &queue::MessageQuery { state: None, after: None, limit: 1_000 })
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        8 => Just(Event::Plan),
        10 => prop_oneof![Just(0), 0..6usize].prop_map(Event::Propose),
        6 => (1..1_500u64).prop_map(Event::Tick),
        2 => (0..3u64).prop_map(Event::Room),
        1 => (0..1_500u64).prop_map(|jitter| Event::Redefine { jitter }),
        1 => Just(Event::Restart),
    ]
}

proptest! {
    #![proptest_config(property::runs(100))]

    #[test]
    fn each_due_time_sends_one_message_and_never_early(events in vec(event(), 1..100)) {
        let mut driver = Driver::new();
        driver.run(&put(driver.now, 0)).unwrap();
        let mut plans = vec![plan(&driver)];
        for event in events {
            match event {
                Event::Plan => plans.push(plan(&driver)),
                Event::Propose(n) => propose(&mut driver, plans[plans.len().saturating_sub(n + 1)].clone()),
                Event::Tick(millis) => driver.wait(millis),
                Event::Room(room) => {
                    let length = messages(&driver).len() as u64;
                    set_max_length(&mut driver, Some((length + room).max(1)));
                }
                Event::Redefine { jitter } => drop(driver.run(&put(driver.now, jitter)).unwrap()),
                Event::Restart => driver.restart(),
            }
            let acts_at = schedule::read_state(driver.store.view(), "s").unwrap().acts_at.unwrap();
            prop_assert_eq!(schedule::due(driver.store.view()).collect::<Vec<_>>(), [(acts_at, "s")]);
        }
        let end = driver.now;
        set_max_length(&mut driver, None);
        driver.wait(60_000);
        while let Some(step) = Some(plan(&driver)).filter(|step| step.due <= end) {
            propose(&mut driver, step);
        }
        let messages = messages(&driver);
        prop_assert_eq!(messages.len() as u64, end.0 / INTERVAL);
        for (due, message) in (1..).map(|n| n * INTERVAL).zip(messages) {
            prop_assert_eq!(&*message.headers[1].value, format!("s@{due}"));
            prop_assert!(message.sent.0 >= due);
        }
    }
}

#[test]
fn jitter_spreads_schedules_evenly_and_is_the_same_in_every_release() {
    let definition =
        Definition { jitter: Millis(10_000), ..plain_definition(Timing::Every(Millis(INTERVAL))) };
    let mut per_second = [0; 10];
    for n in 0..10_000 {
        per_second
            [usize::try_from(definition.fires_at(&format!("job-{n}"), Timestamp(0)).0 / 1_000).unwrap()] += 1;
    }
    assert!(per_second.iter().all(|count| (850..1_150).contains(count)), "{per_second:?}");
    assert_eq!(definition.fires_at("nightly", Timestamp(1_000_000)), Timestamp(1_006_707));
}

#[test]
fn a_schedule_is_rejected_below_its_feature_level() {
    let mut driver = Driver::at(FeatureLevel::WAITER_EVICTION);
    assert_eq!(driver.run(&put(driver.now, 0)), Err(DriverError::Store(Rejection::Malformed)));
}
