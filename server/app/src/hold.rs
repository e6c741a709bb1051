//! A stream that holds: a session, a claim or deliveries are the reader's for as long as it listens (`hold=true` over HTTP).
//!
//! The session is renewed while the stream is read and its [`Listener`] answers, so the ttl runs from the moment a machine
//! is lost. When the stream is dropped the ttl runs as grace, or the session is closed at once:
//! but never because the reader's pass has lapsed, for it still believes in what it holds.
//!
//! What is held ([`Held`]) says when there is something to look at, and what is new.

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

/// How something is held.
#[derive(Debug, Clone, Copy)]
pub struct Hold {
    pub ttl: Span,
    /// Do not wait for the ttl when nobody listens any more.
    pub expire_at_once: bool,
}

/// One thing told of what is held; `T` is what only this kind tells.
#[derive(Debug)]
pub enum Frame<T> {
    /// A session that is held for itself.
    Opened {
        ttl: Span,
        valid_for: Span,
    },
    /// In a line.
    Waiting(Standing),
    /// It is granted, and there is no more to say of it.
    Acquired {
        token: Revision,
        mode: Option<Mode>,
        valid_for: Span,
    },
    /// It is still held.
    Held {
        valid_for: Span,
    },
    /// It is held for longer than it should be.
    Overdue(Timestamp),
    Own(T),
    /// Nothing is held any more.
    Lost {
        reason: String,
        detail: Option<String>,
    },
    /// The stream ends, not what is held: it can be resumed at another node.
    Bye(Leave),
    Fault(Fault),
}

/// What a stream holds.
pub trait Held: Send + 'static {
    /// What only this kind tells.
    type News: Send + 'static;

    /// Do what there is to do, and say what is new. Asked at the beginning, after each change, and, as long as nothing is
    /// granted, whenever the session was renewed.
    fn look(&mut self, holding: &mut Holding<Self::News>) -> impl Future<Output = Result<(), Fault>> + Send;

    /// Until there is something to look at.
    fn changed(&mut self) -> impl Future<Output = ()> + Send;
}

/// What was claimed by a request.
#[derive(Debug, Clone, Copy)]
pub struct Opened {
    pub session: SessionId,
    /// An earlier request opened it, and nobody here knows when it was renewed last.
    pub replayed: bool,
    /// How long to wait for the grant, if not for as long as it takes.
    pub wait: Option<Span>,
}

/// A listener and its session, whatever is held.
pub struct Holding<T> {
    pub app: App,
    pub session: SessionId,
    /// To change something in its name.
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

    /// It is granted (or not any more); the frame is another's to send.
    pub fn set_granted(&mut self, granted: bool) {
        self.granted = granted;
    }

    /// It is granted, and there is no more to say of it.
    pub fn acquired(&mut self, token: Revision, mode: Option<Mode>) {
        self.granted = true;
        let valid_for = self.valid_for();
        self.send(Frame::Acquired { token, mode, valid_for });
    }

    pub fn lost(&mut self, reason: impl Into<String>, detail: Option<String>) {
        self.send(Frame::Lost { reason: reason.into(), detail });
        self.finish();
    }

    /// Nothing is held any more.
    pub fn finish(&mut self) {
        self.app.renewals.forget(self.session);
        self.end();
    }

    fn end(&mut self) {
        self.keeping.end_by(Step::Abandon, false);
        self.ended = true;
    }
}

/// The stream.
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
    /// Hold what hangs on a session, at a place among the open streams.
    ///
    /// # Errors
    /// The log could not be told of the stream.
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
            // If it has ended, the first look says so.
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

    /// Renew only while this listener answers.
    pub fn set_listener(&mut self, listener: impl Listener + 'static) {
        self.pace.listener = Some(Box::new(listener));
    }

    /// The reader's, which from now on is good only as long as the session may be renewed.
    pub fn set_pass(&mut self, pass: Pass) {
        pass.keeps(self.holding.session);
        self.pass = Some(pass);
    }

    /// What is new, one thing at least; `None` at the end.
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
                    // A stream that always has something to look at is never woken by the time.
                    if !self.holding.ended && Instant::now() >= alarm {
                        self.alarm().await;
                    }
                }
                Woken::Time => self.alarm().await,
            }
        }
    }

    /// The wait has run out, or else it is time to renew.
    async fn alarm(&mut self) {
        if !self.holding.granted && self.holding.until.is_some_and(|end| Instant::now() >= end) {
            return self.timeout();
        }
        // Boxed, here and below: what happens once in a while shall not make every stream larger.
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
            // No frames meanwhile: TCP repeats them ever more rarely, and would be late to notice that the listener is back.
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
                // The leader knew of the end before this node did: catch up, so that history tells how it came.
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

    /// The claim was not granted in time, and goes with its session.
    fn timeout(&mut self) {
        self.holding.lost("timeout", None);
        self.holding.keeping.end_by(Step::Withdraw, true);
    }

    /// Whether to stay at a node that is cut off. Not every holder can go elsewhere, and the cut may be mended: so it is sent
    /// away only when half of its ttl is left.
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
