//! Serializes barriers and the results of entering one.

use coracle_api::{self as api, BarrierKind, HoldFrame, Span};
use coracle_app::App;
use coracle_app::barrier::{Entered, Entering, Place, Shown, missing};
use coracle_app::claim::Standing;
use coracle_recipes::barrier::{Config, Kind, Party, Passed};
use coracle_store::Revision;
use http::StatusCode;

use crate::door::message::Response;
use crate::forms::claims::Said;
use crate::say::frame::Frames;
use crate::say::problem::Refused;
use crate::say::{respond, wire};

pub fn barrier(name: &str, shown: Shown) -> api::Barrier {
    let Shown { barrier: it, present, missing, ttl } = shown;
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
        breaks: it.due.map(|due| api::Instant::from_unix_ms(due.0)),
        present: present.into_iter().map(party).collect(),
        missing,
        ttl: ttl.map(wire::span),
    }
}

fn party(party: Party) -> api::Party {
    api::Party {
        id: party.id,
        session: party.session.map(wire::session),
        since: api::Instant::from_unix_ms(party.since.0),
        inside: party.inside.is_some(),
    }
}

impl Said for Entering {
    fn granted(revision: Revision, entered: &Entered, valid_for: Span) -> Response {
        let Passed { id, generation, index, .. } = match &entered.passed {
            Ok(passed) => passed,
            Err(fault) => return Refused::from(fault.clone().at_revision(revision)).into_response(),
        };
        let is_inside = !valid_for.is_zero();
        let body = api::Entered {
            id: id.to_string(),
            generation: *generation,
            index: *index,
            session: is_inside.then(|| wire::session(entered.session)),
            valid_for: is_inside.then_some(valid_for),
        };
        respond::json(StatusCode::OK, revision, &body)
    }

    fn kept(app: &App, revision: Revision, at: &Place, _: Standing, valid_for: Span) -> Response {
        let Place { barrier, place } = at;
        let body = api::Entering {
            id: place.id.to_string(),
            session: place.session.map(wire::session),
            valid_for: place.session.map(|_| valid_for),
            generation: place.generation,
            position: place.position,
            waiting: place.waiting,
            parties: place.parties,
            missing: missing(app, barrier),
        };
        respond::json(StatusCode::ACCEPTED, revision, &body)
    }

    fn acquired(frames: &mut Frames, entered: &Entered, valid_for: Span) {
        match &entered.passed {
            Ok(Passed { id, generation, index, .. }) => {
                let granted = api::Granted::new(wire::session(entered.session), *generation, valid_for);
                let (id, index) = (Some(id.to_string()), *index);
                frames.object("acquired", &HoldFrame::Acquired(api::Granted { id, index, ..granted }));
            }
            Err(fault) => {
                let (reason, detail) = ("broken".to_owned(), Some(fault.detail.clone()));
                frames.object("lost", &HoldFrame::Lost { reason, detail });
            }
        }
    }
}
