//! Converts the rejections of semaphore operations into an [`ApiError`].

use coracle_api::ErrorCode;
use coracle_recipes::semaphore::{Hold, Rejection};

use super::claim::{Blocker, blocker_name, stale_token, wait_queue_full};
use crate::ApiError;

/// Converts a semaphore rejection into an API error.
pub fn rejection_error(rejection: &Rejection) -> ApiError {
    match rejection {
        Rejection::Exhausted { blockers: holders, free, waiting } => {
            let blockers: Vec<_> = holders.iter().map(blocker).collect();
            let detail = format!("held by={} free={free} waiting={waiting}", blocker_name(&blockers));
            ApiError::new(ErrorCode::PermitsExhausted, detail)
                .with("blockers", blockers)
                .with("free", free)
                .with("waiting", waiting)
        }
        Rejection::NotHolder => ApiError::new(
            ErrorCode::NotHolder,
            "the session holds no permits, or the fencing token does not match",
        ),
        Rejection::FenceStale(current) => stale_token(*current),
        Rejection::LimitMismatch(limit) => {
            let detail = format!(
                "the semaphore's limit differs from the given one, or is lower than the requested permits limit={limit}"
            );
            ApiError::new(ErrorCode::LimitMismatch, detail).with("limit", limit)
        }
        Rejection::OtherClaim(permits) => {
            let detail = format!(
                "the session already holds or waits for a different number of permits permits={permits}"
            );
            ApiError::new(ErrorCode::WouldDeadlock, detail).with("permits", permits)
        }
        Rejection::TooManyWaiters(limit) => wait_queue_full(*limit),
        Rejection::NotFound => ApiError::new(
            ErrorCode::SemaphoreNotFound,
            "no such semaphore; to create it, acquire with the limit parameter",
        ),
    }
}

pub fn blocker(hold: &Hold) -> Blocker {
    Blocker { permits: Some(hold.terms.0), ..Blocker::of(hold) }
}
