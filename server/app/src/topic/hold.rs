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

use super::receive::{Answered, Ready, Receiving, Seen, line_of, uncounted};
use crate::app::draw_session;
use crate::claim::{Blocker, Standing};
use crate::hold::{BEAT, Frame, Held, Hold, Holding, Opened, Stream, end_of};
use crate::lines::First;
use crate::rest::Watches;
use crate::write::Done;
use crate::{Admitted, App, Caller, Fault};

/// The [`HoldTarget`] for a subscription consumer.
pub struct Consuming {
    receiving: Receiving,
    session: SessionId,
    /// The revision at which the session was opened.
    revision: Revision,
    /// A watch on the session's own key.
    own: Watch,
    /// The maximum number of messages in flight.
    max: u64,
    begun: bool,
    /// The wait for the front of this node's queue of receivers and, below, the front position with its watches.
    line: Option<BoxFuture<'static, First>>,
    front: Option<(First, Watches)>,
    seen: Seen,
    /// The fencing token of the consumer that was last reported as the blocker, and when it was reported.
    told: Option<(Option<Revision>, Instant)>,
}

/// Opens a session and a stream, in an admitted slot, that receives with it as long as the client stays connected. On
/// an exclusive subscription, the stream waits up to `wait` to become the consumer.
///
/// # Errors
/// There is no such subscription.
pub async fn hold(
    app: &App,
    caller: Caller,
    hold: Hold,
    place: Admitted,
    receive: Receive,
    wait: Option<Span>,
) -> Result<Done<Stream<Consuming>>, Fault> {
    // Check first, or the stream would be opened before the missing subscription is reported.
    app.barrier(caller.deadline).await?;
    if app.node.read(|store| topic::subscription(store.view(), &receive.from).is_none()) {
        return Err(super::fault(&topic::Refusal::NoSubscription).at_revision(app.revision()));
    }
    let (alone, open) =
        (caller.unconditional(), OpenSession::new(draw_session(app.epoch()), Millis(hold.ttl.as_millis())));
    let Done { revision, replayed, outcome: (session, _) } = crate::session::open(app, caller, open).await?;
    // It is unknown how much of an earlier stream arrived, so redeliver everything that it has not settled.
    let unsettled = app.node.read(|store| topic::receipts(store.view(), &receive.from, session));
    if !unsettled.is_empty() {
        let done = app.run(alone.clone(), uncounted(receive.from.clone(), unsettled)).await?;
        app.catch_up(done.revision).await?;
    }
    let receive = Receive { attach: Attach::Session(session), ..receive };
    let consuming = Consuming::new(Receiving::new(app, alone.clone(), receive), session, revision);
    let stream =
        Stream::open(app, &alone, hold, Opened { session, replayed, wait }, place, consuming).await?;
    Ok(Done { revision, replayed, outcome: stream })
}

impl Consuming {
    /// Creates the consumer for a session that was opened at `revision`.
    fn new(receiving: Receiving, session: SessionId, revision: Revision) -> Self {
        let own = receiving.app.node.watch(Selection::Key(session::key(session)));
        Self {
            max: receiving.receive.max,
            receiving,
            session,
            revision,
            own,
            begun: false,
            line: None,
            front: None,
            seen: Seen::default(),
            told: None,
        }
    }

    /// The keys of the consumer's deliveries in flight.
    fn flights(&self) -> Vec<Key> {
        let name = &self.receiving.receive.from;
        self.receiving.app.node.read(|store| topic::flights(store.view(), name, self.session))
    }

    fn room(&self) -> u64 {
        self.max.saturating_sub(self.flights().len() as u64)
    }

    /// Whether a receive should be proposed now.
    async fn is_ready(&mut self, granted: bool) -> bool {
        if !std::mem::replace(&mut self.begun, true) {
            return true;
        }
        if self.front.is_none() {
            return false;
        }
        loop {
            let receive = &self.receiving.receive;
            let (ready, free) = self.receiving.app.node.read(|store| {
                let view = store.view();
                let ready = self.seen.look(view, &receive.from, &receive.attach);
                (ready, topic::consumer(view, &receive.from).is_none())
            });
            match ready {
                Ready::Yes | Ready::Gone => return true,
                Ready::No => return free && !granted,
                Ready::More => tokio::task::yield_now().await,
            }
        }
    }

