//! Limits the time that a request spends on archive reads, and tells the archive whom a read is for.
//!
//! The budget belongs to the task, so it covers every read of a request, however deeply it is nested. Only the time in
//! reads counts, because a request may also wait for hours for a lock or a change.

use std::cell::Cell;
use std::time::Duration;

use futures::FutureExt;

/// How long a response may be delayed for a detail that it can do without.
const DETAIL_TIME: Duration = Duration::from_millis(500);

tokio::task_local! {
    static BUDGET: Cell<ReadBudget>;
}

/// Whom a read is for. Each class has its own queue, so none waits for another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadClass {
    Detail,
    Request,
    Background,
}

/// The time that some work may spend on archive reads. After it, they fail as if the history were missing.
#[derive(Debug, Clone, Copy)]
pub struct ReadBudget {
    pub(super) class: ReadClass,
    /// The remaining time for reading and for waiting in the queue.
    pub(super) left: Duration,
    /// The time that was spent reading.
    pub(super) used: Duration,
}

impl ReadBudget {
    /// For a detail that a response about the current state can do without, such as why something has ended.
    pub const DETAIL: Self = Self { class: ReadClass::Detail, ..Self::request(DETAIL_TIME) };
    /// For streams and the node's own tasks, which have no time limit. It applies outside of any [scope](Self::scope).
    pub const BACKGROUND: Self = Self { class: ReadClass::Background, ..Self::request(Duration::MAX) };

    #[must_use]
    pub const fn request(timeout: Duration) -> Self {
        Self { class: ReadClass::Request, left: timeout, used: Duration::ZERO }
    }

    /// Runs `work` with this budget instead of the current one.
    pub fn scope<F: Future + Unpin>(mut self, mut work: F) -> impl Future<Output = F::Output> + Unpin {
        std::future::poll_fn(move |context| {
            let polled;
            (polled, self) =
                BUDGET.sync_scope(Cell::new(self), || (work.poll_unpin(context), Self::current()));
            polled
        })
    }

    pub(super) fn current() -> Self {
        BUDGET.try_with(Cell::get).unwrap_or(Self::BACKGROUND)
    }

    /// Charges the current budget for a read that took `elapsed`, including `queued`.
    pub(super) fn charge(elapsed: Duration, queued: Duration) {
        let Self { class, left, used } = Self::current();
        if class != ReadClass::Background {
            let left = left.saturating_sub(elapsed);
            let used = used + elapsed.saturating_sub(queued);
            BUDGET.with(|budget| budget.set(Self { class, left, used }));
        }
    }
}
