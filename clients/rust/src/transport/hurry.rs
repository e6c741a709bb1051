//! Shortens the attempts of releases while something stops, so that there is time to repeat an unanswered one.

use std::time::Duration;

use tokio::sync::watch;

use crate::call::ApiCall;

pub(super) const HURRIED_TIMEOUT: Duration = Duration::from_secs(2);

/// Counts the workers, claims and clients that are stopping.
#[derive(Debug, Default)]
pub(crate) struct Hurry(watch::Sender<usize>);

/// Counts as stopping until it is dropped.
pub(crate) struct Stopping(watch::Sender<usize>);

impl Hurry {
    pub(crate) fn start(&self) -> Stopping {
        self.0.send_modify(|count| *count += 1);
        Stopping(self.0.clone())
    }

    /// Runs an attempt, or returns `None` if it takes too long once something is stopping.
    pub(super) async fn limit<T>(
        &self,
        call: &ApiCall,
        attempt: impl Future<Output = Option<T>>,
    ) -> Option<T> {
        let too_late = async {
            // `self` owns the sender, so the channel cannot close.
            let _ = self.0.subscribe().wait_for(|count| *count > 0).await;
            tokio::time::sleep(HURRIED_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            result = attempt => result,
            () = too_late, if call.is_hurried && call.wait.is_zero() => None,
        }
    }
}

impl Drop for Stopping {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}
