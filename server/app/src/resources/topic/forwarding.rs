//! Lets forwarding catch up before a topic or subscription is changed, so that the change affects only later messages.

use std::time::Duration;

use coracle_recipes::topic::{self, SubscriptionName};
use coracle_store::View;
use tokio::time::Instant;

use crate::{ApiError, App, Caller};

/// Forwarding normally takes a few tens of milliseconds. A change does not wait for a backlog, or for a full quota.
const MAX_WAIT: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Waits until the messages that were published before this request have been forwarded, if it `is_affected` by them.
///
/// # Errors
/// The leader cannot be reached in time.
pub(super) async fn finish(
    app: &App,
    caller: &Caller,
    is_affected: impl Fn(View<'_>) -> bool,
) -> Result<(), ApiError> {
    app.read_barrier(caller.deadline).await?;

    let revision = app.revision();
    let is_pending = |view: View<'_>| is_affected(view) && topic::is_forwarding_pending(view, revision);
    let now = Instant::now();
    let end = now + MAX_WAIT.min(caller.deadline.saturating_duration_since(now) / 2);
    while Instant::now() < end && app.node.read(|store| is_pending(store.view())) {
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
    Ok(())
}

/// Like [`finish`], for a request about one subscription.
///
/// # Errors
/// As [`finish`].
pub(super) async fn finish_for(app: &App, caller: &Caller, name: &SubscriptionName) -> Result<(), ApiError> {
    let forwards =
        |view: View<'_>| topic::subscription(view, name).is_some_and(|it| it.settings.forward_to.is_some());
    finish(app, caller, forwards).await
}
