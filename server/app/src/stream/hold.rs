//! Hold streams (`hold=true` over HTTP): a client keeps a session, a claim or deliveries for as long as it stays
//! connected.
//!
//! The session is renewed while the stream is read and its [`ClientProbe`] reports a responsive client, so the TTL runs
//! from the moment the client's machine is lost. When the stream is dropped, the TTL runs as a grace period, or the
//! session is closed immediately. It is never closed because the client lost its permissions, since that client still
//! believes in its hold.
//!
//! Each resource type implements [`HoldTarget`], which signals changes and turns them into frames.

mod heartbeat;
mod held_claim;
mod session_keeper;

use std::future::Future;

use coracle_api::{Effect, ErrorCode, Span};
use coracle_recipes::lock::Mode;
use coracle_store::{Cause, ClaimStep, Revision, SessionId, Timestamp, session};
use futures::future::Either;
use tokio::time::{Instant, sleep_until};

use crate::auth::AuthContext;
use crate::claim::WaitPosition;
use crate::wait::renewals::{NOT_RENEWED, RenewalAttempt, SESSION_EXPIRED, SessionRenewer};
use crate::wait::wakeup::{EvictionReason, WakeReason};
use crate::{AdmissionSlot, ApiError, App, Caller};

const RETRY_DELAY: Span = Span::from_millis_saturating(100);

use heartbeat::HoldHeartbeat;
pub use heartbeat::{ClientProbe, HEARTBEAT_INTERVAL};
pub use held_claim::{HeldClaim, PositionCache};
use session_keeper::SessionKeeper;

/// The options of a hold stream.
#[derive(Debug, Clone, Copy)]
pub struct HoldOptions {
    pub ttl: Span,
    /// Close the session as soon as the client disconnects, instead of waiting for the TTL.
    pub expire_at_once: bool,
}

/// One frame of a hold stream. `T` is the frame type that is specific to the resource.
#[derive(Debug)]
pub enum HoldStreamFrame<T> {
    /// The stream holds a session on its own.
    Opened {
        ttl: Span,
        valid_for: Span,
    },
    /// The claim is in a wait queue.
    Waiting(WaitPosition),
    /// The claim is granted, and the resource type has no specific frame for that.
    Acquired {
        token: Revision,
        mode: Option<Mode>,
        valid_for: Span,
    },
    /// A heartbeat: the hold continues.
    Held {
        valid_for: Span,
    },
    /// The hold, which began at this time, has lasted longer than it should.
    Overdue(Timestamp),
    Resource(T),
    /// Nothing is held any more.
    Lost {
        reason: String,
        detail: Option<String>,
    },
    /// The stream ends but the hold does not. The client can resume it on another node.
    Bye(EvictionReason),
    Error(ApiError),
}

/// What a hold stream holds, implemented once per resource type.
pub trait HoldTarget: Send + 'static {
    /// The frame type that is specific to this resource.
    type Update: Send + 'static;

    /// Does any pending work and sends frames for what has changed. It is called at the start, after each change and,
    /// until the grant, after each renewal of the session.
    fn update(
        &mut self,
        holding: &mut HoldState<Self::Update>,
    ) -> impl Future<Output = Result<(), ApiError>> + Send;

    /// Waits until [`HoldTarget::update`] needs to be called.
    fn changed(&mut self) -> impl Future<Output = ()> + Send;
}

/// The session that a request opened or named for its hold stream.
#[derive(Debug, Clone, Copy)]
pub struct HoldSession {
    pub session: SessionId,
    /// An earlier request opened the session, so the time of its last renewal is unknown.
    pub replayed: bool,
    /// How long to wait for the grant. `None` waits indefinitely.
    pub wait: Option<Span>,
}

/// The part of a hold stream's state that is the same for all resource types.
pub struct HoldState<T> {
    pub app: App,
    pub session: SessionId,
    /// The caller for writes on behalf of the client.
    pub caller: Caller,
    frames: Vec<HoldStreamFrame<T>>,
    renewal: SessionRenewer,
    until: Option<Instant>,
    granted: bool,
    ended: bool,
    keeper: SessionKeeper,
    _slot: AdmissionSlot,
}

impl<T> HoldState<T> {
    #[must_use]
    pub fn is_granted(&self) -> bool {
        self.granted
    }

    #[must_use]
    pub fn ttl(&self) -> Span {
        self.renewal.ttl.into()
    }

    #[must_use]
    pub fn valid_for(&self) -> Span {
        self.renewal.valid_for().into()
    }

    pub fn send(&mut self, frame: HoldStreamFrame<T>) {
        self.frames.push(frame);
    }

