//! Prepares a request for its handler's extractors, and for the versions of the client and the cluster.

use axum::extract::Request;
use axum::response::IntoResponse;
use coracle_api::{Problem, ValueEncoding};
use futures::future::Either;
use http::HeaderMap;

use crate::middleware::{InnerService, LayerResult, Refusal, pass_if};
use crate::request::call::Context;
use crate::request::query::{self, QueryString};
use crate::response::problem::HttpError;
use crate::response::values;

/// Rejects a malformed path or query, and splits the query into its parameters.
pub fn parse_target(request: Request, next: impl InnerService) -> impl Future<Output = LayerResult> {
    let (mut parts, body) = request.into_parts();
    pass_if(parse(Context::of(&mut parts.extensions), &parts.headers), Request::from_parts(parts, body), next)
}

fn parse(call: &mut Context, headers: &HeaderMap) -> Result<(), Refusal> {
    query::check_escapes(call.uri.path()).map_err(|detail| Problem::invalid("path", "path", detail))?;
    call.query = QueryString::parse(&call.uri)?;
    call.values = values::requested(headers, &mut call.query, call.endpoint.has_values)?;
    Ok(())
}

/// Waits for the state that an unusual name needs, and encodes the stored values in the response as the client can read them.
pub fn adapt_to_versions(request: Request, mut next: impl InnerService) -> impl Future<Output = LayerResult> {
    let call = Context::of_request(&request);
    let Context { endpoint, values, deadline, .. } = *call;
    // A node without state cannot know whether an object has this name unnormalized.
    let writes_unusual_name = !endpoint.method.is_safe()
        && !endpoint.recipe.is_empty()
        && call.uri.path().bytes().any(|byte| byte == b'%' || !byte.is_ascii());
    if !writes_unusual_name && values == ValueEncoding::Inline {
        return Either::Left(next.call(request));
    }

    let state = call.state.clone();
    Either::Right(Box::pin(async move {
        if writes_unusual_name && let Err(error) = state.require_served_level(deadline).await {
            // The request is authorized, so its failure is audited like that of a handler.
            return Ok(HttpError::from(error).into_response());
        }

        values::with_encoding(values, Box::pin(next.call(request))).await
    }))
}
