//! Converts the rejections of group operations into an [`ApiError`].

use coracle_api::ErrorCode;
use coracle_recipes::group::Rejection;

use crate::ApiError;

/// Converts a group rejection into an API error.
pub fn rejection_error(rejection: &Rejection) -> ApiError {
    match rejection {
        Rejection::NotMember => ApiError::new(
            ErrorCode::MemberNotFound,
            "no such member, or it belongs to another session; to join, give session, ttl or hold=true",
        ),
        Rejection::Full(limit) => {
            let detail = format!("the group is full limit=members_per_group max={limit}");
            ApiError::new(ErrorCode::TooLarge, detail).with("limit", "members_per_group").with("max", limit)
        }
    }
}
