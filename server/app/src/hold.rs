//! Hold streams (`hold=true` over HTTP): a client keeps a session, a claim or deliveries for as long as it stays
//! connected.
//!
//! The session is renewed while the stream is read and its [`ClientProbe`] reports a responsive client, so the TTL runs
//! from the moment the client's machine is lost. When the stream is dropped, the TTL runs as a grace period, or the
//! session is closed immediately. It is never closed because the client lost its permissions, since that client still
//! believes in its hold.
//!
//! Each resource type implements [`HoldTarget`], which signals changes and turns them into frames.

mod in_line;
mod keeping;
mod pace;

use std::future::Future;

use coracle_api::{Code, Span};
use coracle_recipes::lock::Mode;
use coracle_store::{Cause, Revision, SessionId, Step, Timestamp, session};
use tokio::time::Instant;

use crate::access::Pass;
use crate::claim::Standing;
use crate::renewals::{NOT_RENEWED, Renewal, Renewed, SESSION_EXPIRED};
use crate::rest::{Leave, Woken};
use crate::{Admitted, App, Caller, Fault};

pub use in_line::{InLine, Told};
use keeping::Keeping;
use pace::Pace;
pub use pace::{BEAT, Listener};

/// The options of a hold stream.
#[derive(Debug, Clone, Copy)]
pub struct Hold {
    pub ttl: Span,
    /// Close the session as soon as the client disconnects, instead of waiting for the TTL.
    pub expire_at_once: bool,
}

/// One frame of a hold stream. `T` is the frame type that is specific to the resource.
#[derive(Debug)]
pub enum Frame<T> {
    /// The stream holds a session on its own.
    Opened {
        ttl: Span,
        valid_for: Span,
    },
    /// The claim is in a wait queue.
    Waiting(Standing),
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
    Own(T),
    /// Nothing is held any more.
    Lost {
        reason: String,
        detail: Option<String>,
    },
    /// The stream ends but the hold does not. The client can resume it on another node.
    Bye(Leave),
    Fault(Fault),
}

/// What a hold stream holds, implemented once per resource type.
pub trait Held: Send + 'static {
    /// The frame type that is specific to this resource.
    type News: Send + 'static;

    /// Does any pending work and sends frames for what has changed. It is called at the start, after each change and,
    /// until the grant, after each renewal of the session.
    fn look(&mut self, holding: &mut Holding<Self::News>) -> impl Future<Output = Result<(), Fault>> + Send;

    /// Waits until [`HoldTarget::update`] needs to be called.
    fn changed(&mut self) -> impl Future<Output = ()> + Send;
}

/// The session that a request opened or named for its hold stream.
#[derive(Debug, Clone, Copy)]
pub struct Opened {
    pub session: SessionId,
    /// An earlier request opened the session, so the time of its last renewal is unknown.
    pub replayed: bool,
    /// How long to wait for the grant. `None` waits indefinitely.
    pub wait: Option<Span>,
}

/// The part of a hold stream's state that is the same for all resource types.
pub struct Holding<T> {
    pub app: App,
    pub session: SessionId,
    /// The caller for writes on behalf of the client.
    pub caller: Caller,
    frames: Vec<Frame<T>>,
    renewal: Renewal,
    until: Option<Instant>,
    granted: bool,
    ended: bool,
    keeping: Keeping,
    _place: Admitted,
}

impl<T> Holding<T> {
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

    pub fn send(&mut self, frame: Frame<T>) {
        self.frames.push(frame);
    }

    /// Sets whether the claim is granted, without sending a frame.
    pub fn set_granted(&mut self, granted: bool) {
        self.granted = granted;
    }

    /// Marks the claim as granted and sends [`HoldStreamFrame::Acquired`].
    pub fn acquired(&mut self, token: Revision, mode: Option<Mode>) {
        self.granted = true;
        let valid_for = self.valid_for();
        self.send(Frame::Acquired { token, mode, valid_for });
    }

    pub fn lost(&mut self, reason: impl Into<String>, detail: Option<String>) {
        self.send(Frame::Lost { reason: reason.into(), detail });
        self.finish();
    }

    /// Ends the stream because nothing is held any more.
    pub fn finish(&mut self) {
        self.app.renewals.forget(self.session);
        self.end();
    }

    fn end(&mut self) {
        self.keeping.end_by(Step::Abandon, false);
        self.ended = true;
    }
}

/// An open hold stream.
pub struct Stream<H: Held> {
    holding: Holding<H::News>,
    held: H,
    begun: bool,
    pace: Pace,
    pass: Option<Pass>,
}

impl<H: Held> Drop for Stream<H> {
    fn drop(&mut self) {
        let Self { holding, begun, pass, .. } = self;
        let may_be_believed = !holding.ended && (holding.granted || !*begun);
        if may_be_believed && pass.as_ref().is_some_and(|pass| pass.check(&holding.app).is_err()) {
            holding.end();
        }
    }
}

