//! Implements etcd leases as sessions whose records have revision 0 and are not part of any change.
//!
//! etcd clients rely on only key changes using revisions. So leases are in neither the history nor the state hash. The
//! checkpoint and the leader's expiry timers, which otherwise follow the history, learn about leases from this module.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use super::MAX_LEASE_TTL;
use crate::command::reply::Rejection;
use crate::command::{OpenSession, Principal};
use crate::ids::{Key, Millis, Revision, SessionId};
use crate::limits::TTL_MS;
use crate::mvcc::record::{Cause, ContentType, Event, Record};
use crate::mvcc::{self, KeyMap};
use crate::quota::Purpose;
use crate::session::{self, Session};
use crate::testing::injected_bug::InjectedBug;
use crate::txn::Txn;

/// The number of lease events that are buffered for the leader, which polls ten times per second.
const MAX_RECENT_EVENTS: usize = 16_384;

pub(super) fn grant(
    txn: &mut Txn<'_>,
    principal: &Principal,
    id: SessionId,
    ttl: Millis,
) -> Result<(), Rejection> {
    let nearest = ttl.0.clamp(*TTL_MS.start(), MAX_LEASE_TTL.0);
    if nearest != ttl.0 {
        return Err(Rejection::OutOfBounds { what: "ttl".into(), limit: nearest, actual: ttl.0 });
    }
    if id.0 == 0 || txn.view().session(id).is_some() {
        return Err(Rejection::SessionExists(id));
    }
    txn.check_session_limit()?;

    let session = Session::opened(&OpenSession::new(id, ttl), principal.clone(), txn.now(), false);
    // Clients choose lease IDs and can reuse them. Start the generation at the current time, so that a pending expiry
    // of an earlier lease with this ID does not match.
    let key = session::key(id);
    let value = Session { generation: txn.now().0, ..session }.encode();
    txn.check_quota(
        Purpose::Lease,
        usize::try_from(mvcc::quota_size(&key, value.len())).unwrap_or(usize::MAX),
    )?;

    let none = Revision(0);
    let content_type = ContentType::Binary;
    let row = Record {
        value,
        content_type,
        create_revision: none,
        mod_revision: none,
        version: 1,
        lifetime: crate::KeyLifetime::Permanent,
    };
    txn.insert(key, Arc::new(row));
    Ok(())
}

/// Recent changes to leases. This is not part of the replicated state.
#[derive(Default)]
pub(crate) struct LeaseEvents {
    unsaved: BTreeSet<Key>,
    /// The latest of the `count` events: the lease, and the cause if it ended or `None` if it was written.
    recent: VecDeque<(SessionId, Option<Cause>)>,
    count: u64,
}

impl LeaseEvents {
    /// Records the event and returns `true` if it concerns a lease.
    pub fn record_if_lease(&mut self, event: &Event) -> bool {
        if !event.record.as_ref().or(event.previous.as_ref()).is_some_and(|record| record.is_lease()) {
            return false;
        }
        self.unsaved.extend((!InjectedBug::LeaseNotSaved.is_on()).then(|| event.key.clone()));
        if self.recent.len() == MAX_RECENT_EVENTS {
            self.recent.pop_front();
        }
        self.recent
            .extend(session::id_of(&event.key).map(|id| (id, event.record.is_none().then_some(event.cause))));
        self.count += 1;
        true
    }

    /// Returns the current records of the leases that changed since the last call.
    pub fn take_rows(&mut self, keys: &KeyMap) -> Vec<(Key, Option<Arc<Record>>)> {
        let row = |key| {
            let record = keys.get(&key).cloned();
            (key, record)
        };
        std::mem::take(&mut self.unsaved).into_iter().map(row).collect()
    }

    pub fn after(&self, seen: u64) -> (u64, Option<impl Iterator<Item = (SessionId, bool)>>) {
        let new = self.count.checked_sub(seen).and_then(|new| usize::try_from(new).ok());
        let old = new.and_then(|new| self.recent.len().checked_sub(new));
        (self.count, old.map(|old| self.recent.range(old..).map(|(id, end)| (*id, end.is_none()))))
    }

    pub fn end_cause(&self, id: SessionId) -> Option<Cause> {
        self.recent.iter().rfind(|(other, _)| *other == id)?.1
    }
}
