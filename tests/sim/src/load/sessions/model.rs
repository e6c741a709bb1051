//! Models the sessions of all workloads as two tables: the live sessions, and the owner of each key (S3, S4).

use std::collections::BTreeMap;
use std::time::Duration;

use coracle_store::command::OnExpire;
use coracle_store::{Cause, ResourceType, Session, session};

use crate::load::etcd::is_leased;
use crate::load_context::LoadContext;
use crate::trace::Time;
use crate::verdict::{Verdict, ensure};

pub fn check(load_context: &LoadContext) -> Verdict {
    // Each live session, with the time of the last entry that opened or renewed it.
    let mut living = BTreeMap::<_, (Session, Time)>::new();
    let mut owners = BTreeMap::new();
    for (entry, change) in load_context.ledger().changes() {
        let at = change.revision;
        let mut ended = BTreeMap::new();
        for event in &change.events {
            let Some(id) = session::id_of(&event.key) else { continue };
            if let Some(record) = &event.record {
                let session = Session::decode(&record.value).expect("the store wrote it");
                if living.get(&id).is_none_or(|(was, _)| was.generation != session.generation) {
                    living.insert(id, (session, entry.at));
                }
            } else if let Some((session, renewed)) = living.remove(&id) {
                let has_expired = event.cause == Cause::SessionExpired;
                let is_early = has_expired && entry.at < renewed + Duration::from_millis(session.ttl.0);
                ensure!(
                    !is_early,
                    "S4",
                    session.name,
                    "session {id} was renewed at {renewed:?}, but expired too early at {:?}",
                    entry.at
                );
                load_context.count(if has_expired { "sessions: expired" } else { "sessions: closed" });
                ended.insert(id, session.on_expire);
            }
        }

        for event in change.events.iter().filter(|event| !is_leased(&event.key)) {
            let key = &event.key;
            let owner = owners.remove(&event.key);
            if key.resource_type() == ResourceType::KV && event.cause != Cause::Command {
                let done = if event.record.is_some() { OnExpire::Release } else { OnExpire::Delete };
                let due = owner.and_then(|owner| ended.get(&owner));
                ensure!(
                    due == Some(&done),
                    "S3",
                    "",
                    "revision {at} applied {done:?} to {key:?}, expected {due:?}"
                );
                load_context.count("sessions: attached keys deleted or released");
            }
            owners.extend(event.record.as_ref().and_then(|record| Some((key.clone(), record.session()?))));
        }

        for (key, owner) in &owners {
            ensure!(
                living.contains_key(owner),
                "S3",
                "",
                "at revision {at} {key:?} belongs to {owner}, which has ended"
            );
        }
    }
    Ok(())
}