impl<H: Held> Stream<H> {
    /// Opens a stream, in an admitted slot, that holds something attached to a session.
    ///
    /// # Errors
    /// The stream could not be recorded in the log.
    pub async fn open(
        app: &App,
        caller: &Caller,
        how: Hold,
        opened: Opened,
        place: Admitted,
        held: H,
    ) -> Result<Self, Fault> {
        let Opened { session, replayed, wait } = opened;
        let (ttl, received, caller) =
            (how.ttl.as_duration(), caller.received, caller.unconditional().until(app.deadline()));
        let keeping = Box::pin(Keeping::begin(app, &caller, session, how.expire_at_once))
            .await
            .map_err(Fault::after_entry)?;
        let mut renewal = Renewal::new(session, ttl, received).found_again(replayed);
        if replayed {
            // If the session has ended, the first update reports that.
            Box::pin(renewal.renew(app)).await;
        } else {
            app.renewals.note(session, received, ttl);
        }
        let holding = Holding {
            app: app.clone(),
            session,
            caller,
            frames: Vec::new(),
            renewal,
            until: wait.map(|wait| received + wait.as_duration()),
            granted: false,
            ended: false,
            keeping,
            _place: place,
        };
        Ok(Self { holding, held, begun: false, pace: Pace::new(), pass: None })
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
    pub fn set_listener(&mut self, listener: impl Listener + 'static) {
        self.pace.listener = Some(Box::new(listener));
    }

    /// Sets the client's auth context. From now on, it is valid only while the principal may renew the session.
    pub fn set_pass(&mut self, pass: Pass) {
        pass.keeps(self.holding.session);
        self.pass = Some(pass);
    }

    /// Returns the next frames, at least one, or `None` at the end of the stream.
    pub async fn next(&mut self) -> Option<Vec<Frame<H::News>>> {
        loop {
            if !self.holding.frames.is_empty() {
                self.pace.spoke = Instant::now();
                return Some(std::mem::take(&mut self.holding.frames));
            }
            if self.holding.ended {
                return None;
            }
            if !std::mem::replace(&mut self.begun, true) {
                self.look().await;
                continue;
            }
            let Holding { app, renewal, until, granted, .. } = &self.holding;
            let end = until.filter(|_| !granted);
            let next = self.pace.next(renewal.next);
            let alarm = end.map_or(next, |end| end.min(next));
            match app.rest(self.held.changed(), Some(alarm)).await {
                Woken::Leave(Leave::CutOff) if self.can_hold_out() => {}
                Woken::Leave(why) => self.bye(why),
                Woken::Changed(()) => {
                    self.look().await;
                    // A stream with constant changes is never woken by its timer.
                    if !self.holding.ended && Instant::now() >= alarm {
                        self.alarm().await;
                    }
                }
                Woken::Time => self.alarm().await,
            }
        }
    }

    /// Handles the timer: the wait has timed out, or a renewal is due.
    async fn alarm(&mut self) {
        if !self.holding.granted && self.holding.until.is_some_and(|end| Instant::now() >= end) {
            return self.timeout();
        }
        // Boxed, here and below, so that rare steps do not make every stream's future larger.
        Box::pin(self.renew()).await;
    }

    async fn look(&mut self) {
        match Box::pin(self.held.look(&mut self.holding)).await {
            Ok(()) => {}
            Err(fault) if fault.code == Code::SessionExpired => {
                let reason = end_of(&self.holding.app, self.holding.session);
                self.holding.lost(reason.unwrap_or(SESSION_EXPIRED), None);
            }
            Err(fault) => {
                self.holding.send(Frame::Fault(fault.after_entry()));
                self.holding.end();
            }
        }
    }

    async fn renew(&mut self) {
        if !self.pace.is_heard() {
            // Send no frames meanwhile: TCP retransmits with growing backoff, and would be slow to notice that the
            // client is back.
            if self.holding.valid_for().is_zero() {
                self.holding.lost(NOT_RENEWED, None);
            }
            return;
        }
        match self.holding.renewal.renew(&self.holding.app).await {
            Renewed::Later if self.holding.app.is_cut_off() && !self.can_hold_out() => {
                self.bye(Leave::CutOff);
            }
            Renewed::Later if !self.pace.owes_a_frame() => {}
            Renewed::Good | Renewed::Later if self.holding.granted => {
                let valid_for = self.holding.valid_for();
                self.holding.send(Frame::Held { valid_for });
            }
            Renewed::Good | Renewed::Later => self.look().await,
            Renewed::Lost(reason) => {
                // The leader saw the session end before this node did. Catch up, so that the history shows the cause.
                let app = &self.holding.app;
                if reason == SESSION_EXPIRED && app.node.read_barrier(app.deadline()).await.is_ok() {
                    self.look().await;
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
        self.holding.keeping.end_by(Step::Withdraw, true);
    }

    /// Whether the stream should stay on a node that is cut off. Not every holder can use another node and the
    /// partition may heal, so a holder is sent away only when half of its TTL is left.
    fn can_hold_out(&self) -> bool {
        let Holding { granted, renewal, .. } = &self.holding;
        *granted && renewal.valid_for() > renewal.ttl / 2
    }

    fn bye(&mut self, why: Leave) {
        self.holding.send(Frame::Bye(why));
        self.holding.end();
    }
}

/// Why a session has ended, if it has.
#[must_use]
pub fn end_of(app: &App, id: SessionId) -> Option<&'static str> {
    let key = session::key(id);
    let end = app.node.read(|store| {
        let cause = || store.key_history(&key).next().map(|it| it.2.cause).or_else(|| store.end_of_lease(id));
        store.session(id).is_none().then(cause)
    })?;
    Some(match end {
        Some(Cause::SessionClosed) => "session_closed",
        // A private session ends with the last thing that hangs on it.
        Some(Cause::Command | Cause::Broken) => "released",
        Some(Cause::SessionExpired) | None => SESSION_EXPIRED,
    })
}
