//! Decides whether a topic needs attention: one of its subscriptions lags, or has dead letters that are still retained.

use coracle_recipes::topic::{self, LagCounter, Subscription, SubscriptionName};
use coracle_store::{HistoryError, Revision, View};

use crate::App;

/// The number of subscriptions that are read per acquisition of the state lock.
const BATCH_SIZE: usize = 32;

/// Checks the subscriptions of a topic or pattern at a revision, and stops at the first that needs attention. Adds the
/// number of times that it yields to `slices`.
///
/// # Errors
/// The revision is compacted.
pub(crate) async fn needs_attention(
    app: &App,
    subject: &str,
    at: Revision,
    slices: &mut usize,
) -> Result<bool, HistoryError> {
    let mut subscriptions: Vec<(SubscriptionName, Subscription)> = Vec::new();
    loop {
        let before = subscriptions.len();
        let has_dead = app.node.read(|store| {
            let view = store.view_at(at)?;
            let after = subscriptions.last().map(|(name, _)| &*name.name);
            for name in topic::subscriptions(view, subject, after, BATCH_SIZE) {
                let name = SubscriptionName { subject: subject.into(), name: name.into() };
                subscriptions.extend(topic::subscription(view, &name).map(|it| (name, it)));
            }
            Ok(subscriptions[before..].iter().any(|(name, it)| has_dead_letters(view, name, it)))
        })?;
        if has_dead {
            return Ok(true);
        }
        if subscriptions.len() < before + BATCH_SIZE {
            break;
        }
        *slices += 1;
        tokio::task::yield_now().await;
    }
    let mut has_more = !subscriptions.is_empty();
    let mut lags = LagCounter::of(subject, at, subscriptions);
    while has_more && !lags.has_found_lag() {
        has_more =
            lags.count(app.node.read(|store| Ok(lags.scan(store.view_at(at)?, at < store.revision())))?);
        *slices += 1;
        tokio::task::yield_now().await;
    }
    Ok(lags.has_found_lag())
}

/// A subscription's count of dead letters never decreases, so they count only until their topic is empty or deleted.
fn has_dead_letters(view: View<'_>, name: &SubscriptionName, subscription: &Subscription) -> bool {
    let named = subscription.settings.dead_letter.as_deref();
    let dead_letter = || named.map_or_else(|| topic::dead_letter(name), str::to_owned);
    subscription.dead > 0 && topic::read(view, &dead_letter()).is_some_and(|it| it.first.is_some())
}
