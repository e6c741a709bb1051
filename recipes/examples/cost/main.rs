//! Measures the cost of each operation in the presence of 10³ to 10⁶ objects that it does not touch. To print the
//! results, run `cargo run --release -p coracle-recipes --example cost [CURVE…]`.
//!
//! There are two costs: CPU time, and steps (rows read or written), which are the same on every machine. The test below
//! checks that the steps do not differ between 100 and 10,000 other objects.

#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    clippy::cast_precision_loss,
    reason = "a stopwatch stands outside the recipes"
)]

mod bulk;
mod claims;
mod fixture;
mod meter;
mod participants;
mod queues;
mod services;
mod stored_data;
mod timed;
mod topics;
mod versions;
mod watches;

use meter::{Measurement, Meter};

/// A set of measurements over a growing number of objects of one kind.
struct Curve {
    /// The recipe or component whose operations are measured.
    of: &'static str,
    /// The kind of object whose number grows.
    beside: &'static str,
    /// The largest number of objects to measure with.
    most: usize,
    at: fn(usize, &mut Meter),
}

const fn curve(of: &'static str, beside: &'static str, most: usize, at: fn(usize, &mut Meter)) -> Curve {
    Curve { of, beside, most, at }
}

const CURVES: &[Curve] = &[
    curve("keys", "keys", 1_000_000, stored_data::keys),
    curve("versions", "keys, and as many with versions", 100_000, versions::versions),
    curve("sessions", "sessions with a key each", 1_000_000, stored_data::sessions),
    curve("streams", "streams of each kind", 1_000_000, watches::streams),
    curve("locks", "waiters, 9 000 in a line", 100_000, claims::locks),
    curve("locks-held", "locks that are held", 1_000_000, claims::held),
    curve("semaphores", "waiters, 9 000 in a line", 100_000, claims::semaphores),
    curve("crowds", "readers, or parties of a barrier, at most 9 000", 10_000, bulk::crowds),
    curve("elections", "candidates, 9 000 in a line", 100_000, claims::elections),
    curve("queues", "messages, a tenth each in flight, delayed, in one group", 1_000_000, queues::queues),
    curve("queue-waiters", "waiting receivers, 9 000 in a line", 100_000, queues::waiters),
    curve("fair-queues", "groups with two messages each", 100_000, queues::fair),
    curve("barrier-queues", "items of a generation", 100_000, queues::generations),
    curve("topics", "messages, half of them in others", 1_000_000, topics::topics),
    curve("subscriptions", "subscriptions", 10_000, topics::subscriptions),
    curve("services", "instances, 10 000 of a service", 100_000, services::services),
    curve("groups", "members, 9 000 in a group", 100_000, participants::groups),
    curve("barriers", "parties, 9 000 at a barrier", 100_000, participants::barriers),
    curve("latches", "counts, 9 000 of a latch", 100_000, participants::latches),
    curve("counters", "counters", 1_000_000, stored_data::counters),
    curve("fences", "fences", 1_000_000, stored_data::fences),
    curve("rates", "rate limits", 100_000, timed::rates),
    curve("schedules", "schedules", 100_000, timed::schedules),
];

/// The numbers of objects, one for each column of the table.
const SIZES: [usize; 4] = [1_000, 10_000, 100_000, 1_000_000];
/// The maximum number of times that an operation runs at each size.
const TIMES: usize = 10_000;

fn main() {
    let wanted: Vec<String> = std::env::args().skip(1).collect();
    if let Some(unknown) = wanted.iter().find(|name| !CURVES.iter().any(|curve| curve.of == name.as_str())) {
        let known: Vec<&str> = CURVES.iter().map(|curve| curve.of).collect();
        eprintln!("error: no curve {unknown}; there are {}", known.join(", "));
        std::process::exit(2);
    }
    println!("| µs each, beside | 10³ | 10⁴ | 10⁵ | 10⁶ | steps |\n|---|---|---|---|---|---|");
    for curve in CURVES.iter().filter(|curve| wanted.is_empty() || wanted.iter().any(|name| name == curve.of))
    {
        println!("| **{}: {}** | | | | | |", curve.of, curve.beside);
        let figures = |size| measured(curve, size, TIMES);
        let columns: Vec<_> = SIZES.into_iter().filter(|size| *size <= curve.most).map(figures).collect();
        for row in 0..columns[0].len() {
            let across: Vec<Measurement> = columns.iter().map(|column| column[row]).collect();
            println!("{}", meter::row(&across, SIZES.len()));
        }
    }
}

fn measured(curve: &Curve, size: usize, times: usize) -> Vec<Measurement> {
    let mut meter = Meter::new(times);
    (curve.at)(size, &mut meter);
    meter.figures
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many bytes a row may grow because the numbers stored in it get larger.
    const BYTES_A_ROW: u64 = 8;
    /// The maximum number of rows that any entry may read.
    const MOST_ROWS: u64 = 150_000;
    /// How often each operation runs. It is limited by what 100 objects allow.
    const TRIES: usize = 10;

    #[test]
    fn cost_is_the_same_beside_a_thousand_other_objects() {
        assert_cost_does_not_grow_up_to(1_000);
    }

    #[test]
    #[ignore = "slow tier: creates 10,000 objects for each curve"]
    fn cost_is_the_same_beside_ten_thousand_other_objects() {
        assert_cost_does_not_grow_up_to(10_000);
    }

    fn assert_cost_does_not_grow_up_to(size: usize) {
        let mut wrong = Vec::new();
        for curve in CURVES {
            let few = measured(curve, 100, TRIES);
            let many = measured(curve, size, TRIES);
            assert!(!few.is_empty(), "{} measures nothing", curve.of);
            for (few, many) in few.iter().zip(&many) {
                assert_eq!((few.what, few.times), (many.what, many.times), "{}", curve.of);
                let grows = many.steps.rows != few.steps.rows
                    || many.steps.bytes > few.steps.bytes + BYTES_A_ROW * few.steps.rows;
                let within = many.steps.rows <= MOST_ROWS * many.times as u64;
                if grows != few.grows.is_some() || !within {
                    wrong.push(format!("{}, {}: {:?} → {:?}", curve.of, few.what, few.steps, many.steps));
                }
            }
        }
        assert!(wrong.is_empty(), "beside 100 and beside {size}:\n{}", wrong.join("\n"));
    }

    #[test]
    fn meter_counts_every_row_of_a_full_scan() {
        let all = |size| {
            let mut meter = Meter::new(1);
            let mut fixture = fixture::Fixture::new();
            (0..size).for_each(|number| fixture.put(stored_data::key(number)));
            meter
                .measure("count", 1, |_| assert_eq!(fixture.view().seek(&stored_data::key(0)).count(), size));
            meter.figures[0].steps.rows
        };
        assert_eq!(all(1_000) - all(100), 900);
    }
}
