//! A naive model of the store. It copies all keys for each revision, and has no indexes and no rollback.

use std::collections::BTreeMap;

use coracle_store::command::reply::TransactionOutcome;
use coracle_store::command::{Comparison, DeleteRange};
use coracle_store::limits::{KEY_OVERHEAD, SESSION_OVERHEAD};
use coracle_store::session;
use coracle_store::{
    Action, Command, Condition, Key, Operation, Outcome, Principal, Record, Rejection, Reply, ResourceType,
    Revision, Session, SessionId, Settings, Timestamp,
};

use self::work::Work;
use crate::words::kv;

mod work;

pub type Keys = BTreeMap<Key, Record>;

pub struct Model {
    pub now: Timestamp,
    pub compacted: u64,
    pub settings: Settings,
    /// All keys at each revision.
    pub at: Vec<Keys>,
    pub times: Vec<Timestamp>,
    /// Stored replies. A test has too few entries for any to be evicted, however far the clock jumps.
    replies: BTreeMap<(Principal, Box<str>), (u64, Reply)>,
}

impl Model {
    pub fn new() -> Self {
        Self {
            now: Timestamp(0),
            compacted: 0,
            settings: Settings::default(),
            at: vec![Keys::new()],
            times: vec![Timestamp(0)],
            replies: BTreeMap::new(),
        }
    }

    pub fn revision(&self) -> Revision {
        Revision(self.at.len() as u64 - 1)
    }

    pub fn keys(&self) -> &Keys {
        self.at.last().expect("revision 0 at least")
    }

    /// When the next session stalls.
    pub fn due(&self) -> Option<Timestamp> {
        let ours = self.keys().iter().filter(|(key, _)| key.resource_type() == ResourceType::SESSION);
        ours.filter_map(|(_, record)| stalls_at(&Session::decode(&record.value).expect("a session"))).min()
    }

    pub fn apply(&mut self, time: Timestamp, command: &Command) -> Reply {
        self.now = self.now.max(time);
        let idempotency = command.idempotency.as_ref();
        let name = idempotency.map(|idempotency| (command.principal.clone(), idempotency.key.clone()));
        if let Some(idempotency) = idempotency
            && let Some(name) = &name
            && let Some((fingerprint, reply)) = self.replies.get(name)
        {
            if *fingerprint == idempotency.fingerprint {
                let mut reply = Reply { replayed: true, ..reply.clone() };
                if reply.revision.0 <= self.compacted {
                    reply.remove_values();
                }
                return reply;
            }
            let result = Err(Rejection::IdempotencyKeyReused);
            return Reply { revision: self.revision(), replayed: false, result };
        }
        let result = self.run(command);
        let reply = Reply { revision: self.revision(), replayed: false, result };
        let kept = matches!(
            reply.result,
            Ok(_)
                | Err(Rejection::SessionExpired(_)
                    | Rejection::SessionExists(_)
                    | Rejection::DuplicateKey(_))
        );
        if let Some(idempotency) = idempotency
            && let Some(name) = name
            && kept
        {
            self.replies.insert(name, (idempotency.fingerprint, reply.clone()));
        }
        reply
    }

    fn run(&mut self, command: &Command) -> Result<Outcome, Rejection> {
        for (position, guard) in (0..).zip(&command.guards) {
            if !holds(self.keys(), guard) {
                return Err(Rejection::GuardFailed(position));
            }
        }
        let mut work = Work {
            keys: self.keys().clone(),
            revision: self.revision().next(),
            now: self.now,
            quota: self.settings.quota_bytes,
            lacks_room: false,
            who: command.principal.clone(),
        };
        let outcome = match &command.action {
            Action::Noop | Action::RaiseLevel(_) | Action::SetIncarnation(_) | Action::BeginEpoch(_) => {
                Outcome::None
            }
            Action::Claim(_)
            | Action::CorrectClocks(_)
            | Action::CountDown(_)
            | Action::Combined(_)
            | Action::Etcd(_)
            | Action::Auth(_)
            | Action::Cleanup(_)
            | Action::WithCredential(..)
            | Action::Versions(_)
            | Action::WithComment(..) => unreachable!("they have models of their own"),
            Action::Advance => {
                let stalled: Vec<Session> =
                    work.sessions().filter(|s| stalls_at(s).is_some_and(|at| at <= work.now)).collect();
                for session in stalled {
                    work.write_session(&Session { stalled: Some(work.now), ..session });
                }
                Outcome::None
            }
            Action::MarkSuspect(missing, renewed) => {
                for doubt in missing {
                    let session = work.session(doubt.session).filter(|s| s.generation == doubt.generation);
                    if let Some(session) = session.filter(|s| !s.private && s.suspect.is_none()) {
                        work.write_session(&Session { suspect: Some(work.now), ..session });
                    }
                }
                for id in renewed {
                    if let Some(session) = work.session(*id).filter(|s| s.suspect.is_some()) {
                        work.write_session(&Session { suspect: None, ..session });
                    }
                }
                Outcome::None
            }
            Action::One(operation) => work.operate(operation)?,
            Action::Transaction(transaction) => {
                written_once(&transaction.then, work.revision)?;
                written_once(&transaction.otherwise, work.revision)?;
                let succeeded = transaction.conditions.iter().all(|condition| holds(self.keys(), condition));
                let results = work.all(if succeeded { &transaction.then } else { &transaction.otherwise })?;
                Outcome::Transaction(TransactionOutcome { succeeded, results })
            }
            Action::Expire(expiries) => {
                let mut dying: Vec<SessionId> = Vec::new();
                for expiry in expiries {
                    let alive = work.session(expiry.session);
                    if alive.is_some_and(|alive| alive.generation == expiry.generation)
                        && !dying.contains(&expiry.session)
                    {
                        dying.push(expiry.session);
                    }
                }
                work.end(&dying);
                Outcome::Expired(dying.len() as u64)
            }
            Action::Compact(target) => {
                self.compacted = self.compacted.max(target.0.min(self.revision().0));
                Outcome::Compacted(Revision(self.compacted))
            }
            Action::Configure(settings) => {
                self.settings = settings.clone();
                Outcome::None
            }
        };
        let idle: Vec<SessionId> =
            work.sessions().filter(|s| s.private && work.attached(s.id).is_empty()).map(|s| s.id).collect();
        for id in idle {
            work.keys.remove(&session::key(id));
        }
        let used = live_bytes(self.keys());
        if work.lacks_room && live_bytes(&work.keys) > used.max(work.quota) {
            return Err(Rejection::QuotaExceeded { used, quota: work.quota });
        }
        if work.keys != *self.keys() {
            self.at.push(work.keys);
            self.times.push(self.now);
        }
        Ok(outcome)
    }
}

