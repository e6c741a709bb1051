//! Handlers for `/v1/fences`, which check fencing tokens on behalf of an external store that cannot do so itself.

mod body;

use coracle_api::{self as api, Code};
use coracle_app::Fault;
use coracle_app::fence::{self as app, FENCES};
use coracle_recipes::fence::Fence;
use coracle_store::Revision;
use http::StatusCode;

use crate::ask::call::Call;
use crate::forms::objects::{self, NAME, Objects};
use crate::say::problem::{Answer, bad_query};
use crate::say::respond;

static OBJECTS: Objects<Option<Fence>, api::Fence> =
    Objects { family: &FENCES, say: body::fence, sessions: None };

/// The largest accepted token. Tokens are revisions, and one that JSON parsers cannot represent exactly would block the
/// resource permanently.
pub const TOKEN_MAX: u64 = (1 << 53) - 1;

/// `GET /v1/fences`
pub async fn list(call: Call) -> Answer {
    OBJECTS.list(call).await
}

/// `GET /v1/fences/{name}`: also succeeds for a resource that was never checked.
pub async fn show(call: Call) -> Answer {
    OBJECTS.one(call, |_| Fault::new(Code::Internal, "reading a fence unexpectedly returned nothing")).await
}

/// `POST /v1/fences/{name}/check`
pub async fn check(mut call: Call) -> Answer {
    let resource = call.name(NAME)?;
    let token = call.query.number("token", 1..=TOKEN_MAX)?.ok_or_else(|| bad_query("token", "required"))?;
    let caller = call.changes().await?;
    let done = app::check(&call.edge, caller, &resource, Revision(token)).await?;
    Ok(respond::done(&done, StatusCode::OK, &body::passed(&done)))
}

/// `DELETE /v1/fences/{name}`
pub async fn delete(mut call: Call) -> Answer {
    let resource = call.name(NAME)?;
    let caller = call.changes().await?;
    Ok(respond::deleted(&app::delete(&call.edge, caller, &resource).await?))
}

/// `DELETE /v1/fences?prefix=`
pub async fn delete_named(mut call: Call) -> Answer {
    let prefix = objects::prefix_to_delete(&mut call)?;
    let caller = call.changes().await?;
    Ok(respond::deleted(&app::delete_named(&call.edge, &caller, &prefix).await?))
}