    /// Takes the frames to send. An update can wait after it has queued one, so their validity is brought up to date.
    fn take_frames(&mut self) -> Vec<HoldStreamFrame<T>> {
        let mut frames = std::mem::take(&mut self.frames);
        for frame in &mut frames {
            if let HoldStreamFrame::Opened { valid_for, .. }
            | HoldStreamFrame::Acquired { valid_for, .. }
            | HoldStreamFrame::Held { valid_for } = frame
            {
                *valid_for = self.valid_for();
            }
        }
        frames
    }

    /// Sets whether the claim is granted, without sending a frame.
    pub fn set_granted(&mut self, granted: bool) {
        self.granted = granted;
    }

    /// Marks the claim as granted and sends [`HoldStreamFrame::Acquired`].
    pub fn acquired(&mut self, token: Revision, mode: Option<Mode>) {
        self.granted = true;
        let valid_for = self.valid_for();
        self.send(HoldStreamFrame::Acquired { token, mode, valid_for });
    }

    pub fn lost(&mut self, reason: impl Into<String>, detail: Option<String>) {
        self.send(HoldStreamFrame::Lost { reason: reason.into(), detail });
        self.end();
    }

    /// Ends the stream, and leaves its session as it is.
    pub fn end(&mut self) {
        self.keeper.set_on_drop(ClaimStep::Abandon, false);
        self.ended = true;
    }
}

/// An open hold stream.
pub struct HoldStream<H: HoldTarget> {
    holding: HoldState<H::Update>,
    target: H,
    begun: bool,
    /// When to repeat an update that the node was too busy for.
    retry_at: Option<Instant>,
    heartbeat: HoldHeartbeat,
    auth: Option<AuthContext>,
}

impl<H: HoldTarget> Drop for HoldStream<H> {
    fn drop(&mut self) {
        let Self { holding, begun, auth, .. } = self;
        let may_be_believed = !holding.ended && (holding.granted || !*begun);
        if may_be_believed && auth.as_ref().is_some_and(|auth| auth.recheck(&holding.app).is_err()) {
            holding.end();
        }
    }
}

impl<H: HoldTarget> HoldStream<H> {
    /// Opens a stream, in an admitted slot, that holds something attached to a session.
    ///
    /// # Errors
    /// The stream could not be recorded in the log.
    pub async fn open(
        app: &App,
        caller: &Caller,
        how: HoldOptions,
        opened: HoldSession,
        slot: AdmissionSlot,
        held: H,
    ) -> Result<Self, ApiError> {
        let HoldSession { session, replayed, wait } = opened;
        let ttl = how.ttl.as_duration();
        let received = caller.received;
        let caller = caller.unconditional().with_deadline(app.deadline());
        let keeping = Box::pin(SessionKeeper::register(app, &caller, session, how.expire_at_once))
            .await
            .map_err(ApiError::with_unknown_effect)?;

        let mut renewal = SessionRenewer::new(session, ttl, received).resumed_if(replayed);
        if replayed {
            // If the session has ended, the first update reports that.
            Box::pin(renewal.renew(app)).await;
        }

        let holding = HoldState {
            app: app.clone(),
            session,
            caller,
            frames: Vec::new(),
            renewal,
            until: wait.map(|wait| received + wait.as_duration()),
            granted: false,
            ended: false,
            keeper: keeping,
            _slot: slot,
        };
        Ok(Self {
            holding,
            target: held,
            begun: false,
            retry_at: None,
            heartbeat: HoldHeartbeat::new(),
            auth: None,
        })
    }

    #[must_use]
    pub fn session(&self) -> SessionId {
        self.holding.session
    }

    #[must_use]
    pub fn ttl(&self) -> Span {
        self.holding.ttl()
    }

    /// Renews the session only while this probe reports a responsive client.
    pub fn set_client_probe(&mut self, listener: impl ClientProbe + 'static) {
        self.heartbeat.probe = Some(Box::new(listener));
    }

    /// Sets the client's auth context. From now on, it is valid only while the principal may renew the session.
    pub fn set_auth(&mut self, auth: AuthContext) {
        auth.require_renewal_permission(self.holding.session);
        self.auth = Some(auth);
    }

