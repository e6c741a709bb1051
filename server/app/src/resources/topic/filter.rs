//! Rejects a new filter that would discard a part of its subscription's backlog.
//!
//! Only messages from before the request count. A concurrent publish may be judged by either filter.

use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_recipes::topic::{self, MessagePosition, SubscriptionName};
use tokio::time::Instant;

use crate::{ApiError, App, Caller};

/// Consumers that keep up get this long to take the messages that the new filter excludes.
const MAX_WAIT: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Checks the backlog of a subscription against its next filter. This node must be up to date.
///
/// # Errors
/// The subscription has yet to deliver a message that the filter does not match.
pub(super) async fn check_backlog(
    app: &App,
    caller: &Caller,
    name: &SubscriptionName,
    filter: &str,
) -> Result<(), ApiError> {
    let stored = app.node.read(|store| topic::subscription(store.view(), name));
    if stored.is_none_or(|it| it.settings.filter.as_deref() == Some(filter)) {
        return Ok(());
    }

    let upto = app.revision();
    let now = Instant::now();
    let end = now + MAX_WAIT.min(caller.deadline.saturating_duration_since(now) / 2);
    let mut after = MessagePosition::default();
    loop {
        let scan = app.node.read(|store| topic::excluded_by(store.view(), name, filter, after, upto));
        if scan.ready && Instant::now() >= end {
            return Err(not_empty(name, filter));
        } else if scan.ready {
            tokio::time::sleep(CHECK_INTERVAL).await;
        } else if scan.end {
            return Ok(());
        } else {
            after = scan.upto;
            tokio::task::yield_now().await;
        }
    }
}

fn not_empty(name: &SubscriptionName, filter: &str) -> ApiError {
    let detail = format!(
        "the subscription has a backlog that the new filter would discard; consume it first, or skip it with a seek \
         to=new subscription={} filter={filter}",
        name.name
    );
    ApiError::new(ErrorCode::SubscriptionNotEmpty, detail)
}
