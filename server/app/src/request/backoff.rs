//! Exponential backoff between the attempts of one request.

use std::time::Duration;

use tokio::time::Instant;

const MAX_PAUSE: Duration = Duration::from_millis(200);

/// The length of the next pause, or `None` if no retry is allowed.
pub struct Backoff(Option<Duration>);

impl Backoff {
    /// Allows no second attempt.
    pub const NONE: Self = Self(None);
    pub const UNTIL_DEADLINE: Self = Self(Some(Duration::from_millis(10)));

    /// Sleeps until the next attempt. Returns false at once if that attempt would have too little time left.
    pub async fn pause(&mut self, deadline: Instant) -> bool {
        let Some(pause) = self.0.filter(|pause| Instant::now() + 2 * *pause < deadline) else { return false };
        self.0 = Some(MAX_PAUSE.min(2 * pause));
        tokio::time::sleep(pause).await;
        true
    }
}
