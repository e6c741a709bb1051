//! Handlers that write or delete one key.

use axum::extract::FromRequestParts;
use coracle_api::ErrorCode::{MethodNotAllowed, RevisionMismatch};
use coracle_app::resources::kv as app;
use coracle_store::auth::NameSet;
use coracle_store::command::{Append, Attach, Delete, Precondition, Put};
use coracle_store::{Key, ResourceType, limits};
use http::Method;
use http::request::Parts;

use super::lifetime::NewLifetime;
use super::{EXACT, FOLDER, KEY, body, escape_key};
use crate::endpoint::operation::Describe;
use crate::handlers::prelude::*;
use crate::handlers::sessions;
use crate::handlers::shared::holds;

pub fn routes() -> Routes {
    vec![
        Endpoint::put("/v1/kv/{*key}", put, Authenticated)
            .summary("Write a key.")
            .description(
                "The body is the value, and its content type is stored with it. With `hold=true`, the key \
                 exists as long as the connection stays open.",
            )
            .with_values()
            .path_param(&KEY)
            .statuses(&[200, 201])
            .problems(&[RevisionMismatch]),
        Endpoint::delete("/v1/kv/{*key}", delete, Authenticated)
            .summary("Delete a key.")
            .with_values()
            .problems(&[RevisionMismatch]),
        Endpoint::post("/v1/kv/{*key}", append, Authenticated)
            .summary("Create a sequential key under a folder.")
            .description("The path must end with a slash. The server appends twenty digits to it.")
            .operation_id("kv.append")
            .path_param(&FOLDER)
            .statuses(&[201])
            .problems(&[MethodNotAllowed]),
        Endpoint::put("/v1/kv", put, Authenticated)
            .summary("Write a key that cannot be written in a URL path.")
            .with_values()
            .operation_id("kv.put_exact")
            .query_param(&EXACT.required())
            .statuses(&[200, 201])
            .problems(&[RevisionMismatch, MethodNotAllowed]),
        Endpoint::post("/v1/kv", append, Authenticated)
            .summary("Create a sequential key under a folder that cannot be written in a URL path.")
            .operation_id("kv.append_exact")
            .query_param(&EXACT.required().example("jobs/"))
            .statuses(&[201])
            .problems(&[MethodNotAllowed]),
    ]
}

/// Extracts a key from the path or from `key=`, and authorizes the write before its value is uploaded.
struct Writable(Key);

impl FromRequestParts<()> for Writable {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> HandlerResult<Self> {
        let call = Context::of(&mut parts.extensions);
        let is_exact = call.endpoint.path_params.is_empty();
        let key = if is_exact { call.parse::<ExactKey>(&parts.headers)?.key } else { Key::from_path(call)? };
        let names = if parts.method == Method::POST { NameSet::Prefix } else { NameSet::One };
        call.require(|| Verb::Write.on(names(key.clone()))).await?;
        Ok(Self(key))
    }
}

impl Describe for Writable {}

const RETURN: Param = one_of(&["previous", "none"])
    .named("return")
    .description("`previous` includes the key's previous value in the response.");

params! {
    struct PutParams {
        precondition: Precondition,
        returns: Option<&'static str> = RETURN,
        /// Keep the key attached to its current session.
        keep_session: bool,
        /// Keep the key's current deadline or session. Otherwise a put replaces them. If the key has neither, or does
        /// not exist, `expires_in` or `expires_at` applies.
        keep_expiry: bool,
        /// Keep the value of the key, which must exist, and change only its deadline or session. The body must be empty.
        keep_value: bool = param().problems(&[ErrorCode::KeyNotFound]),
        comment: Comment,
        lifetime: NewLifetime,
    }

    struct ExactKey {
        key: Key = EXACT,
    }
}