/// Returns when a session will stall, if it can.
fn stalls_at(session: &Session) -> Option<Timestamp> {
    let moved = session.progressed_at?;
    let stall_limit = session.stall_after?;
    (session.stalled.is_none() && session.progress != Some(100)).then_some(Timestamp(moved.0 + stall_limit.0))
}

pub fn live_bytes(keys: &Keys) -> u64 {
    let sessions = keys.iter().filter(|(key, _)| key.resource_type() == ResourceType::SESSION);
    let indexes: usize = sessions.map(|(_, record)| SESSION_OVERHEAD + record.value.len()).sum();
    indexes as u64 + keys.iter().map(|(key, record)| size(key, record.value.len())).sum::<u64>()
}

fn size(key: &Key, value: usize) -> u64 {
    (key.as_bytes().len() + value + KEY_OVERHEAD) as u64
}

fn holds(keys: &Keys, condition: &Condition) -> bool {
    let compare = |actual: u64, comparison: &Comparison, than: u64| match comparison {
        Comparison::Equal => actual == than,
        Comparison::NotEqual => actual != than,
        Comparison::Less => actual < than,
        Comparison::Greater => actual > than,
    };
    match condition {
        Condition::Exists { key, exists } => keys.contains_key(key) == *exists,
        Condition::ModRevision { key, comparison: sign, than } => {
            compare(keys.get(key).map_or(0, |record| record.mod_revision.0), sign, than.0)
        }
        Condition::CreateRevision { key, comparison: sign, than } => {
            compare(keys.get(key).map_or(0, |record| record.create_revision.0), sign, than.0)
        }
        Condition::Version { key, comparison: sign, than } => {
            compare(keys.get(key).map_or(0, |record| record.version), sign, *than)
        }
        Condition::Value { key, comparison: sign, than } => keys.get(key).is_some_and(|record| match sign {
            Comparison::Equal => record.value == *than,
            Comparison::NotEqual => record.value != *than,
            Comparison::Less => record.value < *than,
            Comparison::Greater => record.value > *than,
        }),
        Condition::Alive(id) => keys.contains_key(&session::key(*id)),
        Condition::Program(_) => false,
    }
}

/// Checks that the key ranges that the operations declare to write do not overlap.
fn written_once(operations: &[Operation], revision: Revision) -> Result<(), Rejection> {
    let mut keys = Vec::new();
    let mut ranges = Vec::new();
    for operation in operations {
        match operation {
            Operation::Put(put) => keys.push(put.key.clone()),
            Operation::Append(append) => keys.push(appended(&append.directory, revision)),
            Operation::Delete(delete) => keys.push(delete.key.clone()),
            Operation::OpenSession(open) => keys.push(session::key(open.id)),
            Operation::UpdateSession(update) => keys.push(session::key(update.id)),
            Operation::CloseSession(id) => keys.push(session::key(*id)),
            Operation::DeleteRange(range) => ranges.push(range),
            Operation::Get(_) | Operation::Program(_) | Operation::Etcd(_) => {}
        }
    }
    keys.sort();
    if let Some(position) = (1..keys.len()).find(|position| keys[*position] == keys[position - 1]) {
        return Err(Rejection::DuplicateKey(keys[position].clone()));
    }
    ranges.sort_by(|a, b| a.start.cmp(&b.start));
    for range in &ranges {
        if let Some(key) = keys.iter().find(|key| inside(range, key)) {
            return Err(Rejection::DuplicateKey(key.clone()));
        }
    }
    for (first, second) in ranges.iter().zip(ranges.iter().skip(1)) {
        if inside(first, &second.start) {
            return Err(Rejection::DuplicateKey(second.start.clone()));
        }
    }
    Ok(())
}

fn inside(range: &DeleteRange, key: &Key) -> bool {
    key.resource_type() == ResourceType::KV
        && *key >= range.start
        && range.end.as_ref().is_none_or(|end| key < end)
}

fn appended(directory: &Key, revision: Revision) -> Key {
    kv(&format!("{}/{:020}", String::from_utf8_lossy(directory.name()), revision.0))
}
