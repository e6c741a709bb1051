//! Finds deliveries that last unusually long. A worker renews them even if its handler hangs.

use coracle_store::{Timestamp, View};

use super::keys::QueueKeys;
use super::state::InFlightMessage;
use super::{Config, decoded};

/// A delivery is overdue after this many visibility timeouts.
const VISIBILITIES: u64 = 10;
/// Only the deliveries of this many oldest messages are examined. A stuck one joins them as the others are settled.
const EXAMINED: usize = 8;

/// Returns when the longest overdue delivery started.
pub(super) fn since(view: View<'_>, keys: &QueueKeys, config: &Config) -> Option<Timestamp> {
    let deliveries = view.forward_from_prefix(keys.all_in_flight()).take(EXAMINED);
    let overdue_since = |delivery: InFlightMessage| {
        // A receiver may have asked for a longer timeout than the queue's.
        let visibility = delivery.until.map_or(0, |until| until.since(view.now()).0).max(config.visibility.0);
        (view.now().since(delivery.since).0 > visibility.saturating_mul(VISIBILITIES))
            .then_some(delivery.since)
    };
    deliveries.filter_map(|(_, record)| overdue_since(decoded(&record.value))).min()
}
