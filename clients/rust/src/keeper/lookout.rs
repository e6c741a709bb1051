//! Detects losses early. While a caller waits for a loss, a long poll on the session triggers a renewal on any change.
//!
//! The poll itself decides nothing. Only renewals report losses, and without the poll they happen every third of the
//! TTL.

use std::time::Duration;

use reqwest::StatusCode;
use tokio::sync::watch;

use super::Shared;
use crate::call::Call;
use crate::lock::STEP;

/// The delay before polling. A shorter hold needs no request, and a busy session is polled at most twice a second.
const PAUSE: Duration = Duration::from_millis(500);

/// Counts one caller as waiting for a loss, until it is dropped.
pub(crate) struct Listener(watch::Sender<usize>);

impl Listener {
    pub(super) fn new(count: &watch::Sender<usize>) -> Self {
        count.send_modify(|count| *count += 1);
        Self(count.clone())
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

pub(super) async fn look_out(shared: &Shared) {
    let mut listeners = shared.listeners.subscribe();
    let mut quiet = None;
    // A poll outlives its listener, because a `select!` in a loop creates a new listener on each iteration.
    while listeners.wait_for(|count| *count > 0).await.is_ok() {
        tokio::time::sleep(PAUSE).await;
        while *listeners.borrow() > 0 {
            let after = shared.status.borrow().seen.max(quiet);
            quiet = quiet_up_to(shared, after).await;
            if quiet.is_none() {
                shared.renew_now.notify_one();
                break;
            }
        }
    }
}

/// Long-polls the session. Returns the revision up to which it is unchanged, or `None` if it changed or the poll
/// failed.
async fn quiet_up_to(shared: &Shared, after: Option<u64>) -> Option<u64> {
    let call = Call::get(format!("/v1/sessions/{}", shared.id)).query("after", after?.to_string());
    let client = shared.client.with_deadline(shared.client.transport.attempt_timeout);
    let answer = client.send(call.waiting(STEP)).await;
    if let Some(pause) = answer.as_ref().err().and_then(crate::Error::retry_after) {
        // A 429 response says nothing about the session, so it is no reason to renew.
        tokio::time::sleep(pause.max(PAUSE)).await;
        return after;
    }
    let answer = answer.ok()?;
    answer.number("coracle-revision").filter(|_| answer.status == StatusCode::NOT_MODIFIED)
}
