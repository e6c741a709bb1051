//! Serializes locks and the results of lock operations.

use coracle_api::{Acquired, Granted, HoldFrame};
use coracle_app::calendar::instant;
use coracle_app::resources::lock::{LockClaim, LockConfigured, LockReleased, MultiLockClaim, holder_of};
use coracle_recipes::lock::{Config, Hold, LockDetails, LockPosition};

use crate::handlers::prelude::*;
use crate::handlers::shared::claims::ClaimResponse;
use crate::handlers::shared::objects::SessionValidityField;
use crate::response::{json, wire};

pub fn holder(hold: &Hold) -> api::Holder {
    api::Holder {
        session: wire::session(hold.session),
        owner: wire::optional(&hold.owner),
        note: wire::optional(&hold.meta),
        token: hold.token.0,
        mode: wire::mode(hold.terms),
        since: instant(hold.since),
        valid_for: None,
        count: hold.count,
        ordinal: Some(hold.ordinal),
        overdue: hold.overdue,
    }
}

fn waiter(place: &LockPosition) -> api::Waiter {
    api::Waiter {
        session: wire::session(place.session),
        owner: wire::optional(&place.owner),
        note: wire::optional(&place.note),
        mode: wire::mode(place.terms),
        since: instant(place.since),
        position: place.position,
    }
}

pub fn lock(name: &str, status: LockDetails) -> api::Lock {
    let LockDetails { holders, more_holders, waiters, waiting, config: configured, closed_until } = status;
    api::Lock {
        name: name.to_owned(),
        holders: holders.iter().map(holder).collect(),
        more_holders,
        waiters: waiters.iter().map(waiter).collect(),
        waiting: wire::total_if_truncated(waiting, waiters.len()),
        config: configured.as_ref().map(config),
        closed_until: closed_until.map(instant),
    }
}

/// Returns the holders' sessions, whose `valid_for` must be filled in.
pub fn holder_sessions(lock: &mut api::Lock) -> Vec<SessionValidityField<'_>> {
    lock.holders.iter_mut().map(|holder| (holder.session, &mut holder.valid_for)).collect()
}

/// Converts a lock's configuration, omitting the settings that are zero.
pub fn config(config: &Config) -> api::LockConfig {
    let span = |time: Millis| (time.0 > 0).then(|| wire::span(time));
    api::LockConfig {
        lock_delay: span(config.lock_delay),
        max_hold: span(config.max_hold),
        min_hold: span(config.min_hold),
    }
}

pub fn configured(name: &str, now: &LockConfigured) -> api::Lock {
    let nothing = || api::Lock { name: name.to_owned(), ..api::Lock::default() };
    let lock = now.lock.clone().map_or_else(nothing, |status| lock(name, status));
    api::Lock { config: (now.config != Config::default()).then(|| config(&now.config)), ..lock }
}

pub fn released(done: &AppReply<LockReleased>) -> api::Released {
    let (mut released_to, count) = match &done.outcome {
        LockReleased::Granted(granted) => {
            (granted.iter().map(|hold| wire::session(hold.session)).collect(), None)
        }
        LockReleased::StillHeld(hold) => (Vec::new(), Some(hold.count)),
    };
    // A session that waited for several locks appears once for each of them.
    released_to.dedup();
    api::Released { released_to, revision: done.revision.0, count }
}

impl ClaimResponse for LockClaim {
    type Granted = api::Acquired;
    type Queued = api::Waiting;

    fn granted(revision: Revision, hold: &Hold, valid_for: Span) -> Reply<Self::Granted> {
        let mut out = Vec::with_capacity(128);
        out.extend_from_slice(b"{\"session\":\"");
        out.extend_from_slice(hold.session.to_string().as_bytes());
        out.push(b'"');
        json::number_field(&mut out, "token", hold.token.0);
        json::field(&mut out, "valid_for");
        json::string(&mut out, &valid_for.to_string());
        json::field(&mut out, "mode");
        json::string(&mut out, wire::mode(hold.terms).as_str());
        json::number_field(&mut out, "ordinal", hold.ordinal);
        if hold.count > 1 {
            json::number_field(&mut out, "count", hold.count);
        }
        out.push(b'}');
        debug_assert!(serde_json::from_slice::<Acquired>(&out).is_ok());
        Reply::hand_written(revision, out)
    }

    fn grant_frame(hold: &Hold, valid_for: Span) -> HoldFrame {
        let granted = Granted::new(wire::session(hold.session), hold.token.0, valid_for);
        let mode = Some(wire::mode(hold.terms));
        HoldFrame::Acquired(Granted { mode, ..granted })
    }
}

impl ClaimResponse for MultiLockClaim {
    type Granted = api::AcquiredMany;
    type Queued = api::Waiting;

    fn granted(revision: Revision, holds: &Self::Grant, valid_for: Span) -> Reply<Self::Granted> {
        let one = |(name, hold): &(Box<str>, Hold)| api::AcquiredOne {
            name: name.to_string(),
            token: hold.token.0,
            mode: wire::mode(hold.terms),
        };
        let session = wire::session(holder_of(holds));
        let items = holds.iter().map(one).collect();
        Reply::read(revision, &api::AcquiredMany { session, valid_for, items })
    }

    /// All locks of one claim have the same fencing token.
    fn grant_frame(holds: &Self::Grant, valid_for: Span) -> HoldFrame {
        let token = holds.first().map_or(0, |(_, hold)| hold.token.0);
        HoldFrame::Acquired(Granted::new(wire::session(holder_of(holds)), token, valid_for))
    }
}
