//! Converts the rejections of counter operations into an [`ApiError`].

use coracle_api::ErrorCode;
use coracle_recipes::counter::Rejection;

use crate::ApiError;

/// Converts a counter rejection into an API error.
pub fn rejection_error(rejection: &Rejection) -> ApiError {
    match rejection {
        Rejection::OutOfRange { value, min, max } => {
            let detail = format!(
                "the result would be out of range, so the counter was not changed value={value} min={min} max={max}"
            );
            ApiError::new(ErrorCode::OutOfRange, detail)
                .with("value", value)
                .with("min", min)
                .with("max", max)
        }
        Rejection::Changed(value, revision) => {
            let detail = format!(
                "precondition failed: the counter is at a different revision value={value} current_revision={revision}"
            );
            ApiError::new(ErrorCode::RevisionMismatch, detail)
                .with("value", value)
                .with("current_revision", revision.0)
        }
    }
}
