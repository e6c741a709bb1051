//! Re-checks a request's permissions while it waits or streams: whenever access is reduced, and when its token expires.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use tokio::sync::futures::OwnedNotified;
use tokio::time::Sleep;

use super::{AuthContext, UsageKind};
use crate::calendar::local_log_time;
use crate::{ApiError, App};

/// The wall clock can be adjusted, so token expiry is checked at least this often.
const LONGEST_SLEEP: Duration = Duration::from_mins(1);

/// Watches an [`AuthContext`] for the moment when it stops being valid.
pub struct RevocationWatcher {
    app: App,
    auth: AuthContext,
    /// `None` until the first poll.
    changed: Option<Pin<Box<OwnedNotified>>>,
    expiry: Option<Pin<Box<Sleep>>>,
}

impl RevocationWatcher {
    #[must_use]
    pub fn new(app: &App, auth: AuthContext) -> Self {
        Self { app: app.clone(), auth, changed: None, expiry: None }
    }

    /// Ready on the first poll, and then whenever this principal's auth contexts need to be checked again.
    pub fn poll_due(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let is_changed = self.changed.as_mut().is_none_or(|it| it.poll_unpin(context).is_ready());
        if !is_changed && self.expiry.as_mut().is_none_or(|it| it.poll_unpin(context).is_pending()) {
            return Poll::Pending;
        }

        if self.changed.replace(Box::pin(self.app.node.access_changed())).is_some() {
            self.auth.check_open_request(&self.app);
        }
        // A rotation can move the expiry time forward. The caller handles a failed check.
        if self.auth.authenticated.is_some() {
            let _ = self.auth.recheck(&self.app);
        }

        let left = self.auth.expires().map(|end| end.since(local_log_time()).0);
        // The dry run records a request for as long as it stays open.
        let left =
            left.or_else(|| self.app.node.read(|store| store.policy().is_dry_run()).then_some(u64::MAX));
        let sleep = |left| Box::pin(tokio::time::sleep(Duration::from_millis(left).min(LONGEST_SLEEP)));
        self.expiry = left.filter(|left| *left > 0).map(sleep);
        Poll::Ready(())
    }

    /// Ready with the error once the auth context is no longer valid.
    pub(super) fn poll_revoked(&mut self, context: &mut Context<'_>) -> Poll<ApiError> {
        while self.poll_due(context).is_ready() {
            if let Err(error) = self.auth.recheck(&self.app) {
                return Poll::Ready(error);
            }
        }
        Poll::Pending
    }
}

impl AuthContext {
    /// Counts the request as a wait, and runs `wait` while this context is valid. On revocation the future is dropped,
    /// as if the client had disconnected.
    ///
    /// # Errors
    /// The principal has too many waits, or the context became invalid before `wait` finished.
    pub async fn wait<T>(&self, app: &App, wait: impl Future<Output = T>) -> Result<T, ApiError> {
        self.wait_as(app, UsageKind::Wait, wait).await
    }

    /// Like [`Self::wait`], for a request that counts as `kind`.
    ///
    /// # Errors
    /// See [`Self::wait`].
    pub async fn wait_as<T>(
        &self,
        app: &App,
        kind: UsageKind,
        wait: impl Future<Output = T>,
    ) -> Result<T, ApiError> {
        self.count_usage(app, kind)?;
        let mut watcher = RevocationWatcher::new(app, self.clone());
        let mut wait = pin!(wait);
        poll_fn(|context| match watcher.poll_revoked(context) {
            Poll::Ready(error) => Poll::Ready(Err(error)),
            Poll::Pending => wait.as_mut().poll(context).map(Ok),
        })
        .await
    }
}
