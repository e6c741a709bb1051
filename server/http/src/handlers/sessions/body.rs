//! Serializes sessions and the results of renewing one.

use std::time::Duration;

use coracle_api::{HoldFrame, SessionState};
use coracle_app::calendar::instant;
use coracle_app::error::rejection::key_text;
use coracle_app::resources::session::{
    AttachedHold, AttachedWait, RenewedSession, SessionAttachments, SessionLoss, SessionLosses,
    SessionSnapshot, is_suspect,
};
use coracle_recipes::EventDescription;
use coracle_store::Session;
use coracle_store::command::OnExpire;

use crate::handlers::prelude::*;
use crate::response::frame::FrameBuffer;
use crate::response::{json, wire};

pub fn session(snapshot: SessionSnapshot) -> api::Session {
    let SessionSnapshot { session, create_revision, attached, valid_for } = snapshot;
    let SessionAttachments { holds, waits, items, keys } = attached;
    api::Session {
        id: wire::session(session.id),
        name: wire::optional(&session.name),
        owner: wire::optional(&session.owner.0),
        state: state(&session, valid_for),
        ttl: Span::from_millis_saturating(session.ttl.0),
        valid_for: valid_for.map(Span::from),
        on_expire: match session.on_expire {
            OnExpire::Delete => api::OnExpire::Delete,
            OnExpire::Release => api::OnExpire::Release,
        },
        lock_delay: session.lock_delay.map(|delay| Span::from_millis_saturating(delay.0)),
        stall_after: session.stall_after.map(|after| Span::from_millis_saturating(after.0)),
        stalled_since: session.stalled.map(instant),
        meta: serde_json::from_str(&session.meta).unwrap_or_default(),
        progress: wire::progress(&session),
        created: Some(instant(session.opened)),
        create_revision: create_revision.0,
        holds: holds.into_iter().map(hold).collect(),
        waits: waits.into_iter().map(wait).collect(),
        items: items.into_iter().map(item).collect(),
        keys: keys.iter().map(key_text).collect(),
    }
}

/// An estimate of the bytes of [`session`] as JSON.
pub fn size(SessionSnapshot { session, attached, .. }: &SessionSnapshot) -> usize {
    const FIELDS: usize = 64;
    let SessionAttachments { holds, waits, items, keys } = attached;
    let objects = holds.iter().map(|it| &it.what).chain(waits.iter().map(|it| &it.what)).chain(items);
    let objects = objects.map(|it| FIELDS + it.name.len() + it.item.as_ref().map_or(0, String::len));
    session.meta.len() + objects.chain(keys.iter().map(|key| key.as_bytes().len() + 2)).sum::<usize>()
}

fn state(session: &Session, valid_for: Option<Duration>) -> SessionState {
    if is_suspect(session, valid_for) {
        SessionState::Suspect
    } else if session.stalled.is_some() {
        SessionState::Stalled
    } else {
        SessionState::Active
    }
}

fn hold(
    AttachedHold { what: EventDescription { family, name, token, .. }, mode }: AttachedHold,
) -> api::Hold {
    let family = family.to_owned();
    let token = token.map_or(0, |token| token.0);
    api::Hold { family, name, token, mode: mode.map(wire::mode) }
}

fn wait(AttachedWait { what, position, .. }: AttachedWait) -> api::Wait {
    api::Wait { family: what.family.to_owned(), name: what.name, position }
}

fn item(EventDescription { family, op, name, item, .. }: EventDescription) -> api::Attached {
    api::Attached { family: family.to_owned(), name, item, state: op.to_owned() }
}

pub fn released(EventDescription { family, name, item, token, .. }: EventDescription) -> api::Claim {
    api::Claim { family: family.to_owned(), name, item, token: token.map(|token| token.0) }
}

fn lost(SessionLoss { what, reason, revision }: SessionLoss) -> api::Lost {
    let EventDescription { family, name, item, token, .. } = what;
    let family = family.to_owned();
    let token = token.map(|token| token.0);
    api::Lost { family, name, item, token, reason: reason.to_owned(), revision: revision.0 }
}

/// Writes the `taken` frame, which reports that the session has lost something.
pub fn taken(frames: &mut FrameBuffer, taken: SessionLoss) {
    frames.object("taken", &HoldFrame::Taken(lost(taken)));
}

pub fn renewed(renewed: RenewedSession) -> Reply<api::SessionRenewed> {
    let RenewedSession { valid_for, holds, is_stalled, lost: losses, is_recorded } = renewed;
    let SessionLosses { after, revision, items } = losses;

    let mut out = Vec::with_capacity(128);
    out.extend_from_slice(b"{\"valid_for\":");
    json::string(&mut out, &Span::from(valid_for).to_string());
    json::list_field(&mut out, "holds", holds.into_iter().map(hold));
    if is_stalled {
        out.extend_from_slice(b",\"stalled\":true");
    }
    json::list_field(&mut out, "lost", items.into_iter().map(lost));
    json::number_field(&mut out, "lost_after", after.0);
    json::number_field(&mut out, "revision", revision.0);
    out.push(b'}');
    debug_assert!(serde_json::from_slice::<api::SessionRenewed>(&out).is_ok());
    Reply::hand_written(revision, out).accepted_if(!is_recorded)
}
