//! Finds deliveries that last unusually long. A worker renews them even if its handler hangs.

use coracle_store::{Millis, Timestamp, View};

use super::keys::QueueKeys;
use super::state::InFlightMessage;
use super::{Config, decoded};

/// A delivery is overdue after this many of the queue's visibility timeouts.
const VISIBILITIES: u64 = 10;
/// Only the deliveries of this many oldest messages are examined. A stuck one joins them as the others are settled.
const EXAMINED: usize = 8;

/// Returns when the longest overdue delivery started.
pub(super) fn since(view: View<'_>, keys: &QueueKeys, config: &Config) -> Option<Timestamp> {
    let deliveries = view.forward_from_prefix(keys.all_in_flight()).take(EXAMINED);
    let since = deliveries.map(|(_, record)| decoded::<InFlightMessage>(&record.value).since).min()?;
    (since.after(Millis(config.visibility.0.saturating_mul(VISIBILITIES))) < view.now()).then_some(since)
}
