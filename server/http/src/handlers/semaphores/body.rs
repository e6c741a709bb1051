//! Serializes semaphores and the results of semaphore operations.

use coracle_api::{Granted, HoldFrame};
use coracle_app::calendar::instant;
use coracle_app::resources::semaphore::SemaphoreClaim;
use coracle_recipes::semaphore::{Hold, SemaphoreDetails, SemaphorePosition};

use crate::handlers::prelude::*;
use crate::handlers::shared::claims::ClaimResponse;
use crate::handlers::shared::objects::SessionValidityField;
use crate::response::wire;

pub fn holder(hold: &Hold) -> api::PermitHolder {
    api::PermitHolder {
        session: wire::session(hold.session),
        owner: wire::optional(&hold.owner),
        note: wire::optional(&hold.meta),
        token: hold.token.0,
        permits: hold.terms.0,
        since: instant(hold.since),
        valid_for: None,
    }
}

fn waiter(place: &SemaphorePosition) -> api::PermitWaiter {
    api::PermitWaiter {
        session: wire::session(place.session),
        owner: wire::optional(&place.owner),
        note: wire::optional(&place.note),
        permits: place.terms.0,
        since: instant(place.since),
        position: place.position,
    }
}

pub fn semaphore(name: &str, status: SemaphoreDetails) -> api::Semaphore {
    let SemaphoreDetails { limit, free, holders, more_holders, waiters, waiting } = status;
    api::Semaphore {
        name: name.to_owned(),
        limit,
        free,
        holders: holders.iter().map(holder).collect(),
        more_holders,
        waiters: waiters.iter().map(waiter).collect(),
        waiting: wire::total_if_truncated(waiting, waiters.len()),
    }
}

/// Returns the holders' sessions, whose `valid_for` must be filled in.
pub fn holder_sessions(semaphore: &mut api::Semaphore) -> Vec<SessionValidityField<'_>> {
    semaphore.holders.iter_mut().map(|holder| (holder.session, &mut holder.valid_for)).collect()
}

impl ClaimResponse for SemaphoreClaim {
    type Granted = api::PermitsAcquired;
    type Queued = api::Waiting;

    fn granted(revision: Revision, grant: &Self::Grant, valid_for: Span) -> Reply<Self::Granted> {
        let hold = match grant {
            Ok(hold) => hold,
            Err(away) => return Reply::failed(away.error().at_revision(revision).into()),
        };
        let session = wire::session(hold.session);
        let token = hold.token.0;
        let permits = hold.terms.0;
        Reply::read(revision, &api::PermitsAcquired { session, token, valid_for, permits })
    }

    fn grant_frame(grant: &Self::Grant, valid_for: Span) -> HoldFrame {
        match grant {
            Ok(hold) => {
                HoldFrame::Acquired(Granted::new(wire::session(hold.session), hold.token.0, valid_for))
            }
            Err(away) => HoldFrame::Lost {
                reason: ErrorCode::LimitMismatch.to_string(),
                detail: Some(away.error().detail.clone()),
            },
        }
    }
}
