//! Streams a subscription's messages to a consumer for as long as it stays connected.
//!
//! The stream claims the role of consumer: on an exclusive subscription it waits until it is the only one. At most
//! `max` messages are in flight at a time, and each settled message makes room for the next.

use coracle_api::Span;
use coracle_raft::node::Watch;
use coracle_recipes::topic::{self, Receive, Received};
use coracle_store::command::OpenSession;
use coracle_store::{Attach, Key, Millis, Revision, Selection, SessionId, Timestamp, session};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::receive::{ReceiveAttempt, SubscriptionReceiver, local_queue_name, requeue_uncounted};
use super::receiver_scan::{ReceiveReadiness, ReceiverScan};
use crate::app::generate_session_id;
use crate::claim::WaitPosition;
use crate::error::claim::Blocker;
use crate::error::topic::rejection_error;
use crate::request::delivery::WithoutRoom;
use crate::request::write::AppReply;
use crate::stream::hold::{
    HEARTBEAT_INTERVAL, HoldOptions, HoldSession, HoldState, HoldStream, HoldStreamFrame, HoldTarget,
    session_end_reason,
};
use crate::wait::local_queue::FrontGuard;
use crate::wait::wakeup::WaiterWatches;
use crate::{AdmissionSlot, ApiError, App, Caller};

/// Deliveries, or a gap of messages that were removed before delivery.
pub struct SubscriptionDelivered {
    pub received: Received,
    /// For each delivery, the time until its visibility timeout ends, if it has one.
    pub visibility_left: Vec<Option<Span>>,
}

/// The [`HoldTarget`] for a subscription consumer.
pub struct SubscriptionConsumer {
    receiving: SubscriptionReceiver,
    session: SessionId,
    /// The revision at which the session was opened.
    revision: Revision,
    /// A watch on the session's own key.
    session_watch: Watch,
    /// The maximum number of messages in flight.
    max: u64,
    begun: bool,
    /// The wait for the front of this node's queue of receivers and, below, the front position with its watches.
    queued: Option<BoxFuture<'static, FrontGuard>>,
    front: Option<(FrontGuard, ReceiverScan)>,
    /// The fencing token of the consumer that was last reported as the blocker, and when it was reported.
    reported_blocker: Option<(Option<Revision>, Instant)>,
}

/// Opens a session and a stream, in an admitted slot, that receives with it as long as the client stays connected. On
/// an exclusive subscription, the stream waits up to `wait` to become the consumer.
///
/// # Errors
/// There is no such subscription.
pub async fn hold(
    app: &App,
    caller: Caller,
    hold: HoldOptions,
    slot: AdmissionSlot,
    receive: Receive,
    wait: Option<Span>,
) -> Result<AppReply<HoldStream<SubscriptionConsumer>>, ApiError> {
    // Check first, or the stream would be opened before the rejection is reported.
    app.read_barrier(caller.deadline).await?;
    let rejection = match app.node.read(|store| topic::subscription(store.view(), &receive.from)) {
        None => Some(topic::Rejection::NoSubscription),
        Some(subscription) => subscription.settings.forward_to.map(topic::Rejection::Forwards),
    };
    if let Some(rejection) = rejection {
        return Err(rejection_error(&rejection).at_revision(app.revision()));
    }

    let alone = caller.unconditional();
    let open = OpenSession::new(generate_session_id(app.epoch()), Millis(hold.ttl.as_millis()));
    let AppReply { revision, replayed, outcome: (session, _) } =
        crate::resources::session::open(app, caller, open).await?;

    // It is unknown how much of an earlier stream arrived, so redeliver everything that it has not settled.
    let unsettled = app.node.read(|store| topic::receipts(store.view(), &receive.from, session));
    if !unsettled.is_empty() {
        let done = app.run_recipe(alone.clone(), requeue_uncounted(receive.from.clone(), unsettled)).await?;
        app.catch_up(done.revision).await?;
    }

    let receive = Receive { attach: Attach::Session(session), ..receive };
    let consuming =
        SubscriptionConsumer::new(SubscriptionReceiver::new(app, alone.clone(), receive), session, revision);
    let stream =
        HoldStream::open(app, &alone, hold, HoldSession { session, replayed, wait }, slot, consuming).await?;
    Ok(AppReply { revision, replayed, outcome: stream })
}

impl SubscriptionConsumer {
    /// Creates the consumer for a session that was opened at `revision`.
    fn new(mut receiving: SubscriptionReceiver, session: SessionId, revision: Revision) -> Self {
        receiving.without_room = WithoutRoom::Fail;
        let own = receiving.app.node.watch(Selection::Key(session::key(session)));
        Self {
            max: receiving.receive.max,
            receiving,
            session,
            revision,
            session_watch: own,
            begun: false,
            queued: None,
            front: None,
            reported_blocker: None,
        }
    }

