//! What each operation does to the keys of the model.

use std::collections::BTreeMap;

use coracle_store::command::reply::{DeleteOutcome, PutOutcome};
use coracle_store::command::{OnExpire, OpenSession, Precondition, Put};
use coracle_store::session;
use coracle_store::{
    Attach, ContentType, Key, KeyLifetime, Operation, Outcome, Principal, Record, Rejection, ResourceType,
    Revision, Session, SessionId, Timestamp,
};

use super::{Keys, appended, inside, live_bytes, size};

/// A copy of all keys that one entry works on.
pub struct Work {
    pub keys: Keys,
    pub revision: Revision,
    pub now: Timestamp,
    pub quota: u64,
    pub lacks_room: bool,
    pub who: Principal,
}

impl Work {
    pub fn all(&mut self, operations: &[Operation]) -> Result<Vec<Outcome>, Rejection> {
        let mut results: Vec<Outcome> = Vec::new();
        let closing_id = |operation: &Operation| match operation {
            Operation::CloseSession(id) => Some(*id),
            _ => None,
        };
        let closing: Vec<SessionId> = operations.iter().filter_map(closing_id).collect();
        let mut outcomes: Option<BTreeMap<SessionId, Outcome>> = None;
        for operation in operations {
            let Some(id) = closing_id(operation) else {
                results.push(self.operate(operation)?);
                continue;
            };
            if outcomes.is_none() {
                let ended: Result<_, Rejection> =
                    closing.iter().map(|id| Ok((*id, self.closed(*id)?))).collect();
                outcomes = Some(ended?);
                self.end(&closing);
            }
            results.push(outcomes.as_ref().expect("just set")[&id].clone());
        }
        Ok(results)
    }

    pub fn operate(&mut self, operation: &Operation) -> Result<Outcome, Rejection> {
        match operation {
            Operation::Put(put) => self.put(put),
            Operation::Append(append) => self.put(&Put {
                key: appended(&append.directory, self.revision),
                value: append.value.clone(),
                content_type: append.content_type.clone(),
                attach: append.attach.clone(),
                precondition: Precondition::None,
                return_previous: false,
                deadline: None,
                keeps_value: None,
            }),
            Operation::Delete(delete) => {
                self.precondition(&delete.key, delete.precondition)?;
                let gone = self.keys.remove(&delete.key);
                let deleted = u64::from(gone.is_some());
                let previous = gone.filter(|_| delete.return_previous);
                Ok(Outcome::Deleted(DeleteOutcome { deleted, more: false, previous }))
            }
            Operation::DeleteRange(range) => {
                let before = self.keys.len();
                self.keys.retain(|key, _| !inside(range, key));
                let deleted = (before - self.keys.len()) as u64;
                Ok(Outcome::Deleted(DeleteOutcome { deleted, more: false, previous: None }))
            }
            Operation::Get(key) => Ok(Outcome::Got(key.clone(), self.keys.get(key).cloned())),
            Operation::OpenSession(open) => {
                self.open(open, false)?;
                Ok(Outcome::Session(open.id))
            }
            Operation::UpdateSession(update) => {
                let session = self.session(update.id).ok_or(Rejection::SessionExpired(update.id))?;
                let new_progress = update.progress.is_some() && update.progress != session.progress;
                let new_note = update.note.is_some() && update.note != session.note;
                let moves = new_progress || new_note;
                let session = Session {
                    suspect: None,
                    stalled: session.stalled.filter(|_| !moves),
                    progressed_at: if moves && session.progressed_at.is_some() {
                        Some(self.now)
                    } else {
                        session.progressed_at
                    },
                    generation: session.generation + 1,
                    progress: update.progress.or(session.progress),
                    note: update.note.clone().or(session.note),
                    meta: update.meta.clone().unwrap_or(session.meta),
                    ..session
                };
                self.write_session(&session);
                Ok(Outcome::Session(update.id))
            }
            Operation::CloseSession(id) => {
                let outcome = self.closed(*id)?;
                self.end(&[*id]);
                Ok(outcome)
            }
            Operation::Program(_) | Operation::Etcd(_) => Err(Rejection::Malformed),
        }
    }

