//! Converts the rejections of latch operations into an [`ApiError`].

use coracle_api::ErrorCode;
use coracle_recipes::latch::{Latch, Rejection};

use crate::ApiError;

/// Converts a latch rejection into an API error.
pub fn rejection_error(rejection: &Rejection) -> ApiError {
    match rejection {
        Rejection::NotFound => ApiError::new(ErrorCode::LatchNotFound, "no such latch"),
        Rejection::Exists(Latch { count, left }) => {
            let detail = format!(
                "the latch already exists with a different count or different members count={count} left={left}"
            );
            ApiError::new(ErrorCode::AlreadyExists, detail).with("count", count).with("left", left)
        }
        Rejection::NotMember(id) => ApiError::new(
            ErrorCode::MemberNotFound,
            format!("the id is not a declared member of the latch id={id}"),
        )
        .with("id", id),
    }
}
