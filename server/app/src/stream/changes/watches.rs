//! Combines the watches of one stream into a single source of notifications.

use std::future::poll_fn;
use std::task::Poll;

use coracle_raft::node::Watch;
use coracle_store::{Revision, Selection, Store};
use futures::FutureExt as _;

use crate::App;

pub(super) struct Watches {
    watches: Vec<Watch>,
    /// The earliest notification that was taken from a watch, but not returned yet.
    first: Option<Revision>,
}

impl Watches {
    pub fn new(app: &App, selections: &[Selection]) -> Self {
        Self { watches: selections.iter().map(|it| app.node.watch(it.clone())).collect(), first: None }
    }

    /// Waits until [`Self::take_first`] has a notification. Cancel-safe.
    pub async fn changed(&mut self) {
        poll_fn(|context| {
            for watch in &self.watches {
                if let Poll::Ready(revision) = watch.poll_changed(context) {
                    self.first = Some(self.first.map_or(revision, |first| first.min(revision)));
                }
            }
            if self.first.is_some() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Takes all notifications, and returns a revision before which there was none, if there are any. Also returns the
    /// revision up to which they are complete. Returns `None` if that revision is not announced in time.
    pub async fn take_first(&mut self, app: &App) -> Option<(Option<Revision>, Revision)> {
        let revision = app.node.read(Store::revision);
        app.node.wait_revision(revision, app.deadline()).await.ok()?;
        self.changed().now_or_never();

        // Beyond `revision`, one watch may have been read before a notification, and the next after a later one.
        Some((self.first.take().map(|first| first.min(Revision(revision.0 + 1))), revision))
    }

    /// See [`Watch::imprecise_up_to`].
    pub fn imprecise_up_to(&self) -> Revision {
        self.watches.first().map_or_default(Watch::imprecise_up_to)
    }
}
