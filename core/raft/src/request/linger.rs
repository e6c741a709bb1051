//! Decides whether the proposal batcher should linger for the clients that it has just responded to.
//!
//! Waiting pays off for clients that send their next write as soon as they get a response: they all fit in one batch,
//! at half the cost of two. It does not pay off for other clients. The two kinds cannot be told apart in advance, so
//! the outcome of each attempt decides when the next is made.

/// The maximum number of batches between two attempts to linger.
const MAX_BACKOFF_BATCHES: u32 = 4095;
/// The first batches of an attempt only bring the clients into step, so their outcome is ignored.
const WARMUP_BATCHES: u32 = 2;

/// Tracks how often lingering has failed recently, and backs off exponentially.
#[derive(Debug, Default)]
pub struct LingerPolicy {
    backoff: u32,
    /// The number of batches until the next attempt.
    batches_to_skip: u32,
    /// The number of batches in the current attempt.
    tried: u32,
}

impl LingerPolicy {
    /// Returns whether to wait for the clients of the batch that is being submitted.
    pub fn should_linger(&mut self) -> bool {
        let tired = self.batches_to_skip > 0;
        self.batches_to_skip = self.batches_to_skip.saturating_sub(1);
        !tired
    }

    /// Records the outcome of lingering. `back` means that all clients returned in time and few others arrived.
    /// Otherwise the number of batches until the next attempt doubles.
    pub fn record_outcome(&mut self, back: bool) {
        self.tried = self.tried.saturating_add(1);
        if self.tried <= WARMUP_BATCHES {
            return;
        }
        if back {
            self.backoff /= 2;
        } else {
            self.backoff = (2 * self.backoff + 1).min(MAX_BACKOFF_BATCHES);
            self.batches_to_skip = self.backoff;
            self.tried = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs this many batches and returns how many of them lingered.
    fn waited(returns: &mut LingerPolicy, batches: u32, mut back: impl FnMut() -> bool) -> u32 {
        let mut waits = 0;
        for _ in 0..batches {
            if returns.should_linger() {
                waits += 1;
                returns.record_outcome(back());
            }
        }
        waits
    }

    #[test]
    fn lingers_only_for_clients_that_return() {
        let mut returns = LingerPolicy::default();
        assert_eq!(waited(&mut returns, 1000, || true), 1000);
        assert!(waited(&mut returns, 10_000, || false) < 60);
        let mut turn = 0;
        let now_and_then = || {
            turn += 1;
            turn % 3 == 0
        };
        assert!(waited(&mut returns, 10_000, now_and_then) < 100);
    }

    #[test]
    fn lingering_resumes_after_one_backoff() {
        let mut returns = LingerPolicy::default();
        waited(&mut returns, 10_000, || false);
        waited(&mut returns, MAX_BACKOFF_BATCHES, || true);
        assert_eq!(waited(&mut returns, 1000, || true), 1000);
    }

    #[test]
    fn one_miss_skips_only_one_batch() {
        let mut returns = LingerPolicy::default();
        waited(&mut returns, 100, || true);
        returns.record_outcome(false);
        assert_eq!(waited(&mut returns, 100, || true), 99);
    }
}
