//! Converts the rejections of rate limit operations into an [`ApiError`].

use coracle_recipes::rate::Rejection;

use crate::ApiError;

pub fn rejection_error(Rejection::ExceedsBurst { tokens, burst }: &Rejection) -> ApiError {
    let detail = format!("the bucket never has that many tokens; raise burst tokens={tokens} burst={burst}");
    ApiError::invalid_argument("tokens", detail)
}
