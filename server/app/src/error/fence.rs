//! Converts the rejections of fence operations into an [`ApiError`].

use coracle_api::ErrorCode;
use coracle_recipes::fence::Rejection;
use coracle_store::Revision;

use crate::ApiError;

/// Converts a fence rejection into an API error.
pub fn rejection_error(rejection: &Rejection) -> ApiError {
    let Rejection::Stale(Revision(current)) = rejection;
    ApiError::new(
        ErrorCode::FenceStale,
        format!("the fencing token is stale: the fence has seen a newer one current_token={current}"),
    )
    .with("current_token", current)
}
