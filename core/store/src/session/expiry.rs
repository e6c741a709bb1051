//! Ends sessions that expire or are closed.
//!
//! The keys of all sessions that end in one entry are removed before anything is granted to a waiter.

use std::sync::Arc;

use crate::command::reply::{Outcome, Rejection};
use crate::command::{Expiry, OnExpire};
use crate::entry_context::EntryContext;
use crate::ids::{Key, ResourceType, SessionId};
use crate::limits::{EXPIRE_BATCH, EXPIRE_KEYS, HOLDS, LEGACY_BATCH};
use crate::mvcc::record::{Cause, KeyLifetime, Record};
use crate::session::{self, Session};
use crate::testing::injected_bug::InjectedBug;
use crate::txn::RecordDraft;

impl EntryContext<'_> {
    /// Ends the sessions that still have the generation that the leader saw, and returns their number. One entry ends
    /// at most one batch. The remaining sessions stay alive until the leader proposes them again.
    pub(crate) fn expire_sessions(&mut self, expiries: &[Expiry]) -> u64 {
        let mut ending: Vec<Arc<Session>> = Vec::new();
        let max = if self.txn.level().small_delete_batches() { EXPIRE_KEYS } else { LEGACY_BATCH };
        let mut keys = 0;

        for expiry in expiries {
            let state = &*self.txn.state;
            let Some(session) = state.sessions.get(expiry.session) else { continue };
            // A renewal got in first, or the list names it twice.
            let is_renewed =
                session.generation != expiry.generation && !InjectedBug::ExpiryWithoutGeneration.is_on();
            if is_renewed || ending.iter().any(|other| other.id == session.id) {
                continue;
            }

            keys += state.sessions.attached(session.id).len();
            if ending.len() == EXPIRE_BATCH || (keys > max && !ending.is_empty()) {
                break;
            }
            ending.push(session.clone());
        }

        self.end_sessions(&ending, Cause::SessionExpired);
        ending.len() as u64
    }

    /// Closes the sessions together, and returns one outcome for each, in the same order.
    pub(crate) fn close_sessions(&mut self, ids: &[SessionId]) -> Result<Vec<Outcome>, Rejection> {
        let mut ending = Vec::with_capacity(ids.len());
        let mut outcomes = Vec::with_capacity(ids.len());
        for id in ids {
            let view = self.txn.view();
            ending.push(view.session(*id).ok_or(Rejection::SessionExpired(*id))?.into_owned());
            let mut held: Vec<Key> = view.attached(*id).cloned().collect();
            held.sort_by_key(|key| view.get(key).map(|record| record.mod_revision));
            // A lease can have any number of keys, so report only the most recent ones.
            held.drain(..held.len().saturating_sub(HOLDS));
            outcomes.push(Outcome::Closed(held));
        }
        self.end_sessions(&ending, Cause::SessionClosed);
        Ok(outcomes)
    }

    pub(crate) fn end_sessions(&mut self, ending: &[Arc<Session>], cause: Cause) {
        let mut gone: Vec<(Key, Arc<Record>)> = Vec::new();
        for session in ending {
            let attached: Vec<Key> = self.txn.view().attached(session.id).cloned().collect();
            for key in attached {
                let Some(record) = self.txn.get(&key).cloned() else { continue };
                if key.resource_type() != ResourceType::KV {
                    self.txn.delete(&key, cause);
                    gone.push((key, record));
                } else if session.on_expire == OnExpire::Release {
                    let Record { value, content_type, .. } = Record::clone(&record);
                    self.txn.write(
                        key,
                        RecordDraft { value, content_type, lifetime: KeyLifetime::Permanent },
                        cause,
                    );
                } else {
                    self.txn.delete(&key, cause);
                }
            }
        }

        for session in ending {
            self.txn.delete(&session::key(session.id), cause);
        }

        if !gone.is_empty() {
            self.program.released(&mut self.txn, &gone, cause);
        }
    }
}
