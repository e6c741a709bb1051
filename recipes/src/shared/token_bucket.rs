//! A token bucket in exact integer arithmetic on log time. Rate limits and the `rate` of a queue both use it.
//!
//! A bucket stores its *debt*: the tokens that it lacks, multiplied by the rate's period in milliseconds. Each
//! millisecond then repays exactly `count` of it, so no fraction of a token is ever rounded away.

use coracle_store::{Millis, Rejection, Timestamp};
use minicbor::{Decode, Encode};

/// The maximum `count` and `burst` of a rate.
pub const MAX_TOKENS: u64 = 100_000_000;
/// The maximum period of a rate.
pub const MAX_PERIOD: Millis = Millis(366 * 24 * 3_600_000);

/// `count` tokens in each `period`, of which at most `burst` can be saved up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Rate {
    #[n(0)]
    pub count: u64,
    #[n(1)]
    pub period: Millis,
    #[n(2)]
    pub burst: u64,
}

impl Rate {
    pub(crate) fn check(self) -> Result<(), Rejection> {
        let fields = [
            ("rate", self.count, MAX_TOKENS),
            ("rate", self.period.0, MAX_PERIOD.0),
            ("burst", self.burst, MAX_TOKENS),
        ];
        match fields.into_iter().find(|(_, actual, max)| !(1..=*max).contains(actual)) {
            Some((what, actual, max)) => {
                Err(Rejection::OutOfBounds { what: what.into(), limit: actual.clamp(1, max), actual })
            }
            None => Ok(()),
        }
    }
}

/// The state of a bucket. The default is full.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct Bucket {
    #[n(0)]
    debt: u64,
    /// When `debt` was computed.
    #[n(1)]
    at: Timestamp,
}

impl Bucket {
    /// Returns the number of whole tokens at `now`.
    #[must_use]
    pub fn remaining(self, rate: Rate, now: Timestamp) -> u64 {
        rate.burst.saturating_sub(self.debt_at(rate, now).div_ceil(rate.period.0))
    }

    /// Returns the first time, from `now` on, at which the bucket has `tokens`. They must not exceed the burst.
    #[must_use]
    pub fn available_at(self, rate: Rate, now: Timestamp, tokens: u64) -> Timestamp {
        let allowed_debt = (rate.burst - tokens) * rate.period.0;
        now.after(Millis(self.debt_at(rate, now).saturating_sub(allowed_debt).div_ceil(rate.count)))
    }

    /// Returns the first time, from `now` on, at which the bucket is full.
    #[must_use]
    pub fn full_at(self, rate: Rate, now: Timestamp) -> Timestamp {
        self.available_at(rate, now, rate.burst)
    }

    /// Takes tokens. Those that the bucket does not have yet are reserved, so later takers come after this one.
    pub(crate) fn take(self, rate: Rate, now: Timestamp, tokens: u64) -> Self {
        Self { debt: self.debt_at(rate, now).saturating_add(tokens * rate.period.0), at: now }
    }

    /// Changes the rate. The bucket lacks the same number of tokens afterwards.
    pub(crate) fn with_rate(self, old: Rate, new: Rate, now: Timestamp) -> Self {
        let debt = u128::from(self.debt_at(old, now)) * u128::from(new.period.0);
        Self { debt: debt.div_ceil(old.period.0.into()).try_into().unwrap_or(u64::MAX), at: now }
    }

    /// Forgives the debt beyond an empty bucket and `extra` time of refilling.
    pub(crate) fn at_most(self, rate: Rate, extra: Millis) -> Self {
        let most = (rate.burst * rate.period.0).saturating_add(extra.0.saturating_mul(rate.count));
        Self { debt: self.debt.min(most), ..self }
    }

    fn debt_at(self, rate: Rate, now: Timestamp) -> u64 {
        self.debt.saturating_sub(now.since(self.at).0.saturating_mul(rate.count))
    }
}
