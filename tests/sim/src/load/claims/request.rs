//! One request for a claim: its options, how a node serves it, and the node's responses.

use std::cell::{Cell, OnceCell, RefCell};
use std::fmt;
use std::rc::Rc;

use coracle_api::{Effect, Span};
use coracle_app::claim::{Claim, ClaimResult, WaitOptions};
use coracle_app::stream::hold::{HoldOptions, HoldStreamFrame};
use coracle_app::{ApiError, App, Caller};
use coracle_store::command::OpenSession;
use coracle_store::{Attach, ClaimId, IdempotencyKey, Millis, Revision, SessionId};

use super::TTL;
use tokio::time::Instant;

use crate::client::{Client, ResponseSender, awaited};
use crate::trace::{self, Time};
use crate::validity;

/// The parameters shared by all requests of one claim.
#[derive(Clone)]
pub struct RequestOptions {
    /// The session to use. If `None`, each request opens a private session with `ttl`.
    pub session: Option<SessionId>,
    pub claim: ClaimId,
    pub key: Option<IdempotencyKey>,
    pub hold: Option<HoldOptions>,
    pub keep: bool,
    pub wait: Span,
    ttl: Span,
}

impl RequestOptions {
    pub fn draw(client: &Client, session: Option<(SessionId, ClaimId)>, has_line: bool) -> Self {
        let rng = &client.rng;
        let ttl = rng.millis(1000..=TTL).into();
        let is_held = has_line && session.is_none() && rng.chance(0.5);
        Self {
            session: session.map(|(id, _)| id),
            claim: session.map_or(ClaimId::UNNAMED, |(_, claim)| claim),
            key: rng.chance(0.6).then(|| client.key()),
            hold: is_held.then(|| HoldOptions { ttl, expire_at_once: rng.chance(0.7) }),
            keep: has_line && !is_held && rng.chance(0.25),
            wait: rng.millis(0..=rng.pick(&[0, 300, 2000, 4000, 4000])).into(),
            ttl,
        }
    }

    pub fn is_named(&self) -> bool {
        self.claim != ClaimId::UNNAMED
    }

    /// Whether a repeated request refers to the same claim.
    pub fn can_repeat(&self) -> bool {
        self.session.is_some() || self.key.is_some()
    }

    pub fn ends_on_disconnect(&self) -> bool {
        self.hold.is_some_and(|hold| hold.expire_at_once)
    }
}

impl fmt::Display for RequestOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parameters = [
            self.session.is_none().then(|| format!("ttl={}", self.ttl)),
            self.is_named().then(|| format!("claim={:x}", self.claim.0)),
            self.key.as_ref().map(|it| format!("key={}", it.key)),
            self.hold.map(|_| "hold".into()),
            self.ends_on_disconnect().then(|| "on_disconnect=expire".into()),
            self.keep.then(|| "keep".into()),
        ];
        write!(f, "wait={}", self.wait)?;
        parameters.iter().flatten().try_for_each(|parameter| write!(f, " {parameter}"))
    }
}

/// A request as both ends of its connection saw it.
pub struct Request {
    /// The session that the request names or would open.
    pub session: SessionId,
    pub sent: Time,
    /// When the client disconnected.
    pub closed: Cell<Time>,
    /// The node's reports, whether or not the client received them.
    pub reports: RefCell<Vec<ClaimReport>>,
    /// When the node finished the request, unless the request was dropped first.
    pub end: OnceCell<(Time, Result<(), ApiError>)>,
}

/// A node's report that a session holds a grant or is waiting.
#[derive(Clone, Copy)]
pub struct ClaimReport {
    pub at: Time,
    pub session: SessionId,
    /// The fencing token, or `None` while waiting. For several locks, the first lock's token.
    pub token: Option<Revision>,
    /// When the reported `valid_for` ends.
    pub until: Time,
}

impl fmt::Debug for ClaimReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = self.token.map_or("a queue position".into(), |token| format!("grant {token}"));
        write!(f, "\"{} has {what} from {:?} to {:?}\"", self.session, self.at, self.until)
    }
}

impl Request {
    pub fn new(session: SessionId) -> Self {
        let (closed, words, end) = Default::default();
        Self { session, sent: trace::now(), closed, reports: words, end }
    }

    /// The reports sent while the client was connected.
    pub fn heard(&self) -> Vec<ClaimReport> {
        self.reports.borrow().iter().copied().filter(|word| word.at < self.closed.get()).collect()
    }

    /// The error, if the node reported that the request had no effect.
    pub fn rejection(&self) -> Option<(Time, &ApiError)> {
        let (at, end) = self.end.get()?;
        Some((*at, end.as_ref().err().filter(|fault| fault.effect == Effect::None)?))
    }
}

/// A request inside a node.
pub struct ServedRequest {
    pub app: App,
    pub caller: Caller,
    pub patience: WaitOptions,
    /// Whether the request joins the wait queue.
    pub waits: bool,
    pub received: Time,
    hold: Option<HoldOptions>,
    request: Rc<Request>,
    out: ResponseSender<ClaimReport>,
}

impl ServedRequest {
    pub(super) fn new(
        app: App,
        caller: Caller,
        manner: RequestOptions,
        request: Rc<Request>,
        out: ResponseSender<ClaimReport>,
    ) -> Self {
        let RequestOptions { session, claim, key, hold, keep, wait, ttl } = manner;
        let attach = match session {
            Some(id) => Attach::Session(id),
            None => Attach::Private(OpenSession::new(request.session, Millis(ttl.as_millis()))),
        };
        let private = session.is_none().then_some((request.session, ttl));
        let time_limit = WaitOptions { attach, private, wait: Some(wait), keep };
        let caller = Caller { idempotency: key, claim, ..caller };
        let waits = keep || !wait.is_zero();
        Self { app, caller, patience: time_limit, waits, received: trace::now(), hold, request, out }
    }

    pub fn report(&self, session: SessionId, token: Option<Revision>, until: Time) {
        validity::record("a claim", session, Instant::now(), until.saturating_sub(trace::now()));
        let word = ClaimReport { at: trace::now(), session, token, until };
        self.request.reports.borrow_mut().push(word);
        self.out.respond(word);
    }

    /// Makes a claim that can wait. `read` extracts the session and the token from its grant.
    pub async fn claim<C: Claim>(
        self,
        claim: C,
        read: impl Fn(C::Grant) -> Result<(SessionId, Revision), ApiError>,
    ) -> Result<(), ApiError> {
        let app = &self.app;
        let caller = self.caller.clone();
        let time_limit = self.patience.clone();
        let Some(hold) = self.hold else {
            let (session, token, valid) =
                match awaited(app.claim(caller, time_limit, claim).await?).await?.outcome {
                    ClaimResult::Granted(grant, valid) => {
                        read(grant).map(|(id, token)| (id, Some(token), valid))?
                    }
                    ClaimResult::Queued(_, standing, valid) => (standing.session, None, valid),
                };
            self.report(session, token, self.received + valid.waited + valid.valid_for.as_duration());
            return Ok(());
        };

        let mut stream = app.hold(caller, hold, &time_limit, app.admit_stream()?, claim).await?.outcome;
        let mut token = None;
        while let Some(frames) = stream.next().await {
            for frame in frames {
                let valid_for = match frame {
                    HoldStreamFrame::Resource((grant, valid_for)) => {
                        token = Some(read(grant)?.1);
                        valid_for
                    }
                    HoldStreamFrame::Held { valid_for } => valid_for,
                    _ => continue,
                };
                self.report(stream.session(), token, trace::now() + valid_for.as_duration());
            }
        }
        Ok(())
    }
}
