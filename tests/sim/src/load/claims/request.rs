//! One request for a claim: its options, how a node serves it, and the node's responses.

use std::cell::{Cell, OnceCell, RefCell};
use std::fmt;
use std::rc::Rc;

use coracle_api::{Effect, Span};
use coracle_app::claim::{Claim, Claimed, Patience};
use coracle_app::hold::{Frame, Hold};
use coracle_app::{App, Caller, Fault};
use coracle_store::command::OpenSession;
use coracle_store::{Attach, ClaimId, Idempotency, Millis, Revision, SessionId};

use super::TTL;
use crate::client::{Client, Out, awaited};
use crate::story::{self, Time};

/// The parameters that all requests of one claim have.
#[derive(Clone)]
pub struct Manner {
    /// Without one, each request brings a private session with the ttl.
    pub session: Option<SessionId>,
    pub claim: ClaimId,
    pub key: Option<Idempotency>,
    pub hold: Option<Hold>,
    pub keep: bool,
    pub wait: Span,
    ttl: Span,
}

impl Manner {
    pub fn draw(client: &Client, session: Option<(SessionId, ClaimId)>, has_line: bool) -> Self {
        let dice = &client.dice;
        let ttl = dice.millis(1000..=TTL).into();
        let is_held = has_line && session.is_none() && dice.chance(0.5);
        Self {
            session: session.map(|(id, _)| id),
            claim: session.map_or(ClaimId::UNNAMED, |(_, claim)| claim),
            key: dice.chance(0.6).then(|| client.key()),
            hold: is_held.then(|| Hold { ttl, expire_at_once: dice.chance(0.7) }),
            keep: has_line && !is_held && dice.chance(0.25),
            wait: dice.millis(0..=dice.pick(&[0, 300, 2000, 4000, 4000])).into(),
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

impl fmt::Display for Manner {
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
    pub words: RefCell<Vec<Word>>,
    /// When the node finished the request, unless the request was dropped first.
    pub end: OnceCell<(Time, Result<(), Fault>)>,
}

/// A node's report that a session holds a grant or is waiting.
#[derive(Clone, Copy)]
pub struct Word {
    pub at: Time,
    pub session: SessionId,
    /// The fencing token, or `None` while waiting. For several locks, the first lock's token.
    pub token: Option<Revision>,
    /// The end of its `valid_for`.
    pub until: Time,
}

impl fmt::Debug for Word {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = self.token.map_or("a place".into(), |token| format!("grant {token}"));
        write!(f, "\"{} has {what} from {:?} to {:?}\"", self.session, self.at, self.until)
    }
}

impl Request {
    pub fn new(session: SessionId) -> Self {
        let (closed, words, end) = Default::default();
        Self { session, sent: story::now(), closed, words, end }
    }

    /// The reports sent while the client was connected.
    pub fn heard(&self) -> Vec<Word> {
        self.words.borrow().iter().copied().filter(|word| word.at < self.closed.get()).collect()
    }

    /// The error, if the node reported that the request had no effect.
    pub fn refusal(&self) -> Option<(Time, &Fault)> {
        let (at, end) = self.end.get()?;
        Some((*at, end.as_ref().err().filter(|fault| fault.effect == Effect::None)?))
    }
}

/// A request inside a node.
pub struct Serving {
    pub app: App,
    pub caller: Caller,
    pub patience: Patience,
    /// Whether the request joins the wait queue.
    pub waits: bool,
    pub received: Time,
    hold: Option<Hold>,
    request: Rc<Request>,
    out: Out<Word>,
}

impl Serving {
    pub(super) fn new(
        app: App,
        caller: Caller,
        manner: Manner,
        request: Rc<Request>,
        out: Out<Word>,
    ) -> Self {
        let Manner { session, claim, key, hold, keep, wait, ttl } = manner;
        let attach = match session {
            Some(id) => Attach::Session(id),
            None => Attach::Private(OpenSession::new(request.session, Millis(ttl.as_millis()))),
        };
        let private = session.is_none().then_some((request.session, ttl));
        let patience = Patience { attach, private, wait: Some(wait), keep };
        let (caller, waits) = (Caller { idempotency: key, claim, ..caller }, keep || !wait.is_zero());
        Self { app, caller, patience, waits, received: story::now(), hold, request, out }
    }

    pub fn say(&self, session: SessionId, token: Option<Revision>, until: Time) {
        let word = Word { at: story::now(), session, token, until };
        self.request.words.borrow_mut().push(word);
        self.out.say(word);
    }

    /// Makes a claim that can wait. `read` extracts the session and the token from its grant.
    pub async fn claim<C: Claim>(
        self,
        claim: C,
        read: impl Fn(C::Grant) -> Result<(SessionId, Revision), Fault>,
    ) -> Result<(), Fault> {
        let (app, caller, patience) = (&self.app, self.caller.clone(), self.patience.clone());
        let Some(hold) = self.hold else {
            let (session, token, valid) = match awaited(app.claim(caller, patience, claim).await?)
                .await?
                .outcome
            {
                Claimed::Granted(grant, valid) => read(grant).map(|(id, token)| (id, Some(token), valid))?,
                Claimed::Kept(_, standing, valid) => (standing.session, None, valid),
            };
            self.say(session, token, self.received + valid.waited + valid.valid_for.as_duration());
            return Ok(());
        };
        let mut stream = app.hold(caller, hold, &patience, app.open_stream()?, claim).await?.outcome;
        let mut token = None;
        while let Some(frames) = stream.next().await {
            for frame in frames {
                let valid_for = match frame {
                    Frame::Own((grant, valid_for)) => {
                        token = Some(read(grant)?.1);
                        valid_for
                    }
                    Frame::Held { valid_for } => valid_for,
                    _ => continue,
                };
                self.say(stream.session(), token, story::now() + valid_for.as_duration());
            }
        }
        Ok(())
    }
}
