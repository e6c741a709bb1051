//! Applies the store's own operations: put, append, delete, get, and opening, updating and closing
//! sessions.

use minicbor::bytes::ByteVec;

use crate::apply::clone_record;
use crate::auth::Authorizer;
use crate::command::reply::{DeleteOutcome, Outcome, PutOutcome, Rejection};
use crate::command::{
    Append, Attach, Delete, DeleteRange, Operation, Precondition, Put, UpdateSession, appended_key,
};
use crate::entry_context::EntryContext;
use crate::etcd::EtcdCommand;
use crate::ids::{Key, ResourceType, Revision, SessionId};
use crate::limits::{DELETE_BATCH, LEGACY_BATCH, META_BYTES, NAME_BYTES, TRANSACTION_KEYS};
use crate::mvcc;
use crate::mvcc::record::{Cause, ContentType, KeyLifetime};
use crate::quota::Purpose;
use crate::session::{self, Session};
use crate::txn::RecordDraft;
use crate::validation::{
    check_bounds, check_existing_key, check_key, check_precondition, check_resource_type, check_value,
};

impl EntryContext<'_> {
    pub(crate) fn apply_operation(&mut self, operation: Operation) -> Result<Outcome, Rejection> {
        match operation {
            Operation::Put(put) => self.put(put),
            Operation::Append(append) => self.append(append),
            Operation::Delete(delete) => self.delete(delete),
            Operation::DeleteRange(range) => self.delete_range(&range),
            Operation::Get(key) => {
                check_existing_key(&key, self.txn.level())?;
                let record = clone_record(self.txn.get(&key));
                Ok(Outcome::Got(key, record))
            }
            Operation::OpenSession(open) => self.txn.open_session(&open).map(Outcome::Session),
            Operation::UpdateSession(update) => self.update_session(update),
            Operation::CloseSession(id) => Ok(self.close_sessions(&[id])?.pop().unwrap_or(Outcome::None)),
            Operation::Program(encoded) => {
                let outcome = self.program.apply(&mut self.txn, self.principal, &encoded)?;
                Ok(Outcome::Program(ByteVec::from(outcome)))
            }
            Operation::Etcd(transaction) if self.txn.state.level.etcd_commands() => {
                self.apply_etcd(EtcdCommand::Transact(*transaction))
            }
            Operation::Etcd(_) => Err(Rejection::Malformed),
        }
    }

    fn put(&mut self, mut put: Put) -> Result<Outcome, Rejection> {
        if !self.txn.level().key_deadlines() {
            put.deadline = None;
            put.keeps_value = None;
        }
        let Put { key, value, content_type, attach, precondition, return_previous, deadline, keeps_value } =
            put;

        check_key(&key)?;
        check_value(&value, &content_type)?;

        let (key, current) = self.txn.stored(key);
        check_precondition(&key, precondition, current.as_ref())?;
        let (value, content_type) = match (keeps_value, &current) {
            (Some(true), Some(current)) => (current.value.clone(), current.content_type.clone()),
            (Some(true), None) => return Err(Rejection::KeyNotFound(key)),
            (None | Some(false), _) => (value, content_type),
        };

        let kept = current.as_ref().map_or_default(|current| current.lifetime);
        let lifetime = match (deadline, &attach) {
            (Some(deadline), Attach::None) => KeyLifetime::Deadline(self.txn.resolve_deadline(deadline)?),
            (Some(deadline), Attach::Keep) if self.txn.level().default_deadlines() => match kept {
                KeyLifetime::Permanent => KeyLifetime::Deadline(self.txn.resolve_deadline(deadline)?),
                kept => kept,
            },
            (Some(_), _) => return Err(Rejection::Malformed),
            (None, Attach::Keep) => kept,
            (None, _) => self.txn.attach(&attach, kept.session())?.into(),
        };

        let before = current.as_ref().map_or(0, |current| mvcc::quota_size(&key, current.value.len()));
        let growth = mvcc::quota_size(&key, value.len()).saturating_sub(before);
        self.txn.check_quota(Purpose::Keys, usize::try_from(growth).unwrap_or(usize::MAX))?;

        let draft = RecordDraft { value, content_type, lifetime };
        let version = self.txn.write(key.clone(), draft, Cause::Command);
        let previous = if return_previous { clone_record(current.as_ref()) } else { None };
        let session = lifetime.session();
        let deadline = lifetime.deadline();
        Ok(Outcome::Put(PutOutcome { key, version, session, previous, deadline }))
    }

    fn append(&mut self, append: Append) -> Result<Outcome, Rejection> {
        let Append { directory, value, content_type, attach, deadline } = append;
        check_key(&directory)?;
        let key = appended_key(&directory, self.txn.revision());
        let precondition = Precondition::None;
        self.put(Put {
            key,
            value,
            content_type,
            attach,
            precondition,
            return_previous: false,
            deadline,
            keeps_value: None,
        })
    }

    fn delete(&mut self, delete: Delete) -> Result<Outcome, Rejection> {
        let Delete { key, precondition, return_previous } = delete;
        check_existing_key(&key, self.txn.level())?;
        let current = self.txn.get(&key).cloned();
        check_precondition(&key, precondition, current.as_ref())?;
        let deleted = u64::from(self.txn.delete(&key, Cause::Command));
        let previous = if return_previous { clone_record(current.as_ref()) } else { None };
        Ok(Outcome::Deleted(DeleteOutcome { deleted, more: false, previous }))
    }

    fn delete_range(&mut self, range: &DeleteRange) -> Result<Outcome, Rejection> {
        check_resource_type(&range.start)?;
        let is_legacy = !self.txn.level().small_delete_batches();
        let max = match self.delete_budget {
            _ if is_legacy => LEGACY_BATCH,
            Some(left) => left,
            None => DELETE_BATCH,
        };

        let span = self.txn.state.keys.range(mvcc::range_bounds(&range.start, range.end.as_ref()));
        let mut keys: Vec<Key> = span.map(|(key, _)| key).take(max + 1).cloned().collect();
        let more = keys.len() > max;
        if let Some(left) = self.delete_budget.as_mut().filter(|_| !is_legacy) {
            // No later entry continues a transaction's partial delete, so reject the whole transaction.
            *left = left.checked_sub(keys.len()).ok_or(Rejection::TooManyKeys(TRANSACTION_KEYS as u64))?;
        }

        keys.truncate(max);
        let mut deleted = 0;
        for key in &keys {
            let is_overdue =
                self.txn.take(key, Cause::Command).is_some_and(|it| it.is_overdue(self.txn.now()));
            deleted += u64::from(!is_overdue || !self.txn.level().expires_keys_on_use());
        }
        Ok(Outcome::Deleted(DeleteOutcome { deleted, more, previous: None }))
    }

    /// Applies a logged renewal. It ignores the quota, because it is small and a session that cannot renew would
    /// expire.
    fn update_session(&mut self, update: UpdateSession) -> Result<Outcome, Rejection> {
        let UpdateSession { id, progress, note, meta } = update;
        check_bounds("progress", progress.unwrap_or(0).into(), 0..=100)?;
        check_bounds("note", note.as_ref().map_or(0, |note| note.len()), 0..=NAME_BYTES)?;
        check_bounds("meta", meta.as_ref().map_or(0, |meta| meta.len()), 0..=META_BYTES)?;

        let session = self.txn.view().session(id).ok_or(Rejection::SessionExpired(id))?;
        let mut session = Session::clone(&session);
        let rights = self.txn.state.policy.rights(self.principal, self.txn.now());
        if rights.is_some_and(|it| {
            Authorizer::new(self.txn.view(), self.program, self.principal, it).adopts(&session)
        }) {
            session.owner = self.principal.clone();
        }

        session.generation += 1;
        // Any renewal shows that the session is alive. Only new progress or a new note shows that it has not stalled.
        session.suspect = None;
        if progress.is_some_and(|_| progress != session.progress)
            || note.as_ref().is_some_and(|_| note != session.note)
        {
            session.stalled = None;
            session.progressed_at = session.progressed_at.map(|_| self.txn.now());
        }

        session.progress = progress.or(session.progress);
        session.note = note.or(session.note);
        session.meta = meta.unwrap_or(session.meta);

        self.txn.put(session::key(id), session.encode(), ContentType::Binary, None);
        Ok(Outcome::Session(id))
    }
}

