//! Re-checks a request's permissions while it waits or streams: whenever access is reduced, and when its token expires.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use coracle_raft::world;
use futures::FutureExt;
use tokio::sync::futures::OwnedNotified;
use tokio::time::Sleep;

use super::Pass;
use crate::{App, Fault};

/// The wall clock can be adjusted, so token expiry is checked at least this often.
const LONGEST_SLEEP: Duration = Duration::from_mins(1);

/// Watches an [`AuthContext`] for the moment when it stops being valid.
pub struct Vigil {
    pub app: App,
    pub pass: Pass,
    /// `None` until the first poll.
    changed: Option<Pin<Box<OwnedNotified>>>,
    expiry: Option<Pin<Box<Sleep>>>,
}

impl Vigil {
    #[must_use]
    pub fn new(app: &App, pass: Pass) -> Self {
        Self { app: app.clone(), pass, changed: None, expiry: None }
    }

    /// Ready on the first poll, and then whenever this principal's auth contexts need to be checked again.
    pub fn poll_due(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let is_changed = self.changed.as_mut().is_none_or(|it| it.poll_unpin(context).is_ready());
        if !is_changed && self.expiry.as_mut().is_none_or(|it| it.poll_unpin(context).is_pending()) {
            return Poll::Pending;
        }
        if self.changed.replace(Box::pin(self.app.node.access_changed())).is_some() {
            self.pass.check_open_request(&self.app);
        }
        // A rotation can move the expiry time forward. The caller handles a failed check.
        if self.pass.known.is_some() {
            let _ = self.pass.check(&self.app);
        }
        let left = self.pass.expires().map(|end| end.since(world::wall()).0);
        // The dry run records a request for as long as it stays open.
        let left =
            left.or_else(|| self.app.node.read(|store| store.policy().is_dry_run()).then_some(u64::MAX));
        let sleep = |left| Box::pin(tokio::time::sleep(Duration::from_millis(left).min(LONGEST_SLEEP)));
        self.expiry = left.filter(|left| *left > 0).map(sleep);
        Poll::Ready(())
    }

    /// Ready with the error once the auth context is no longer valid.
    pub fn poll_lapsed(&mut self, context: &mut Context<'_>) -> Poll<Fault> {
        while self.poll_due(context).is_ready() {
            if let Err(fault) = self.pass.check(&self.app) {
                return Poll::Ready(fault);
            }
        }
        Poll::Pending
    }

    /// Runs `wait` while the auth context is valid. On revocation the future is dropped, as if the client had
    /// disconnected.
    ///
    /// # Errors
    /// The auth context became invalid before `wait` finished.
    pub async fn during<T>(&mut self, wait: impl Future<Output = T>) -> Result<T, Fault> {
        let mut wait = pin!(wait);
        poll_fn(|context| match self.poll_lapsed(context) {
            Poll::Ready(fault) => Poll::Ready(Err(fault)),
            Poll::Pending => wait.as_mut().poll(context).map(Ok),
        })
        .await
    }
}
