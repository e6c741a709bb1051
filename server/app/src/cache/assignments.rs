//! Assigns a group's slots to its members. Expensive assignments are computed once and cached for all readers.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use coracle_api::ErrorCode;
use coracle_raft::runtime;
use coracle_recipes::group;
use tokio::sync::OnceCell;

use crate::ApiError;

/// The number of cached assignments, meant for the groups that many clients watch.
const CACHE_SIZE: usize = 16;
/// Below this product of members and slots, an assignment is computed inline. Larger ones use a blocking thread.
const INLINE_LIMIT: u64 = 100_000;

/// The owner of each slot, as an index into the members.
pub type Owners = Arc<Vec<usize>>;

/// The most recent expensive assignments, the newest last.
#[derive(Default)]
pub struct AssignmentCache(Mutex<VecDeque<Arc<CachedAssignment>>>);

/// One assignment. It depends only on the member IDs and the number of slots.
struct CachedAssignment {
    ids: Vec<String>,
    slots: u64,
    owners: OnceCell<Owners>,
}

impl AssignmentCache {
    /// Returns the owner of each slot.
    ///
    /// # Errors
    /// The blocking task did not finish.
    pub async fn slot_owners(&self, ids: Vec<String>, slots: u64) -> Result<Owners, ApiError> {
        if ids.len() as u64 * slots < INLINE_LIMIT {
            return Ok(Arc::new(group::assign_slots(&ids, slots)));
        }
        let assignment = self.find(ids, slots);
        let compute = || {
            let assignment = assignment.clone();
            runtime::spawn_blocking(move || Arc::new(group::assign_slots(&assignment.ids, assignment.slots)))
        };
        let owners = assignment.owners.get_or_try_init(compute).await;
        owners.cloned().map_err(|_| {
            ApiError::new(ErrorCode::Internal, "the task that assigns the group's slots did not finish")
        })
    }

    fn find(&self, ids: Vec<String>, slots: u64) -> Arc<CachedAssignment> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(assignment) = known.iter().rev().find(|it| it.slots == slots && it.ids == ids) {
            return assignment.clone();
        }
        if known.len() == CACHE_SIZE {
            known.pop_front();
        }
        let assignment = Arc::new(CachedAssignment { ids, slots, owners: OnceCell::new() });
        known.push_back(assignment.clone());
        assignment
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn assignment_is_cached_for_the_same_members() {
        let cache = AssignmentCache::default();
        let ids = |many: usize| (0..many).map(|id| format!("worker-{id}")).collect::<Vec<_>>();
        let (one, other) =
            tokio::join!(cache.slot_owners(ids(100), 4_096), cache.slot_owners(ids(100), 4_096));
        let one = one.unwrap();
        let other = other.unwrap();
        assert!(Arc::ptr_eq(&one, &other), "computed once");
        assert_eq!(*one, group::assign_slots(&ids(100), 4_096));
        let more = cache.slot_owners(ids(101), 4_096).await.unwrap();
        assert_eq!(*more, group::assign_slots(&ids(101), 4_096));
        for slots in 0..2 * CACHE_SIZE as u64 {
            cache.slot_owners(ids(101), 2_000 + slots).await.unwrap();
        }
        assert_eq!(cache.0.lock().unwrap().len(), CACHE_SIZE);
    }
}