    /// The keys of the consumer's deliveries in flight.
    fn in_flight(&self) -> Vec<Key> {
        let name = &self.receiving.receive.from;
        self.receiving.app.node.read(|store| topic::in_flight_keys(store.view(), name, self.session))
    }

    fn free_capacity(&self) -> u64 {
        self.max.saturating_sub(self.in_flight().len() as u64)
    }

    /// Whether a receive should be proposed now.
    async fn is_ready(&mut self, granted: bool) -> bool {
        if !std::mem::replace(&mut self.begun, true) {
            return true;
        }
        let Some((_, scan)) = &mut self.front else { return false };
        loop {
            match scan.check(&self.receiving.receive.attach) {
                ReceiveReadiness::Yes | ReceiveReadiness::Gone => return true,
                ReceiveReadiness::No => return !granted && self.consumer().is_none(),
                ReceiveReadiness::More => tokio::task::yield_now().await,
            }
        }
    }

    /// Reports that the stream has become a consumer, unless it already has.
    fn report_granted(&self, holding: &mut HoldState<SubscriptionDelivered>) {
        if !holding.is_granted() {
            let token = self.consumer().map_or(self.revision, |(_, since, _)| since);
            holding.acquired(token, None);
        }
    }

    fn consumer(&self) -> Option<(SessionId, Revision, Timestamp)> {
        let SubscriptionReceiver { app, receive, .. } = &self.receiving;
        app.node.read(|store| topic::consumer(store.view(), &receive.from))
    }

    /// Reports that another session is the consumer. There is no wait queue: the first to receive after that session
    /// has gone becomes the next consumer.
    fn report_waiting(&mut self, holding: &mut HoldState<SubscriptionDelivered>) {
        let consumer = self.consumer().filter(|(consumer, ..)| *consumer != self.session);
        if consumer.is_none() && holding.is_granted() {
            return;
        }
        holding.set_granted(false);

        // Other receivers come and go, so report only changes and a periodic reminder.
        let behind = consumer.map(|(_, since, _)| since);
        let refresh_interval = holding.ttl().as_duration() / 6;
        if self.reported_blocker.is_some_and(|(reported, at)| {
            reported == behind && at.elapsed() < refresh_interval.min(HEARTBEAT_INTERVAL)
        }) {
            return;
        }

        self.reported_blocker = Some((behind, Instant::now()));
        let blocker = |(session, token, since)| Blocker::new(session, token, since);
        let blockers = consumer.map(blocker).into_iter().collect();
        holding.send(HoldStreamFrame::Waiting(WaitPosition {
            session: self.session,
            position: 1,
            blockers,
            closed_until: None,
        }));
    }
}

impl HoldTarget for SubscriptionConsumer {
    type Update = SubscriptionDelivered;

    async fn update(&mut self, holding: &mut HoldState<SubscriptionDelivered>) -> Result<(), ApiError> {
        if self.begun
            && let Some(reason) = session_end_reason(&holding.app, self.session).await
        {
            holding.lost(reason, None);
            return Ok(());
        }

        let room = self.free_capacity();
        while room > 0 && self.is_ready(holding.is_granted()).await {
            self.receiving.receive.max = room;
            let ReceiveAttempt::Received(revision, got) = self.receiving.propose().await? else { break };
            holding.app.catch_up(revision).await?;
            self.receiving.confirm_delivery();
            self.report_granted(holding);

            let is_delivered = !got.deliveries.is_empty();
            if is_delivered || got.gap.is_some() {
                let visibility_left = self.receiving.visibility_left(&got);
                holding.send(HoldStreamFrame::Resource(SubscriptionDelivered {
                    received: got,
                    visibility_left,
                }));
            }
            if is_delivered {
                // Let the next local receiver go.
                self.front = None;
                return Ok(());
            }
        }

        self.report_waiting(holding);
        Ok(())
    }

    async fn changed(&mut self) {
        let flights = self.in_flight();
        let app = &self.receiving.app;
        if flights.len() as u64 >= self.max {
            self.queued = None;
            self.front = None;
            let mut watches = WaiterWatches::default();
            watches.set(&app.node, flights.iter().cloned().map(Selection::Key).collect());
            // A delivery may have been settled between the read and the registration of the watches.
            if self.in_flight() == flights {
                watches.changed().await;
            }
            return;
        }

        if let Some((_, scan)) = &mut self.front {
            tokio::select! {
                biased;
                () = scan.changed() => return,
                _ = self.session_watch.changed() => return,
            }
        }

        let name = &self.receiving.receive.from;
        let line = self.queued.get_or_insert_with(|| {
            let lines = app.receivers.clone();
            let name = local_queue_name(name);
            async move { lines.wait_for_front(name).await }.boxed()
        });
        let first = tokio::select! {
            biased;
            first = line => first,
            _ = self.session_watch.changed() => return,
        };

        self.queued = None;
        self.front = Some((first, ReceiverScan::new(app, name)));
    }
}
