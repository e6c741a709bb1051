//! Serializes locks and the results of lock operations.

use coracle_api::{self as api, Acquired, Granted, HoldFrame, Span};
use coracle_app::Done;
use coracle_app::lock::{Acquire, AcquireMany, Broken, Configured, Released, holder_of};
use coracle_recipes::lock::{Config, Hold, Place, Shown};
use coracle_store::{Millis, Revision};
use http::StatusCode;

use crate::door::message::Response;
use crate::forms::claims::Said;
use crate::forms::objects::Session;
use crate::say::frame::Frames;
use crate::say::{json, respond, wire};

fn holder(hold: &Hold) -> api::Holder {
    api::Holder {
        session: wire::session(hold.session),
        owner: wire::optional(&hold.owner),
        note: wire::optional(&hold.meta),
        token: hold.token.0,
        mode: wire::mode(hold.terms),
        since: api::Instant::from_unix_ms(hold.since.0),
        valid_for: None,
        count: hold.count,
        ordinal: Some(hold.ordinal),
        overdue: hold.overdue,
    }
}

fn waiter(place: &Place) -> api::Waiter {
    api::Waiter {
        session: wire::session(place.session),
        owner: wire::optional(&place.owner),
        note: wire::optional(&place.note),
        mode: wire::mode(place.terms),
        since: api::Instant::from_unix_ms(place.since.0),
        position: place.position,
    }
}

pub fn lock(name: &str, line: Shown) -> api::Lock {
    let Shown { holders, more_holders, waiters, waiting, config: configured, closed_until } = line;
    api::Lock {
        name: name.to_owned(),
        holders: holders.iter().map(holder).collect(),
        more_holders,
        waiters: waiters.iter().map(waiter).collect(),
        waiting: wire::rest(waiting, waiters.len()),
        config: configured.as_ref().map(config),
        closed_until: closed_until.map(|at| api::Instant::from_unix_ms(at.0)),
    }
}

/// Returns the holders' sessions, whose `valid_for` must be filled in.
pub fn holders(lock: &mut api::Lock) -> Vec<Session<'_>> {
    lock.holders.iter_mut().map(|holder| (holder.session, &mut holder.valid_for)).collect()
}

/// Converts a lock's configuration, omitting the settings that are zero.
fn config(config: &Config) -> api::LockConfig {
    let span = |time: Millis| (time.0 > 0).then(|| Span::from_millis_saturating(time.0));
    api::LockConfig {
        lock_delay: span(config.lock_delay),
        max_hold: span(config.max_hold),
        min_hold: span(config.min_hold),
    }
}

pub fn configured(name: &str, now: &Configured) -> api::Lock {
    let nothing = || api::Lock { name: name.to_owned(), ..api::Lock::default() };
    let lock = now.lock.clone().map_or_else(nothing, |line| lock(name, line));
    api::Lock { config: (now.config != Config::default()).then(|| config(&now.config)), ..lock }
}

pub fn released(done: &Done<Released>) -> api::Released {
    let (mut released_to, count) = match &done.outcome {
        Released::To(granted) => (granted.iter().map(|hold| wire::session(hold.session)).collect(), None),
        Released::StillHeld(hold) => (Vec::new(), Some(hold.count)),
    };
    // A session that waited for several locks appears once for each of them.
    released_to.dedup();
    api::Released { released_to, revision: done.revision.0, count }
}

pub fn broken(done: &Done<Broken>) -> api::Broken {
    let Broken { ended, more } = &done.outcome;
    api::Broken { broken: ended.iter().map(holder).collect(), more: *more, revision: done.revision.0 }
}

impl Said for Acquire {
    fn granted(revision: Revision, hold: &Hold, valid_for: Span) -> Response {
        let mut out = Vec::with_capacity(128);
        out.extend_from_slice(b"{\"session\":\"");
        out.extend_from_slice(hold.session.to_string().as_bytes());
        out.push(b'"');
        json::number_member(&mut out, "token", hold.token.0);
        json::member(&mut out, "valid_for");
        json::string(&mut out, &valid_for.to_string());
        json::member(&mut out, "mode");
        json::string(&mut out, wire::mode(hold.terms).as_str());
        json::number_member(&mut out, "ordinal", hold.ordinal);
        if hold.count > 1 {
            json::number_member(&mut out, "count", hold.count);
        }
        out.push(b'}');
        debug_assert!(serde_json::from_slice::<Acquired>(&out).is_ok());
        respond::json_bytes(StatusCode::OK, revision, out)
    }

    fn acquired(frames: &mut Frames, hold: &Hold, valid_for: Span) {
        let granted = Granted::new(wire::session(hold.session), hold.token.0, valid_for);
        let mode = Some(wire::mode(hold.terms));
        frames.object("acquired", &HoldFrame::Acquired(Granted { mode, ..granted }));
    }
}

impl Said for AcquireMany {
    fn granted(revision: Revision, holds: &Self::Grant, valid_for: Span) -> Response {
        let one = |(name, hold): &(Box<str>, Hold)| api::AcquiredOne {
            name: name.to_string(),
            token: hold.token.0,
            mode: wire::mode(hold.terms),
        };
        let (session, items) = (wire::session(holder_of(holds)), holds.iter().map(one).collect());
        respond::json(StatusCode::OK, revision, &api::AcquiredMany { session, valid_for, items })
    }

    /// All locks of one claim have the same fencing token.
    fn acquired(frames: &mut Frames, holds: &Self::Grant, valid_for: Span) {
        let token = holds.first().map_or(0, |(_, hold)| hold.token.0);
        let granted = Granted::new(wire::session(holder_of(holds)), token, valid_for);
        frames.object("acquired", &HoldFrame::Acquired(granted));
    }
}
