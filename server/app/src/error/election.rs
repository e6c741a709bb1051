//! Converts the rejections of election operations into an [`ApiError`].

use coracle_api::ErrorCode;
use coracle_recipes::election::{Leader, Rejection};

use super::claim::{Blocker, blocker_name, stale_token, wait_queue_full};
use crate::ApiError;

/// Converts an election rejection into an API error.
pub fn rejection_error(rejection: &Rejection) -> ApiError {
    match rejection {
        Rejection::NotElected(leader, waiting) => {
            let blockers = vec![blocker(leader)];
            let detail = format!("held by={} waiting={waiting}", blocker_name(&blockers));
            ApiError::new(ErrorCode::NotElected, detail).with("blockers", blockers).with("waiting", waiting)
        }
        Rejection::NotLeader => ApiError::new(
            ErrorCode::NotLeader,
            "the session is not the leader, or the fencing token does not match",
        ),
        Rejection::FenceStale(current) => stale_token(*current),
        Rejection::OtherClaim(priority) => {
            let detail = format!(
                "the session is already a candidate or the leader with a different priority; resign first priority={priority}"
            );
            ApiError::new(ErrorCode::WouldDeadlock, detail).with("priority", priority)
        }
        Rejection::TooManyWaiters(limit) => wait_queue_full(*limit),
    }
}

pub fn blocker(leader: &Leader) -> Blocker {
    let Leader { session, owner, token, since, .. } = leader;
    Blocker { owner: owner.clone(), ..Blocker::new(*session, *token, *since) }
}