async fn put(
    Writable(key): Writable,
    QueryParams(params): QueryParams<PutParams>,
    Write(call, mut caller, RawValue(value, content_type)): Write<RawValue>,
) -> ApiResult<api::Put> {
    let PutParams { precondition, returns, keep_session, keep_expiry, keep_value, comment, lifetime } =
        params;
    if (keep_session || keep_expiry) && lifetime.session.is_given() {
        let name = if keep_session { "keep_session" } else { "keep_expiry" };
        return Err(bad_query(name, "cannot be combined with session, ttl or hold"));
    }
    if keep_value && !value.is_empty() {
        return Err(bad_query("keep_value", "cannot be combined with a body"));
    }

    let NewLifetime { session: lifetime, deadline } = lifetime;
    let private = lifetime.private;
    let prepared = holds::prepare(&call, lifetime.hold)?;
    comment.add_to(&mut caller);

    let attach = if keep_session || keep_expiry { Attach::Keep } else { lifetime.attach };
    let return_previous = returns == Some("previous");
    let keeps_value = keep_value.then_some(true);
    let put = Put { key, value, content_type, attach, precondition, return_previous, deadline, keeps_value };
    let done = app::put(&call.state, caller, put).await?;

    if let Some(prepared) = prepared
        && let Some(session) = done.outcome.session
    {
        return sessions::hold_written(&call, prepared, done.map(|_| session)).await.map(Reply::from);
    }
    let valid_for = valid_for(&call, private, done.outcome.session).await;
    Ok(body::written(&done, valid_for, return_previous).created_if(done.outcome.version == 1))
}

/// Returns the validity of the private session opened for a key. A client that passed its own session already knows it.
async fn valid_for(
    call: &Context,
    private: Option<(SessionId, Span)>,
    session: Option<SessionId>,
) -> Option<Span> {
    let session = private.and(session)?;
    Some(call.state.grant_validity(&call.plain_caller(), private, session).await)
}

params! { struct DeleteParams {
    precondition: Precondition,
    returns: Option<&'static str> = RETURN,
    comment: Comment,
}}

pub(super) async fn delete(
    PathParams(key): PathParams<Key>,
    QueryParams(params): QueryParams<DeleteParams>,
    Write(mut call, mut caller, ()): Write,
) -> ApiResult<api::Deleted> {
    call.require(|| Verb::Write.on(NameSet::One(key.clone()))).await?;
    let precondition = params.precondition;
    let return_previous = params.returns == Some("previous");
    if return_previous || precondition != Precondition::None {
        call.require(|| Verb::Read.on(NameSet::One(key.clone()))).await?;
    }
    params.comment.add_to(&mut caller);
    // The checks may have loaded a newer policy, which decides what the response must hide.
    caller.write_only_rights = call.plain_caller().write_only_rights;
    let delete = Delete { key: key.clone(), precondition, return_previous };
    Ok(body::deleted(&key, &app::delete(&call.state, caller, delete).await?, return_previous))
}

params! {
    struct AppendParams {
        comment: Comment,
        lifetime: NewLifetime,
    }
}

async fn append(
    Writable(key): Writable,
    QueryParams(params): QueryParams<AppendParams>,
    Write(call, mut caller, RawValue(value, content_type)): Write<RawValue>,
) -> ApiResult<api::Put> {
    let Some((b'/', directory)) = key.name().split_last() else {
        let problem =
            Problem::from_code(ErrorCode::MethodNotAllowed, "POST requires a path that ends with a slash");
        return Err(problem.with("allowed", "GET, HEAD, PUT, DELETE").into());
    };

    // The server appends a slash and twenty digits.
    let max = limits::KEY_BYTES - 21;
    let actual = directory.len();
    if !(1..=max).contains(&actual) {
        let detail = format!("must be 1 to {max} bytes before the trailing slash actual={actual}");
        return Err(Problem::invalid("path", "key", detail).into());
    }

    let directory = Key::new(ResourceType::KV, directory);
    let NewLifetime { session: Lifetime { attach, private, hold }, deadline } = params.lifetime;
    let prepared = holds::prepare(&call, hold)?;
    params.comment.add_to(&mut caller);
    let append = Append { directory, value, content_type, attach, deadline };
    let done = app::append(&call.state, caller, append).await?;

    if let Some(prepared) = prepared
        && let Some(session) = done.outcome.session
    {
        return sessions::hold_written(&call, prepared, done.map(|_| session)).await.map(Reply::from);
    }

    let valid_for = valid_for(&call, private, done.outcome.session).await;
    let location = format!("/v1/kv/{}", escape_key(done.outcome.key.name()));
    Ok(body::written(&done, valid_for, false)
        .status(StatusCode::CREATED)
        .header(header::LOCATION, Some(location)))
}