    /// Reports that the stream has become a consumer, unless it already has.
    fn granted(&self, holding: &mut Holding<Received>) {
        if !holding.is_granted() {
            let token = self.consumer().map_or(self.revision, |(_, since, _)| since);
            holding.acquired(token, None);
        }
    }

    fn consumer(&self) -> Option<(SessionId, Revision, Timestamp)> {
        let Receiving { app, receive, .. } = &self.receiving;
        app.node.read(|store| topic::consumer(store.view(), &receive.from))
    }

    /// Reports that another session is the consumer. There is no wait queue: the first to receive after that session
    /// has gone becomes the next consumer.
    fn waiting(&mut self, holding: &mut Holding<Received>) {
        let consumer = self.consumer().filter(|(consumer, ..)| *consumer != self.session);
        if consumer.is_none() && holding.is_granted() {
            return;
        }
        holding.set_granted(false);
        // Other receivers come and go, so report only changes and a periodic reminder.
        let (behind, soon) = (consumer.map(|(_, since, _)| since), holding.ttl().as_duration() / 6);
        if self.told.is_some_and(|(told, at)| told == behind && at.elapsed() < soon.min(BEAT)) {
            return;
        }
        self.told = Some((behind, Instant::now()));
        let blocker = |(session, token, since)| Blocker::new(session, token, since);
        let blockers = consumer.map(blocker).into_iter().collect();
        holding.send(Frame::Waiting(Standing {
            session: self.session,
            position: 1,
            blockers,
            closed_until: None,
        }));
    }
}

impl Held for Consuming {
    /// Deliveries, or a gap of messages that were removed before delivery.
    type News = Received;

    async fn look(&mut self, holding: &mut Holding<Received>) -> Result<(), Fault> {
        if let Some(reason) = end_of(&holding.app, self.session).filter(|_| self.begun) {
            holding.lost(reason, None);
            return Ok(());
        }
        let room = self.room();
        while room > 0 && self.is_ready(holding.is_granted()).await {
            self.receiving.receive.max = room;
            let Answered::Received(revision, got) = self.receiving.ask().await? else { break };
            holding.app.catch_up(revision).await?;
            self.receiving.told();
            self.granted(holding);
            let is_delivered = !got.deliveries.is_empty();
            if is_delivered || got.gap.is_some() {
                holding.send(Frame::Own(got));
            }
            if is_delivered {
                // Let the next local receiver go.
                self.front = None;
                return Ok(());
            }
        }
        self.waiting(holding);
        Ok(())
    }

    async fn changed(&mut self) {
        let flights = self.flights();
        let app = &self.receiving.app;
        if flights.len() as u64 >= self.max {
            (self.line, self.front) = (None, None);
            let mut watches = Watches::default();
            watches.on(&app.node, flights.iter().cloned().map(Selection::Key).collect());
            // A delivery may have been settled between the read and the registration of the watches.
            if self.flights() == flights {
                watches.changed().await;
            }
            return;
        }
        if let Some((_, watches)) = &self.front {
            return watches.changed().await;
        }
        let name = &self.receiving.receive.from;
        let line = self.line.get_or_insert_with(|| {
            let (lines, name) = (app.receivers.clone(), line_of(name));
            async move { lines.first(name).await }.boxed()
        });
        let first = tokio::select! {
            biased;
            first = line => first,
            _ = self.own.changed() => return,
        };
        let mut watches = Watches::default();
        let own = Selection::Key(session::key(self.session));
        watches.on(&app.node, vec![topic::messages(&name.subject), topic::wake(name), own]);
        (self.line, self.front) = (None, Some((first, watches)));
    }
}
