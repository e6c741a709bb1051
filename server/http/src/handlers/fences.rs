//! Handlers for `/v1/fences`, which check fencing tokens on behalf of an external store that cannot do so itself.

mod body;

use coracle_api::{self as api, CodeV2 as Code};
use coracle_app::ApiError;
use coracle_app::resources::fence::{self as app, FENCES};
use coracle_recipes::fence::Fence;
use coracle_store::Revision;
use http::StatusCode;

use crate::handlers::shared::objects::{self, ResourceReader};
use crate::request::call::HttpCall;
use crate::request::names::NAME_SEGMENT;
use crate::response::problem::{HandlerResult, bad_query};
use crate::response::respond;

static OBJECTS: ResourceReader<Option<Fence>, api::Fence> =
    ResourceReader { resource: &FENCES, to_json: body::fence, sessions: None };

/// The largest accepted token. Tokens are revisions, and one that JSON parsers cannot represent exactly would block the
/// resource permanently.
pub const TOKEN_MAX: u64 = (1 << 53) - 1;

/// `GET /v1/fences`
pub async fn list(call: HttpCall) -> HandlerResult {
    OBJECTS.list(call).await
}

/// `GET /v1/fences/{name}`: also succeeds for a resource that was never checked.
pub async fn show(call: HttpCall) -> HandlerResult {
    OBJECTS
        .get_one(call, |_| ApiError::new(Code::Internal, "reading a fence unexpectedly returned nothing"))
        .await
}

/// `POST /v1/fences/{name}/check`
pub async fn check(mut call: HttpCall) -> HandlerResult {
    let resource = call.name(NAME_SEGMENT)?;
    let token = call.query.number("token", 1..=TOKEN_MAX)?.ok_or_else(|| bad_query("token", "required"))?;
    let caller = call.write_caller_no_body().await?;
    let done = app::check(&call.state, caller, &resource, Revision(token)).await?;
    Ok(respond::write_result(&done, StatusCode::OK, &body::passed(&done)))
}

/// `DELETE /v1/fences/{name}`
pub async fn delete(mut call: HttpCall) -> HandlerResult {
    let resource = call.name(NAME_SEGMENT)?;
    let caller = call.write_caller_no_body().await?;
    Ok(respond::deleted(&app::delete(&call.state, caller, &resource).await?))
}

/// `DELETE /v1/fences?prefix=`
pub async fn delete_by_prefix(mut call: HttpCall) -> HandlerResult {
    let prefix = objects::prefix_to_delete(&mut call)?;
    let caller = call.write_caller_no_body().await?;
    Ok(respond::deleted(&app::delete_prefix(&call.state, &caller, &prefix).await?))
}
