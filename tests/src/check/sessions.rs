//! Checks rule S3: a session's keys are deleted in the revision in which it ends, and none is attached to it later.

use std::collections::{BTreeMap, BTreeSet};

use crate::event_log::{Event, EventLog};

pub fn check(log: &EventLog, wrong: &mut Vec<String>) {
    let mut attached: BTreeMap<&str, &str> = BTreeMap::new();
    let mut dead: BTreeSet<&str> = BTreeSet::new();
    for change in &log.changes {
        let at = change.revision;
        let ended = |event: &&Event| event.family == "sessions" && matches!(&*event.op, "expired" | "closed");
        for event in change.events.iter().filter(ended) {
            if !dead.insert(&event.name) {
                wrong.push(format!("S3: {} ended again at {at}", event.name));
            }
        }
        for event in change.events.iter().filter(|event| event.family == "kv") {
            match event.session.as_deref().filter(|_| event.op == "put") {
                Some(session) => attached.insert(&event.name, session),
                None => attached.remove(&*event.name),
            };
        }
        if change.events.iter().any(|event| event.family == "sessions" || event.op == "put") {
            let ghosts = attached.iter().filter(|(_, session)| dead.contains(*session));
            wrong.extend(ghosts.map(|(key, session)| {
                format!("S3: {key} is attached to ended session {session} at revision {at}")
            }));
            attached.retain(|_, session| !dead.contains(session));
        }
    }
}
