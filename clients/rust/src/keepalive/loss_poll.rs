//! Detects losses early. While a caller waits for a loss, a long poll on the session triggers a renewal on any change.
//!
//! The poll itself decides nothing. Only renewals report losses, and without the poll they happen every third of the
//! TTL.

use std::time::Duration;

use reqwest::StatusCode;
use tokio::sync::watch;

use super::KeepAliveState;
use crate::call::{ApiCall, MAX_LONG_POLL};

/// The delay before polling. A shorter hold needs no request, and a busy session is polled at most twice a second.
const POLL_DELAY: Duration = Duration::from_millis(500);

/// Counts one caller as waiting for a loss, until it is dropped.
pub(crate) struct LossListener(watch::Sender<usize>);

impl LossListener {
    pub(super) fn new(count: &watch::Sender<usize>) -> Self {
        count.send_modify(|count| *count += 1);
        Self(count.clone())
    }
}

impl Drop for LossListener {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

pub(super) async fn poll_for_changes(shared: &KeepAliveState) {
    let mut listeners = shared.listeners.subscribe();
    let mut quiet = None;
    // A poll outlives its listener, because a `select!` in a loop creates a new listener on each iteration.
    while listeners.wait_for(|count| *count > 0).await.is_ok() {
        tokio::time::sleep(POLL_DELAY).await;
        while *listeners.borrow() > 0 {
            let after = shared.status.borrow().losses_revision.max(quiet);
            quiet = unchanged_up_to(shared, after).await;
            if quiet.is_none() {
                shared.renew_now.notify_one();
                break;
            }
        }
    }
}

/// Long-polls the session. Returns the revision up to which it is unchanged, or `None` if it changed or the poll
/// failed.
async fn unchanged_up_to(shared: &KeepAliveState, after: Option<u64>) -> Option<u64> {
    let call = ApiCall::get(format!("/v1/sessions/{}", shared.id)).query("after", after?.to_string());
    let client = shared.client.with_deadline(shared.client.transport.attempt_timeout);
    let response = client.send(call.waiting(MAX_LONG_POLL)).await;
    if let Some(pause) = response.as_ref().err().and_then(crate::Error::retry_after) {
        // A 429 response says nothing about the session, so it is no reason to renew.
        tokio::time::sleep(pause.max(POLL_DELAY)).await;
        return after;
    }
    let response = response.ok()?;
    response.number_header("coracle-revision").filter(|_| response.status == StatusCode::NOT_MODIFIED)
}
