//! Checks that the derived state (counts, indexes and timers) agrees with the keys from which it is derived.
//!
//! The check reads every key, so a node never runs it. The golden tests, the property tests and the simulation do.

use std::fmt::{self, Debug, Display};

use crate::auth::{Policy, WaiterIndex};
use crate::deadline::DeadlineIndex;
use crate::mvcc::KeyMap;
use crate::program::Program;
use crate::session::SessionIndex;
use crate::store::{State, Store};
use crate::testing::work_counter;
use crate::versions::VersionPolicies;

/// Describes a derived value that disagrees with the primary data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokenInvariant(pub String);

impl Display for BrokenInvariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for BrokenInvariant {}

/// Compares a stored value with the one recomputed from the primary data.
///
/// # Errors
/// If they differ. `what` names the value in the error.
pub fn check_equal<T: PartialEq + Debug>(
    what: impl Display,
    stored: &T,
    recomputed: &T,
) -> Result<(), BrokenInvariant> {
    if stored == recomputed {
        return Ok(());
    }
    Err(BrokenInvariant(format!("{what} is wrong stored={stored:?} recomputed={recomputed:?}")))
}

impl Store {
    /// Recomputes the derived state of the store and its program. The cost is linear in the size of the store.
    ///
    /// # Errors
    /// The first value that differs from the stored one.
    pub fn check_invariants(&self) -> Result<(), BrokenInvariant> {
        work_counter::uncounted(|| {
            self.state.check_totals(&*self.program)?;
            self.state.check_indexes()?;
            self.program.check_invariants(self.view())
        })
    }
}

impl State {
    fn check_totals(&self, program: &dyn Program) -> Result<(), BrokenInvariant> {
        let stored = &self.keys;
        let mut rebuilt =
            KeyMap::build(stored.iter().map(|(key, record)| (key.clone(), record.clone())).collect());
        rebuilt.charge_as_of(self.level, program);

        let by_type = |keys: &KeyMap| keys.bytes_by_type().collect::<Vec<_>>();
        check_equal("the number of keys", &stored.len(), &stored.iter().count())?;
        check_equal("the number of plain keys", &stored.kv_count, &rebuilt.kv_count)?;
        check_equal("the number of live bytes", &stored.live_bytes, &rebuilt.live_bytes)?;
        check_equal("the number of bytes by resource type", &by_type(stored), &by_type(&rebuilt))?;
        check_equal("the sum of the row hashes", &stored.sum, &rebuilt.sum)
    }

    fn check_indexes(&self) -> Result<(), BrokenInvariant> {
        let mut deadlines = DeadlineIndex::default();
        let mut derived_timers = self.derived_timers.emptied();
        let mut accounts = self.accounts.emptied();
        let mut sessions = SessionIndex::default();
        let mut waiters = WaiterIndex::default();
        let mut version_policies = VersionPolicies::default();

        for (key, record) in self.keys.iter() {
            deadlines.on_key_changed(key, None, Some(record));
            derived_timers.on_key_changed(key, None, Some(record));
            accounts.on_key_changed(key, None, Some(record));
            sessions.on_key_changed(key, None, Some(record));
            waiters.on_key_changed(key, None, Some(record));
            version_policies.on_key_changed(key, Some(record));
            if let Some(id) = record.session().filter(|id| self.sessions.get(*id).is_none()) {
                return Err(BrokenInvariant(format!(
                    "a key is attached to an ended session key={key:?} session={id}"
                )));
            }
        }

        check_equal("the index of deadlines", &self.deadlines, &deadlines)?;
        check_equal("the derived timers", &self.derived_timers, &derived_timers)?;
        check_equal("the accounts", &self.accounts, &accounts)?;
        check_equal("the session index", &self.sessions, &sessions)?;
        check_equal("the index of waiter expiries", &self.waiters, &waiters)?;
        check_equal("the index of version policies", &self.version_policies, &version_policies)?;
        check_equal(
            "the number of bytes by role",
            &self.policy.bytes_by_role(),
            &Policy::build(&self.keys).bytes_by_role(),
        )
    }
}
