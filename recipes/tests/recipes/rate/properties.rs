//! Property test of rate limits: random takes, compared with the definition of a rate instead of with a bucket.

use coracle_recipes::rate::{self, MAX_PERIOD, MAX_TOKENS, Operation, Outcome, Rate, Take, Taken};
use coracle_store::{FeatureLevel, Millis, Rejection};
use coracle_test_support::property;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::driver::{Driver, DriverError};

fn take(driver: &mut Driver, rate: Rate, tokens: u64, wait: u64) -> Result<Taken, DriverError> {
    let take = Take { name: "r".into(), rate, tokens, wait: Millis(wait) };
    driver.run(&Operation::Take(take).into()).map(|outcome| match outcome {
        coracle_recipes::Outcome::Rate(Outcome::Taken(taken)) => taken,
        other => panic!("{other:?}"),
    })
}

/// Returns the first time from `now` on at which `tokens` more keep every interval within `burst + length * rate`.
/// `allowed` has the time of each earlier request, and its tokens.
fn earliest(allowed: &[(u64, u64)], rate: Rate, now: u64, tokens: u64) -> u64 {
    let bound = |first: usize| {
        let total = tokens + allowed[first..].iter().map(|it| it.1).sum::<u64>();
        allowed[first].0 + (total.saturating_sub(rate.burst) * rate.period.0).div_ceil(rate.count)
    };
    (0..allowed.len()).map(bound).fold(now, u64::max)
}

proptest! {
    #![proptest_config(property::runs(200))]

    #[test]
    fn a_take_is_allowed_exactly_when_the_rate_permits_it(
        (count, period, burst) in (1..50u64, 1..3_000u64, 1..6u64),
        steps in vec((prop_oneof![Just(0), 0..1_500u64], 1..4u64, prop_oneof![Just(0), 0..2_000u64]), 1..60),
    ) {
        let mut driver = Driver::new();
        let rate = Rate { count, period: Millis(period), burst };
        let mut allowed = Vec::new();
        let mut last_served = 0;
        for (pause, tokens, wait) in steps {
            driver.wait(pause);
            let now = driver.now.0;
            let tokens = tokens.min(burst);
            let expected = earliest(&allowed, rate, now, tokens);
            let taken = take(&mut driver, rate, tokens, wait).unwrap();
            prop_assert_eq!((taken.available_at.0, taken.allowed), (expected, expected <= now + wait));
            if taken.allowed {
                prop_assert!(std::mem::replace(&mut last_served, expected) <= expected, "in order of arrival");
                allowed.push((now, tokens));
            }
            let remaining = (1..=burst).filter(|tokens| earliest(&allowed, rate, now, *tokens) == now).count();
            prop_assert_eq!(taken.remaining, remaining as u64);
        }
        let now = driver.now.0;
        driver.wait(earliest(&allowed, rate, now, burst) - now + 1_000);
        prop_assert_eq!((rate::read(driver.store.view(), "r"), driver.store.due()), (None, None));
    }
}

#[test]
fn extreme_rates_do_not_overflow() {
    let mut driver = Driver::new();
    let extremes = [(MAX_TOKENS, Millis(1)), (1, MAX_PERIOD), (MAX_TOKENS, MAX_PERIOD), (1, Millis(1))];
    for (count, period) in extremes {
        let rate = Rate { count, period, burst: MAX_TOKENS };
        assert!(take(&mut driver, rate, MAX_TOKENS, u64::MAX).unwrap().allowed);
        assert!(!take(&mut driver, rate, MAX_TOKENS, 0).unwrap().allowed);
    }
}

#[test]
fn a_take_is_rejected_below_its_feature_level() {
    let mut driver = Driver::at(FeatureLevel::WAITER_EVICTION);
    let rate = Rate { count: 1, period: Millis(1), burst: 1 };
    assert_eq!(take(&mut driver, rate, 1, 0), Err(DriverError::Store(Rejection::Malformed)));
}
