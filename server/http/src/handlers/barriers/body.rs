//! Serializes barriers and the results of entering one.

use coracle_api::{BarrierKind, HoldFrame};
use coracle_app::App;
use coracle_app::calendar::instant;
use coracle_app::claim::WaitPosition;
use coracle_app::resources::barrier::{
    BarrierClaim, BarrierEntered, BarrierSnapshot, BarrierWaiter, missing,
};
use coracle_recipes::barrier::{BarrierPassage, Config, Kind, Party};

use crate::handlers::prelude::*;
use crate::handlers::shared::claims::{ClaimResponse, QueuedBody};
use crate::response::wire;

pub fn barrier(name: &str, snapshot: BarrierSnapshot) -> api::Barrier {
    let BarrierSnapshot { barrier: it, present, missing, ttl } = snapshot;
    let Config { kind, parties, exact, timeout } = it.config;
    api::Barrier {
        name: name.to_owned(),
        kind: match kind {
            Kind::Gate => BarrierKind::Gate,
            Kind::Cyclic => BarrierKind::Cyclic,
            Kind::Double => BarrierKind::Double,
        },
        open: (kind == Kind::Gate).then_some(it.open),
        parties: (kind != Kind::Gate).then_some(parties),
        exact: (kind == Kind::Double).then_some(exact),
        timeout: timeout.map(wire::span),
        generation: it.generation,
        waiting: it.waiting,
        inside: it.inside,
        leaving: it.leaving,
        breaks: it.due.map(instant),
        present: present.into_iter().map(party).collect(),
        missing,
        ttl: ttl.map(wire::span),
    }
}

fn party(party: Party) -> api::Party {
    api::Party {
        id: party.id,
        session: party.session.map(wire::session),
        since: instant(party.since),
        inside: party.inside.is_some(),
    }
}

impl ClaimResponse for BarrierClaim {
    type Granted = api::Entered;
    type Queued = api::Entering;

    fn granted(revision: Revision, entered: &BarrierEntered, valid_for: Span) -> Reply<Self::Granted> {
        let BarrierPassage { id, generation, index, .. } = match &entered.passed {
            Ok(passed) => passed,
            Err(error) => return Reply::failed(error.clone().at_revision(revision).into()),
        };
        let is_inside = !valid_for.is_zero();
        let body = api::Entered {
            id: id.to_string(),
            generation: *generation,
            index: *index,
            session: is_inside.then(|| wire::session(entered.session)),
            valid_for: is_inside.then_some(valid_for),
        };
        Reply::read(revision, &body)
    }

    fn grant_frame(entered: &BarrierEntered, valid_for: Span) -> HoldFrame {
        match &entered.passed {
            Ok(BarrierPassage { id, generation, index, .. }) => {
                let granted = api::Granted::new(wire::session(entered.session), *generation, valid_for);
                let id = Some(id.to_string());
                let index = *index;
                HoldFrame::Acquired(api::Granted { id, index, ..granted })
            }
            Err(error) => HoldFrame::Lost { reason: "broken".to_owned(), detail: Some(error.detail.clone()) },
        }
    }
}

impl QueuedBody<BarrierClaim> for api::Entering {
    fn new(app: &App, waiter: &BarrierWaiter, _: WaitPosition, valid_for: Span) -> Self {
        let BarrierWaiter { barrier, place } = waiter;
        Self {
            id: place.id.to_string(),
            session: place.session.map(wire::session),
            valid_for: place.session.map(|_| valid_for),
            generation: place.generation,
            position: place.position,
            waiting: place.waiting,
            parties: place.parties,
            missing: missing(app, barrier),
        }
    }
}
