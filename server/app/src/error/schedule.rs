//! Converts the rejections of schedule operations into an [`ApiError`].

use coracle_api::ErrorCode;
use coracle_recipes::schedule::Rejection;

use crate::ApiError;

pub fn rejection_error(rejection: &Rejection) -> ApiError {
    match rejection {
        Rejection::NotFound => ApiError::new(ErrorCode::ScheduleNotFound, "no such schedule"),
        Rejection::NeverDue => ApiError::invalid_argument(
            "body",
            "the schedule would never be due: its time has passed, or its date does not exist",
        ),
        Rejection::TimingChanged => ApiError::new(
            ErrorCode::RevisionMismatch,
            "the schedule's times were changed during the request; resume it again",
        ),
    }
}
