//! Makes a last attempt at cleanup tasks when their runtime shuts down, as it does at the end of `main`.
//!
//! A runtime that shuts down drops its tasks and waits for that. The call is made inside that drop, on a new thread and
//! new connections, because the client's own connections are driven by tasks that no longer run.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use coracle_api::Effect;

use crate::call::ApiCall;
use crate::{Coracle, Error};

/// The total time for which one client's cleanup tasks may delay a runtime's shutdown.
const SHUTDOWN_BUDGET: Duration = Duration::from_secs(1);

/// A call this long after the budget ended is attributed to another runtime's shutdown, and gets a new budget.
const BUDGET_RESET_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct ShutdownCleanup {
    /// When the current time budget ends.
    end: Mutex<Option<Instant>>,
}

impl ShutdownCleanup {
    /// Sends `call` if the budget allows, blocking the current thread.
    pub(super) fn send_blocking(&self, client: &Coracle, call: &ApiCall) -> Result<(), Error> {
        let not_sent = || Error::Unreachable {
            detail: "the runtime has shut down before the call was confirmed".to_owned(),
            effect: Effect::Unknown,
        };
        let left = self.time_left();
        if left.is_zero() {
            return Err(not_sent());
        }

        let send = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
            let response = runtime.block_on(client.transport.with_new_connections().send(call, left));
            // A DNS lookup may still be blocking a thread.
            runtime.shutdown_background();
            Some(response.map(drop))
        };
        let result = std::thread::scope(|scope| {
            std::thread::Builder::new().spawn_scoped(scope, send).ok()?.join().ok()?
        });
        result.unwrap_or_else(|| Err(not_sent()))
    }

    fn time_left(&self) -> Duration {
        let mut end = self.end.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        end.take_if(|end| now > *end + BUDGET_RESET_AFTER);
        end.get_or_insert(now + SHUTDOWN_BUDGET).saturating_duration_since(now)
    }
}
