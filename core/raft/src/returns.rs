//! Decides whether the proposal batcher should linger for the clients that it has just responded to.
//!
//! Waiting pays off for clients that send their next write as soon as they get a response: they all fit in one batch,
//! at half the cost of two. It does not pay off for other clients. The two kinds cannot be told apart in advance, so
//! the outcome of each attempt decides when the next is made.

/// The maximum number of batches between two attempts to linger.
const REST: u32 = 4095;
/// The first batches of an attempt only bring the clients into step, so their outcome is ignored.
const GATHERING: u32 = 2;

/// Tracks how often lingering has failed recently, and backs off exponentially.
#[derive(Debug, Default)]
pub struct Returns {
    vain: u32,
    /// The number of batches until the next attempt.
    rest: u32,
    /// The number of batches in the current attempt.
    tried: u32,
}

impl Returns {
    /// Returns whether to wait for the clients of the batch that is being submitted.
    pub fn expected(&mut self) -> bool {
        let tired = self.rest > 0;
        self.rest = self.rest.saturating_sub(1);
        !tired
    }

    /// Records the outcome of lingering. `back` means that all clients returned in time and few others arrived.
    /// Otherwise the number of batches until the next attempt doubles.
    pub fn came(&mut self, back: bool) {
        self.tried = self.tried.saturating_add(1);
        if self.tried <= GATHERING {
            return;
        }
        if back {
            self.vain /= 2;
        } else {
            self.vain = (2 * self.vain + 1).min(REST);
            (self.rest, self.tried) = (self.vain, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs this many batches and returns how many of them lingered.
    fn waited(returns: &mut Returns, batches: u32, mut back: impl FnMut() -> bool) -> u32 {
        let mut waits = 0;
        for _ in 0..batches {
            if returns.expected() {
                waits += 1;
                returns.came(back());
            }
        }
        waits
    }

    #[test]
    fn who_comes_back_is_waited_for_and_who_does_not_is_hardly() {
        let mut returns = Returns::default();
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
    fn trust_comes_back_after_one_rest() {
        let mut returns = Returns::default();
        waited(&mut returns, 10_000, || false);
        waited(&mut returns, REST, || true);
        assert_eq!(waited(&mut returns, 1000, || true), 1000);
    }

    #[test]
    fn one_that_is_late_does_not_end_it() {
        let mut returns = Returns::default();
        waited(&mut returns, 100, || true);
        returns.came(false);
        assert_eq!(waited(&mut returns, 100, || true), 99);
    }
}