impl Operation {
    pub(crate) fn closed_session(&self) -> Option<SessionId> {
        match self {
            Self::CloseSession(id) => Some(*id),
            _ => None,
        }
    }

    /// Returns the key that the operation writes, if it names exactly one.
    fn written_key(&self, revision: Revision) -> Option<Key> {
        match self {
            Self::Put(put) => Some(put.key.clone()),
            Self::Append(append) => Some(appended_key(&append.directory, revision)),
            Self::Delete(delete) => Some(delete.key.clone()),
            Self::OpenSession(open) => Some(session::key(open.id)),
            Self::UpdateSession(update) => Some(session::key(update.id)),
            Self::CloseSession(id) => Some(session::key(*id)),
            Self::DeleteRange(_) | Self::Get(_) | Self::Program(_) | Self::Etcd(_) => None,
        }
    }
}

/// Rejects a list of operations that writes the same key twice, as etcd's transactions do.
pub(crate) fn check_no_duplicate_keys(operations: &[Operation], revision: Revision) -> Result<(), Rejection> {
    let mut keys: Vec<Key> =
        operations.iter().filter_map(|operation| operation.written_key(revision)).collect();
    keys.sort_unstable();
    if let Some(pair) = keys.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(Rejection::DuplicateKey(pair[0].clone()));
    }

    let ranges = operations.iter().filter_map(|operation| match operation {
        Operation::DeleteRange(range) => Some(range),
        _ => None,
    });
    let mut ranges: Vec<&DeleteRange> = ranges.collect();
    ranges.sort_unstable_by(|a, b| a.start.cmp(&b.start));

    let covers = |range: &DeleteRange, key: &Key| {
        range.start <= *key
            && range.end.as_ref().is_none_or(|end| key < end)
            && key.resource_type() == ResourceType::KV
    };
    for range in &ranges {
        if let Some(key) = keys.iter().find(|key| covers(range, key)) {
            return Err(Rejection::DuplicateKey(key.clone()));
        }
    }
    match ranges.windows(2).find(|pair| covers(pair[0], &pair[1].start)) {
        Some(pair) => Err(Rejection::DuplicateKey(pair[1].start.clone())),
        None => Ok(()),
    }
}
