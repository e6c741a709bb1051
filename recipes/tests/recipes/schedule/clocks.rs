//! Property test of a schedule whose clocks are set back and forth.

use std::collections::BTreeSet;

use coracle_recipes::schedule::{self, Action, Operation, Outcome, Step, Timing};
use coracle_store::{Millis, Timestamp};
use coracle_test_support::property;
use proptest::collection::vec;
use proptest::prelude::*;

use super::golden_commands::plain_definition;
use crate::driver::Driver;

const INTERVAL: u64 = 1_000;

/// Acts as a leader that does not know which times have fired. Returns whether the next time fires.
fn offer_next_time(driver: &mut Driver) -> (Timestamp, bool) {
    let time = driver.store.view().calendar_time().after(Millis(INTERVAL));
    let stored = schedule::read(driver.store.view(), "s").unwrap();
    let name = Box::<str>::from("s");
    let defined = stored.defined;
    let step = |due, action| Operation::Step(Step { name: name.clone(), defined, due, action }).into();
    let prepare = match stored.state.upcoming.first() {
        Some(&due) if due < time => {
            step(due, Action::Miss { count: 1, last: Timestamp(time.0 - INTERVAL), following: vec![time] })
        }
        _ => Operation::Rewind { name: name.clone(), defined, times: vec![time] }.into(),
    };
    driver.run(&prepare).unwrap();
    driver.wait(INTERVAL);
    let outcome = driver.run(&step(time, Action::Fire("".into(), vec![time.after(Millis(INTERVAL))])));
    (time, outcome == Ok(coracle_recipes::Outcome::Schedule(Outcome::Done)))
}

proptest! {
    #![proptest_config(property::runs(50))]

    #[test]
    fn no_time_fires_twice_and_a_few_corrections_omit_none(periods in vec((0..60i64, 1..6usize), 1..12)) {
        let mut driver = Driver::new();
        let mut fired = BTreeSet::new();
        let definition = plain_definition(Timing::Every(Millis(INTERVAL)));
        driver.run(&Operation::Put { name: "s".into(), definition, times: vec![Timestamp(INTERVAL)] }.into()).unwrap();
        for (period, (seconds, length)) in periods.into_iter().enumerate() {
            driver.action(coracle_store::Action::CorrectClocks(seconds * 1_000)).unwrap();
            driver.restart();
            for _ in 0..length {
                let (time, has_fired) = offer_next_time(&mut driver);
                if has_fired {
                    prop_assert!(fired.insert(time), "{time:?} fires twice");
                }
                prop_assert!(period > 2 || fired.contains(&time), "{time:?} is omitted");
            }
        }
    }
}