    /// Returns the next frames, at least one, or `None` at the end of the stream.
    pub async fn next(&mut self) -> Option<Vec<HoldStreamFrame<H::Update>>> {
        loop {
            if !self.holding.frames.is_empty() {
                self.heartbeat.last_frame = Instant::now();
                return Some(self.holding.take_frames());
            }
            if self.holding.ended {
                return None;
            }

            if !std::mem::replace(&mut self.begun, true) {
                self.update().await;
                continue;
            }

            let HoldState { app, renewal, until, granted, .. } = &self.holding;
            let end = until.filter(|_| !granted);
            let next = self.heartbeat.next_renewal(renewal.next);
            let wake_at = end.map_or(next, |end| end.min(next));
            let changed = match self.retry_at {
                Some(at) => Either::Left(Box::pin(sleep_until(at))),
                None => Either::Right(self.target.changed()),
            };
            match app.wait_for_wakeup(changed, Some(wake_at)).await {
                WakeReason::Evicted(EvictionReason::CutOff) if self.can_stay_cut_off() => {}
                WakeReason::Evicted(why) => self.bye(why),
                WakeReason::Changed(()) => {
                    self.update().await;
                    // A stream with constant changes is never woken by its timer.
                    if !self.holding.ended && Instant::now() >= wake_at {
                        self.on_timer().await;
                    }
                }
                WakeReason::Timeout => self.on_timer().await,
            }
        }
    }

    /// Handles the timer: the wait has timed out, or a renewal is due.
    async fn on_timer(&mut self) {
        if !self.holding.granted && self.holding.until.is_some_and(|end| Instant::now() >= end) {
            return self.timeout();
        }
        // Boxed, here and below, so that rare steps do not make every stream's future larger.
        Box::pin(self.renew()).await;
    }

    async fn update(&mut self) {
        self.retry_at = None;
        match Box::pin(self.target.update(&mut self.holding)).await {
            Ok(()) => {}
            Err(error) if error.code == ErrorCode::Overloaded && error.effect == Effect::None => {
                self.retry_at = Some(Instant::now() + RETRY_DELAY.as_duration());
            }
            Err(error) if error.code == ErrorCode::SessionExpired => {
                let reason = session_end_reason(&self.holding.app, self.holding.session).await;
                self.holding.lost(reason.unwrap_or(SESSION_EXPIRED), None);
            }
            Err(error) => {
                self.holding.send(HoldStreamFrame::Error(error.with_unknown_effect()));
                self.holding.end();
            }
        }
    }

    async fn renew(&mut self) {
        if !self.heartbeat.probe_client() {
            // Send no frames meanwhile: TCP retransmits with growing backoff, and would be slow to notice that the
            // client is back.
            if self.holding.valid_for().is_zero() {
                self.holding.lost(NOT_RENEWED, None);
            }
            return;
        }

        match self.holding.renewal.renew(&self.holding.app).await {
            RenewalAttempt::RetryLater if !self.holding.app.can_serve() && !self.can_stay_cut_off() => {
                self.bye(EvictionReason::CutOff);
            }
            RenewalAttempt::RetryLater if !self.heartbeat.is_frame_due() => {}
            RenewalAttempt::Renewed | RenewalAttempt::RetryLater if self.holding.granted => {
                let valid_for = self.holding.valid_for();
                self.holding.send(HoldStreamFrame::Held { valid_for });
            }
            RenewalAttempt::Renewed | RenewalAttempt::RetryLater => self.update().await,
            RenewalAttempt::Lost(reason) => {
                // The leader saw the session end before this node did. Catch up, so that the history shows the cause.
                let app = &self.holding.app;
                if reason == SESSION_EXPIRED && app.node.read_barrier(app.deadline()).await.is_ok() {
                    self.update().await;
                }
                if !self.holding.ended {
                    self.holding.lost(reason, None);
                }
            }
        }
    }

    /// Ends a claim that was not granted in time, together with its session.
    fn timeout(&mut self) {
        self.holding.lost("timeout", None);
        self.holding.keeper.set_on_drop(ClaimStep::Withdraw, true);
    }

    /// Whether the stream should stay on a node that is cut off. Not every holder can use another node and the
    /// partition may heal, so a holder is sent away only when half of its TTL is left.
    fn can_stay_cut_off(&self) -> bool {
        let HoldState { granted, renewal, .. } = &self.holding;
        *granted && renewal.valid_for() > renewal.ttl / 2
    }

    fn bye(&mut self, why: EvictionReason) {
        self.holding.send(HoldStreamFrame::Bye(why));
        self.holding.end();
    }
}

/// Why a session has ended, if it has.
pub async fn session_end_reason(app: &App, id: SessionId) -> Option<&'static str> {
    let (revision, of_lease) = app
        .node
        .read(|store| store.session(id).is_none().then(|| (store.revision(), store.lease_end_cause(id))))?;
    // The end of a lease is not recorded in the history.
    let end = match of_lease {
        None => Box::pin(app.removal_event(&[&session::key(id)], revision)).await.map(|it| it.event().cause),
        cause => cause,
    };
    Some(match end {
        Some(Cause::SessionClosed) => "session_closed",
        // A private session ends with the last thing that hangs on it.
        Some(Cause::Command | Cause::Broken) => "released",
        Some(Cause::SessionExpired | Cause::Expired) | None => SESSION_EXPIRED,
    })
}
