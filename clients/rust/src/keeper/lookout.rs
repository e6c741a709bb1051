//! The lookout: while somebody waits for a loss, a long poll on the session brings the next renewal forward.
//!
//! It judges nothing. What is lost is told by renewals alone, which without it come once in a third of the ttl.

use std::time::Duration;

use reqwest::StatusCode;
use tokio::sync::watch;

use super::Shared;
use crate::call::Call;
use crate::lock::STEP;

/// Before each poll: a shorter hold costs no request, and a busy session two polls a second at most.
const PAUSE: Duration = Duration::from_millis(500);

/// Somebody waits for a loss until this is dropped.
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
    // A poll outlasts its listener: a `select!` in a loop is a new listener each time round.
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

/// Wait for news of the session. `None` if there is some, or if nobody knows.
async fn quiet_up_to(shared: &Shared, after: Option<u64>) -> Option<u64> {
    let call = Call::get(format!("/v1/sessions/{}", shared.id)).query("after", after?.to_string());
    let client = shared.client.with_deadline(shared.client.transport.attempt_timeout);
    let answer = client.send(call.waiting(STEP)).await;
    if let Some(pause) = answer.as_ref().err().and_then(crate::Error::retry_after) {
        // Beyond a limit of waits there is no news, and no reason to renew.
        tokio::time::sleep(pause.max(PAUSE)).await;
        return after;
    }
    let answer = answer.ok()?;
    answer.number("coracle-revision").filter(|_| answer.status == StatusCode::NOT_MODIFIED)
}
