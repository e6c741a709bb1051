//! Computes how long a delivery stays with its receiver, so that a client needs no clock in common with the cluster.

use coracle_api::Span;
use coracle_store::{Millis, Timestamp, View};
use tokio::time::Instant;

use crate::{ApiError, App, AppReply};

/// The state of a delivery, as far as its renewal is concerned.
pub(crate) enum Visibility {
    /// The delivery was settled or requeued.
    Ended,
    /// The delivery is current. `None` means that it ends only with its session.
    Until(Option<Timestamp>),
}

impl App {
    /// Returns the time until `until`, but at most `longest`. The bound matters on a node that is still catching up,
    /// whose log time can be far behind.
    pub(crate) fn visibility_left(&self, until: Timestamp, longest: Option<Millis>) -> Span {
        let left = until.since(self.node.log_time()).0;
        Span::from_millis_saturating(longest.map_or(left, |longest| left.min(longest.0)))
    }

    /// Returns the time left for each delivery of a renewal. `done` tells which receipts were current.
    ///
    /// `applied` is the timeout that the renewal is known to have set on all of them, after `received`. Without it, and
    /// for a replayed renewal, `read` looks up the delivery of each receipt by its index.
    ///
    /// # Errors
    /// This node does not catch up with the renewal in time.
    pub(crate) async fn renewed_visibility(
        &self,
        done: AppReply<&[bool]>,
        applied: Option<Millis>,
        received: Instant,
        read: impl Fn(View<'_>, usize) -> Visibility,
    ) -> Result<Vec<Option<Span>>, ApiError> {
        if let Some(Millis(applied)) = applied.filter(|_| !done.replayed) {
            let left = Span::from_millis_saturating(applied).as_duration().saturating_sub(received.elapsed());
            return Ok(done.outcome.iter().map(|is_current| is_current.then(|| left.into())).collect());
        }

        // A replayed reply has the revision of the first request.
        let caught_up = if done.replayed {
            self.read_barrier(self.deadline()).await
        } else {
            self.catch_up(done.revision).await
        };
        caught_up.map_err(ApiError::with_unknown_effect)?;

        Ok(self.node.read(|store| {
            let left = |index| match read(store.view(), index) {
                Visibility::Ended => Some(Span::ZERO),
                Visibility::Until(until) => until.map(|until| self.visibility_left(until, None)),
            };
            let receipts = done.outcome.iter().enumerate();
            receipts.map(|(index, was_current)| if *was_current { left(index) } else { None }).collect()
        }))
    }
}
