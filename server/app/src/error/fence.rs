//! Converts the rejections of fence operations into an [`ApiError`].

use coracle_api::CodeV2 as Code;
use coracle_recipes::fence::Rejection;
use coracle_store::Revision;

use crate::ApiError;

/// Converts a fence rejection into an API error.
pub fn rejection_error(rejection: &Rejection) -> ApiError {
    let Rejection::Stale(Revision(current)) = rejection;
    ApiError::new(
        Code::FenceStale,
        format!("the fencing token is stale: the fence has seen a newer one current_token={current}"),
    )
    .with("current_token", current)
}
