//! Tells the first of a node's waiting receivers when a receive from its subscription would deliver something.

use std::time::Duration;

use coracle_raft::node::Watch;
use coracle_recipes::topic::{self, MessagePosition, Subscription, SubscriptionName};
use coracle_store::{Attach, InjectedBug, View};
use tokio::time::Instant;

use crate::App;
use crate::wait::wakeup::WaiterWatches;

/// The number of messages scanned per acquisition of the state lock.
const SCAN_LIMIT: usize = 1_024;
/// Unrelated messages wake a receiver at most this often, to check whether its cursor is stale.
const CURSOR_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Whether a receive should be proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReceiveReadiness {
    Yes,
    No,
    /// There is more to scan.
    More,
    /// The subscription no longer exists, or now forwards its messages. A proposal will return that error.
    Gone,
}

/// What a waiting receiver watches, and how far it has scanned.
pub(super) struct ReceiverScan {
    app: App,
    name: SubscriptionName,
    /// The filter for which the watches were registered.
    filter: Option<Box<str>>,
    matching_messages: Watch,
    subscription_watches: WaiterWatches,
    next_cursor_check: Instant,
    is_cursor_check_due: bool,
    progress: ScanProgress,
}

#[derive(Default)]
struct ScanProgress {
    cursor: MessagePosition,
    upto: MessagePosition,
}

impl ReceiverScan {
    /// Starts to watch. Call [`Self::check`] before [`Self::changed`], because earlier changes were not observed.
    pub fn new(app: &App, name: &SubscriptionName) -> Self {
        let filter = app.node.read(|store| topic::subscription(store.view(), name)?.settings.filter);
        let mut selections = vec![topic::wake_selection(name)];
        if filter.is_some() || !InjectedBug::SeekWithoutWaking.is_on() {
            selections.push(topic::settings_selection(name));
        }
        let mut subscription_watches = WaiterWatches::default();
        subscription_watches.set(&app.node, selections);

        Self {
            app: app.clone(),
            name: name.clone(),
            matching_messages: app
                .node
                .watch_pattern(topic::message_pattern(&name.subject, filter.as_deref())),
            filter,
            subscription_watches,
            next_cursor_check: Instant::now() + CURSOR_CHECK_INTERVAL,
            is_cursor_check_due: false,
            progress: ScanProgress::default(),
        }
    }

    /// Checks whether a receive would deliver anything. Each message is scanned only once.
    pub fn check(&mut self, attach: &Attach) -> ReceiveReadiness {
        let is_cursor_check_due = std::mem::take(&mut self.is_cursor_check_due);
        let Self { app, name, filter, progress, .. } = self;
        let readiness = app.node.read(|store| {
            let view = store.view();
            let subscription = topic::subscription(view, name).filter(|it| it.settings.forward_to.is_none());
            let Some(subscription) = subscription else {
                return Some(ReceiveReadiness::Gone);
            };
            if subscription.settings.filter != *filter {
                None
            } else if is_consumed_by_another(view, name, attach) {
                Some(ReceiveReadiness::No)
            } else if is_cursor_check_due && topic::is_cursor_stale(view, name, &subscription) {
                Some(ReceiveReadiness::Yes)
            } else {
                Some(progress.advance(view, name, &subscription))
            }
        });

        readiness.unwrap_or_else(|| {
            *self = Self::new(&self.app, &self.name);
            ReceiveReadiness::More
        })
    }

    /// Waits until [`Self::check`] may have another result. Cancel-safe.
    pub async fn changed(&mut self) {
        let Self { app, name, filter, next_cursor_check, .. } = self;
        let has_unrelated_messages = filter.is_some() || topic::is_pattern(&name.subject);
        let unrelated_message = async {
            tokio::time::sleep_until(*next_cursor_check).await;
            app.node.watch(topic::message_selection(&name.subject)).changed().await;
        };
        tokio::select! {
            biased;
            _ = self.matching_messages.changed() => return,
            () = self.subscription_watches.changed() => return,
            () = unrelated_message, if has_unrelated_messages => {}
        }
        self.next_cursor_check = Instant::now() + CURSOR_CHECK_INTERVAL;
        self.is_cursor_check_due = true;
    }
}

fn is_consumed_by_another(view: View<'_>, name: &SubscriptionName, attach: &Attach) -> bool {
    let session = match attach {
        Attach::Session(id) => Some(*id),
        Attach::Private(open) => Some(open.id),
        Attach::None | Attach::Keep => None,
    };
    topic::consumer(view, name).is_some_and(|(consumer, ..)| Some(consumer) != session)
}

impl ScanProgress {
    fn advance(
        &mut self,
        view: View<'_>,
        name: &SubscriptionName,
        subscription: &Subscription,
    ) -> ReceiveReadiness {
        let cursor = subscription.cursor;
        if cursor != self.cursor || self.upto == MessagePosition::default() {
            *self = Self { cursor, upto: cursor };
        }
        let pending = topic::pending(view, name, subscription, self.upto, SCAN_LIMIT);
        self.upto = pending.upto;
        if pending.ready {
            return ReceiveReadiness::Yes;
        }
        if pending.end { ReceiveReadiness::No } else { ReceiveReadiness::More }
    }
}