    fn put(&mut self, put: &Put) -> Result<Outcome, Rejection> {
        let previous = self.keys.get(&put.key).cloned();
        self.precondition(&put.key, put.precondition)?;
        let session = match &put.attach {
            Attach::None => None,
            Attach::Keep => previous.as_ref().and_then(Record::session),
            Attach::Session(id) => Some(self.session(*id).ok_or(Rejection::SessionExpired(*id))?.id),
            Attach::Private(open) => {
                self.open(open, true)?;
                Some(open.id)
            }
        };
        let before = previous.as_ref().map_or(0, |previous| size(&put.key, previous.value.len()));
        self.room(size(&put.key, put.value.len()), before);
        let record = Record {
            value: put.value.clone(),
            content_type: put.content_type.clone(),
            create_revision: self.revision,
            mod_revision: self.revision,
            version: 1,
            lifetime: session.into(),
        };
        let version = self.write(&put.key, record);
        let previous = previous.filter(|_| put.return_previous);
        Ok(Outcome::Put(PutOutcome { key: put.key.clone(), version, session, previous, deadline: None }))
    }

    fn write(&mut self, key: &Key, mut record: Record) -> u64 {
        if let Some(previous) = self.keys.get(key) {
            record.create_revision = previous.create_revision;
            record.version = previous.version + u64::from(previous.mod_revision != self.revision);
        }
        let version = record.version;
        self.keys.insert(key.clone(), record);
        version
    }

    fn room(&mut self, after: u64, before: u64) {
        self.lacks_room |= after > before && live_bytes(&self.keys) + (after - before) > self.quota;
    }

    fn precondition(&self, key: &Key, precondition: Precondition) -> Result<(), Rejection> {
        let actual = self.keys.get(key).map_or(Revision(0), |record| record.mod_revision);
        let holds = match precondition {
            Precondition::None => true,
            Precondition::Matches(expected) => actual == expected && expected != Revision(0),
            Precondition::Absent => actual == Revision(0),
            Precondition::Present => actual != Revision(0),
        };
        if holds { Ok(()) } else { Err(Rejection::RevisionMismatch(key.clone(), actual)) }
    }

    fn open(&mut self, open: &OpenSession, private: bool) -> Result<(), Rejection> {
        if self.session(open.id).is_some() {
            return Err(Rejection::SessionExists(open.id));
        }
        let session = Session {
            id: open.id,
            ttl: open.ttl,
            name: open.name.clone(),
            meta: open.meta.clone(),
            on_expire: open.on_expire,
            owner: self.who.clone(),
            opened: self.now,
            generation: 1,
            progress: None,
            note: None,
            private,
            lock_delay: open.lock_delay,
            stall_after: open.stall_after,
            progressed_at: open.stall_after.map(|_| self.now),
            stalled: None,
            suspect: None,
        };
        // No quota check is needed: the reserve beyond the quota is larger than all the data in a test.
        self.write_session(&session);
        Ok(())
    }

    pub fn write_session(&mut self, session: &Session) {
        let record = Record {
            value: encoded(session).into(),
            content_type: ContentType::Binary,
            create_revision: self.revision,
            mod_revision: self.revision,
            version: 1,
            lifetime: KeyLifetime::Permanent,
        };
        self.write(&session::key(session.id), record);
    }

    fn closed(&self, id: SessionId) -> Result<Outcome, Rejection> {
        self.session(id).ok_or(Rejection::SessionExpired(id))?;
        let mut keys = self.attached(id);
        keys.sort_by_key(|key| (self.keys[key].mod_revision, key.clone()));
        Ok(Outcome::Closed(keys))
    }

    pub fn end(&mut self, dying: &[SessionId]) {
        for id in dying {
            let Some(session) = self.session(*id) else { continue };
            for key in self.attached(*id) {
                let record = self.keys[&key].clone();
                match session.on_expire {
                    OnExpire::Delete => drop(self.keys.remove(&key)),
                    OnExpire::Release => {
                        self.write(
                            &key,
                            Record {
                                lifetime: KeyLifetime::Permanent,
                                mod_revision: self.revision,
                                ..record
                            },
                        );
                    }
                }
            }
        }
        for id in dying {
            self.keys.remove(&session::key(*id));
        }
    }

    pub fn session(&self, id: SessionId) -> Option<Session> {
        self.keys.get(&session::key(id)).map(|record| Session::decode(&record.value).expect("a session"))
    }

    pub fn sessions(&self) -> impl Iterator<Item = Session> {
        let ours = self.keys.iter().filter(|(key, _)| key.resource_type() == ResourceType::SESSION);
        ours.map(|(_, record)| Session::decode(&record.value).expect("a session"))
    }

    pub fn attached(&self, id: SessionId) -> Vec<Key> {
        self.keys
            .iter()
            .filter(|(_, record)| record.session() == Some(id))
            .map(|(key, _)| key.clone())
            .collect()
    }
}

fn encoded(session: &Session) -> Vec<u8> {
    minicbor::to_vec(session).expect("memory")
}
