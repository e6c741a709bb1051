//! Decides whether a topic needs attention: one of its subscriptions lags, or has dead letters that are still retained.

use coracle_raft::node::PinnedReader;
use coracle_recipes::topic::{self, LagCounter, Subscription, SubscriptionName};
use coracle_store::{HistoryError, Revision, View};

/// The number of subscriptions that are read per acquisition of the state lock.
const BATCH_SIZE: usize = 32;

/// Checks the subscriptions of a topic or pattern at the reader's revision `at`, and stops at the first that needs
/// attention. Adds the number of times that it yields to `slices`.
///
/// # Errors
/// The revision cannot be read.
pub(crate) async fn needs_attention(
    reader: &mut PinnedReader,
    subject: &str,
    at: Revision,
    slices: &mut usize,
) -> Result<bool, HistoryError> {
    let mut subscriptions: Vec<(SubscriptionName, Subscription)> = Vec::new();
    loop {
        let after = subscriptions.last().map(|(name, _)| &*name.name);
        let read_fn = |view: View<'_>| {
            let read = |name: String| {
                let name = SubscriptionName { subject: subject.into(), name: name.into() };
                topic::subscription(view, &name).map(|it| (name, it))
            };
            let names = topic::subscriptions(view, subject, after, BATCH_SIZE);
            let batch: Vec<_> = names.into_iter().filter_map(read).collect();
            let has_dead = batch.iter().any(|(name, it)| has_dead_letters(view, name, it));
            (batch, has_dead)
        };
        let (batch, has_dead) = reader.read(read_fn).await?;
        if has_dead {
            return Ok(true);
        }
        let is_last = batch.len() < BATCH_SIZE;
        subscriptions.extend(batch);
        if is_last {
            break;
        }
        *slices += 1;
        tokio::task::yield_now().await;
    }
    let mut has_more = !subscriptions.is_empty();
    let mut lags = LagCounter::of(subject, at, subscriptions);
    while has_more && !lags.has_found_lag() {
        let batch = reader.read(|view| lags.scan(view, view.is_past())).await?;
        has_more = lags.count(batch);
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
