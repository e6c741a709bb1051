//! Checks the numbers, durations and sizes in messages and in the settings that govern them.

use std::ops::RangeInclusive;

use crate::handlers::prelude::*;
use crate::response::problem::too_large;

pub fn check_range(field: &str, given: Option<impl Into<u64>>, min: u64, max: u64) -> HandlerResult<()> {
    match given.map(Into::<u64>::into) {
        Some(number) if !(min..=max).contains(&number) => {
            Err(bad_body(format!("{field}: must be an integer min={min} max={max} actual={number}")))
        }
        _ => Ok(()),
    }
}

/// Converts a duration that must be within `range`, which is in milliseconds.
pub fn checked_duration(field: &str, given: Option<Span>, range: RangeInclusive<u64>) -> Parsed<Millis> {
    if given.is_some_and(|span| !range.contains(&span.as_millis())) {
        let [min, max] = [*range.start(), *range.end()].map(Span::from_millis_saturating);
        return Err(bad_body(format!("{field}: the duration is out of range min={min} max={max}")));
    }
    Ok(given.map(|span| Millis(span.as_millis())))
}

pub fn check_size(limit: &str, actual: usize, max: u64) -> HandlerResult<()> {
    if actual as u64 > max { Err(too_large(limit, max, Some(actual as u64))) } else { Ok(()) }
}
