//! Handlers for `/v1/fences`, which check fencing tokens on behalf of an external store that cannot do so itself.

use coracle_app::resources::fence::{self as app, FENCES};
use coracle_recipes::fence::Fence;

use crate::handlers::prelude::*;

pub fn group() -> RouteGroup {
    let description = "The highest fencing token that an external store has seen, for rejecting writes from previous \
        holders.";
    RouteGroup::new("Fences", description, &[routes]).of_recipe("fences")
}

fn routes() -> Routes {
    vec![
        Endpoint::get("/v1/fences", |query, call| OBJECTS.list(query, call), Object(Verb::Read))
            .summary("List resources whose tokens have been checked.")
            .watches::<api::Fence>(),
        Endpoint::delete("/v1/fences", delete_by_prefix, Object(Verb::Purge))
            .summary("Delete all fences whose names start with a prefix.")
            .deleting_by_prefix("fences.delete_many"),
        Endpoint::get("/v1/fences/{name}", show, Object(Verb::Read))
            .summary("Get the highest token that a resource has seen, or 0.")
            .watches::<api::Fence>(),
        Endpoint::delete("/v1/fences/{name}", delete, Object(Verb::Purge))
            .summary("Delete the record of a resource's highest token.")
            .audited(Audit::InFile),
        Endpoint::post("/v1/fences/{name}/check", check, Object(Verb::Write))
            .summary("Accept a fencing token unless a higher one has been seen."),
    ]
}

static OBJECTS: ResourceReader<Option<Fence>, api::Fence> =
    ResourceReader { resource: &FENCES, to_json, sessions: None };

/// The largest accepted token. Tokens are revisions, and one that JSON parsers cannot represent exactly would block the
/// resource permanently.
pub const TOKEN_MAX: u64 = (1 << 53) - 1;

async fn show(
    name: PathParams<String>,
    query: QueryParams<ReadOrWatch>,
    call: Call,
) -> ApiResult<api::Fence> {
    let absent =
        |_: &str| ApiError::new(ErrorCode::Internal, "reading a fence unexpectedly returned nothing");
    OBJECTS.show(name, query, call, absent).await
}

params! { struct CheckParams {
    /// The fencing token of the client that wants to write.
    token: Revision = number(1, TOKEN_MAX),
}}

async fn check(
    PathParams(resource): PathParams<String>,
    QueryParams(params): QueryParams<CheckParams>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::FencePassed> {
    let done = app::check(&call.state, caller, &resource, params.token).await?;
    let token = done.outcome.token.0;
    let previous = done.outcome.previous.map(|it| it.0);
    Ok(Reply::written(&done, &api::FencePassed { token, previous, revision: done.revision.0 }))
}

async fn delete(
    PathParams(resource): PathParams<String>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Deleted> {
    Ok(Reply::deleted(&app::delete(&call.state, caller, &resource).await?))
}

async fn delete_by_prefix(
    QueryParams(DeletePrefix(prefix)): QueryParams<DeletePrefix>,
    Write(call, caller, ()): Write,
) -> ApiResult<api::Deleted> {
    Ok(Reply::deleted(&app::delete_prefix(&call.state, &caller, &prefix).await?))
}

/// A resource that was never checked has token 0 and revision 0.
fn to_json(name: &str, fence: Option<Fence>) -> api::Fence {
    let (token, revision) = fence.map_or((0, 0), |fence| (fence.token.0, fence.revision.0));
    api::Fence { name: name.to_owned(), token, mod_revision: revision }
}
