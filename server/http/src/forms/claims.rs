//! ① ⑦ Claims: what all of them may ask for, and how they are answered. The same for every kind of line.

use coracle_api::{self as api, Span};
use coracle_app::claim::{Claim, Claimed, Patience, Renewed, Standing};
use coracle_app::hold::Hold;
use coracle_app::{App, Done};
use coracle_store::{Attach, Revision, SessionId, Timestamp, limits};
use http::StatusCode;

use crate::ask::call::{Call, check_name};
use crate::ask::ephemeral::{Ephemeral, ephemeral};
use crate::door::message::Response;
use crate::forms::holds;
use crate::forms::objects::NAME;
use crate::say::frame::Frames;
use crate::say::problem::{Answer, bad_query};
use crate::say::{respond, wire};

/// What HTTP answers to a kind of claim.
pub trait Said: Claim {
    /// The answer with the grant, from a state at a revision.
    fn granted(revision: Revision, grant: &Self::Grant, valid_for: Span) -> Response;

    /// The frame of a stream whose claim was granted.
    fn acquired(frames: &mut Frames, grant: &Self::Grant, valid_for: Span);

    /// The 202: the place is kept.
    fn kept(_: &App, revision: Revision, _: &Self::Place, standing: Standing, valid_for: Span) -> Response {
        respond::json(StatusCode::ACCEPTED, revision, &waiting(standing, valid_for))
    }
}

/// A place that is kept, as JSON.
fn waiting(standing: Standing, valid_for: Span) -> api::Waiting {
    let Standing { session, position, blockers, closed_until } = standing;
    let blockers = blockers.iter().map(wire::blocker).collect();
    let closed_until = closed_until.map(|Timestamp(at)| api::Instant::from_unix_ms(at));
    api::Waiting { session: wire::session(session), position, valid_for, blockers, closed_until }
}

/// What every claim may ask for.
pub struct Asked {
    patience: Patience,
    hold: Option<Hold>,
}

impl Asked {
    /// The parameters `wait`, `keep`, `session`, `ttl`, `hold`, `on_disconnect`: one of `session`, `ttl` and `hold=true`
    /// is required.
    ///
    /// # Errors
    /// Those of the parameters.
    pub fn of(call: &mut Call) -> Answer<Self> {
        let Self { patience, .. } = Self::without_session(call)?;
        let Some(Ephemeral { attach, private, hold }) = ephemeral(call)? else {
            return Err(bad_query("session", "one of session, ttl and hold=true is required"));
        };
        if patience.keep && hold.is_some() {
            return Err(bad_query("keep", "not together with hold: the connection keeps the place"));
        }
        Ok(Self { patience: Patience { attach, private, ..patience }, hold })
    }

    /// Only `wait` and `keep`, for a claim that lives without a session.
    ///
    /// # Errors
    /// Those of the parameters.
    pub fn without_session(call: &mut Call) -> Answer<Self> {
        let (wait, keep) = (call.wait()?, call.query.flag("keep")?.unwrap_or(false));
        Ok(Self { patience: Patience { attach: Attach::None, private: None, wait, keep }, hold: None })
    }

    /// What the claim lives with.
    pub fn attach(&self) -> Attach {
        self.patience.attach.clone()
    }

    /// Whether the claim shall join the line if it is not granted at once.
    pub fn waits(&self) -> bool {
        let Patience { keep, wait, .. } = self.patience;
        keep || wait.map_or(self.hold.is_some(), |wait| !wait.is_zero())
    }
}

/// Make a claim, and answer it when that can be done.
///
/// # Errors
/// The problem of a claim that is not granted, and all that can go wrong.
pub async fn answer<C: Said>(mut call: Call, asked: Asked, body: &[u8], claim: C) -> Answer {
    let Asked { patience, hold } = asked;
    let name = call.claim(patience.private.is_none())?;
    let opening = hold.map(|hold| holds::opening(&mut call, hold)).transpose()?;
    let caller = call.caller(body)?;
    let app = call.edge.app.clone();
    if let Some(opening) = opening {
        let stream = app.hold(caller, opening.hold, &patience, opening.place, claim).await?;
        let told = |frames: &mut Frames, (grant, valid_for): (C::Grant, Span)| {
            C::acquired(frames, &grant, valid_for);
        };
        return Ok(holds::response(opening.reader, stream.revision, stream.outcome, told));
    }
    let soon = app.claim(caller, patience, claim).await?;
    Ok(respond::soon(soon, move |done: Done<Claimed<C>>| {
        let Done { revision, replayed, outcome } = done;
        let (response, valid) = match outcome {
            Claimed::Granted(grant, valid) => (C::granted(revision, &grant, valid.valid_for), valid),
            Claimed::Kept(place, standing, valid) => {
                (C::kept(&app, revision, &place, standing, valid.valid_for), valid)
            }
        };
        respond::named(respond::waited(respond::replayed(response, replayed), valid.waited), name)
    }))
}

/// Which claim is meant: the name in the path, `session=` and, if the caller knows it, `token=`.
pub fn named(call: &mut Call) -> Answer<(Box<str>, SessionId, Option<Revision>)> {
    let (name, session) = (call.name(NAME)?.into(), call.session("session")?);
    Ok((name, session, call.query.number("token", 1..=u64::MAX)?.map(Revision)))
}

/// `owner=`, for people.
pub fn owner(call: &mut Call) -> Answer<Box<str>> {
    let owner = call.query.text("owner")?.unwrap_or_default();
    if !owner.is_empty() {
        check_name(&owner).map_err(|detail| bad_query("owner", detail))?;
    }
    Ok(owner.into())
}

/// `note=`: what the claim says of itself to those who read the line.
pub fn note(call: &mut Call) -> Answer<Box<str>> {
    short(call, "note")
}

/// `reason=`, for those whose claims are broken.
pub fn reason(call: &mut Call) -> Answer<Box<str>> {
    short(call, "reason")
}

fn short(call: &mut Call, name: &'static str) -> Answer<Box<str>> {
    let text = call.query.text(name)?.unwrap_or_default();
    if text.len() > limits::NAME_BYTES {
        return Err(bad_query(name, format!("at most {} bytes", limits::NAME_BYTES)));
    }
    Ok(text.into())
}

/// The answer with a hold whose session is good for so long.
pub fn renewed(done: &Done<Renewed>) -> Response {
    let Renewed { token, valid_for } = done.outcome;
    let body = api::Renewed { valid_for, token: token.0 };
    respond::replayed(respond::json(StatusCode::OK, done.revision, &body), done.replayed)
}
