//! Finds deliveries that last unusually long. A worker renews them even if its handler hangs.

use coracle_store::{Record, Timestamp, View};

use super::keys::QueueKeys;
use super::state::InFlightMessage;
use super::{Config, Receipt, Statistics, decoded};

/// A delivery is overdue after this many visibility timeouts.
const VISIBILITIES: u64 = 10;
/// Only the deliveries of this many oldest messages are examined. A stuck one joins them as the others are settled.
const EXAMINED: usize = 8;

/// Returns the longest delivery that is overdue at the log time `now`, and when it started.
#[must_use]
pub fn overdue_delivery(
    view: View<'_>,
    name: &str,
    queue: &Statistics,
    now: Timestamp,
) -> Option<(Receipt, Timestamp)> {
    (queue.in_flight > 0).then(|| longest(view, &QueueKeys::current(view, name), &queue.config, now))?
}

pub(super) fn longest(
    view: View<'_>,
    keys: &QueueKeys,
    config: &Config,
    now: Timestamp,
) -> Option<(Receipt, Timestamp)> {
    let deliveries = view.forward_from_prefix(keys.all_in_flight()).take(EXAMINED);
    let if_overdue = |record: &Record| {
        let it: InFlightMessage = decoded(&record.value);
        // A delivery that was never renewed ends by itself at its timeout.
        if it.until.is_some() && record.mod_revision == it.delivery {
            return None;
        }

        // A receiver may have asked for a longer timeout than the queue's.
        let visibility = it.until.map_or(0, |until| until.since(now).0).max(config.visibility.0);
        (now.since(it.since).0 > visibility.saturating_mul(VISIBILITIES))
            .then_some((Receipt { id: it.position.id, delivery: it.delivery }, it.since))
    };

    deliveries.filter_map(|(_, record)| if_overdue(record)).min_by_key(|(_, since)| *since)
}
