//! The last chance of an errand whose runtime ends, as it does at the end of `main`.
//!
//! A runtime that ends drops its tasks, and waits for that. The call is made within that drop, on a thread and over
//! connections of its own: those of the client are driven by tasks that run no more.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::Coracle;
use crate::call::Call;

/// How long all errands of a client together may hold up the end of a runtime.
const ALLOWED: Duration = Duration::from_secs(1);

/// A call so long after that time belongs to the end of another runtime.
const APART: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct LastCalls {
    /// When the allowed time is over.
    end: Mutex<Option<Instant>>,
}

impl LastCalls {
    /// Make a call of `client`, best effort. Blocks.
    pub(super) fn make(&self, client: &Coracle, call: &Call) {
        let left = self.time_left();
        if left.is_zero() {
            return;
        }
        let send = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
            let answer = runtime.block_on(client.transport.apart().send(call, left));
            // The look-up of a name may still block a thread.
            runtime.shutdown_background();
            answer.ok()
        };
        std::thread::scope(|scope| {
            if let Ok(thread) = std::thread::Builder::new().spawn_scoped(scope, send) {
                let _ = thread.join();
            }
        });
    }

    fn time_left(&self) -> Duration {
        let (mut end, now) = (self.end.lock().unwrap_or_else(PoisonError::into_inner), Instant::now());
        end.take_if(|end| now > *end + APART);
        end.get_or_insert(now + ALLOWED).saturating_duration_since(now)
    }
}
