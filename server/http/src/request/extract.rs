//! The extractors that handlers take. They replace axum's own, in order to reject with a problem and to describe
//! themselves for the OpenAPI document.
//!
//! A handler's last argument is [`Call`], [`WithBody`] or [`Write`]. It rejects the query parameters that no earlier
//! extractor has consumed, and likewise the conditional headers of a write. So a handler never ignores either.

use std::future::ready;

use axum::extract::{FromRequest, FromRequestParts, Request};
use coracle_app::Caller;
use http::HeaderMap;
use http::request::Parts;

use crate::endpoint::operation::{Describe, LastExtractor, Operation};
use crate::hints;
use crate::request::body::{self, Payload};
use crate::request::call::{Call, Context};
use crate::request::conditions::{self, Honored};
use crate::request::field::{Input, Parsed, QueryField};
use crate::request::param::{Param, param};
use crate::request::write::WriteParams;
use crate::response::problem::{HandlerResult, HttpError};

/// Extracts the parameters of the path.
pub struct PathParams<T>(pub T);

/// A value in the path.
pub trait FromPath: Sized {
    /// The definitions of the parameters that are not plain names.
    const PARAMS: &[Param] = &[];

    fn from_path(call: &Context) -> HandlerResult<Self>;
}

impl<T: FromPath + Send> FromRequestParts<()> for PathParams<T> {
    type Rejection = HttpError;

    fn from_request_parts(parts: &mut Parts, (): &()) -> impl Future<Output = HandlerResult<Self>> {
        ready(T::from_path(Context::of(&mut parts.extensions)).map(Self))
    }
}

impl<T: FromPath> Describe for PathParams<T> {
    fn describe(operation: &mut Operation) {
        operation.path.extend_from_slice(T::PARAMS);
    }
}

/// Extracts query parameters and their equivalent headers, into a struct that `params!` declares.
pub struct QueryParams<T>(pub T);

impl<T: QueryField + Send> FromRequestParts<()> for QueryParams<T> {
    type Rejection = HttpError;

    fn from_request_parts(parts: &mut Parts, (): &()) -> impl Future<Output = HandlerResult<Self>> {
        ready(Context::of(&mut parts.extensions).parse(&parts.headers).map(Self))
    }
}

impl<T: QueryField> Describe for QueryParams<T> {
    fn describe(operation: &mut Operation) {
        T::describe(&const { param() }, operation);
    }
}

/// Accepts and ignores any query.
pub struct AnyParams;

impl QueryField for AnyParams {
    fn parse(_: &Param, input: &mut Input<'_>) -> Parsed<Self> {
        std::mem::take(input.query);
        Ok(Some(Self))
    }

    fn describe(_: &Param, _: &mut Operation) {}
}

impl Describe for HeaderMap {}

impl FromRequest<()> for Call {
    type Rejection = HttpError;

    async fn from_request(mut request: Request, (): &()) -> HandlerResult<Self> {
        if !request.method().is_safe() {
            return Ok(Box::pin(WithBody::<()>::from_request(request, &())).await?.0);
        }
        let call = Context::take(request.extensions_mut());
        call.query.finish().map_err(|error| hints::for_rejected_input(call.endpoint, error))?;
        Ok(call)
    }
}

impl Describe for Call {}
impl LastExtractor for Call {}

/// Extracts the body of a request that has no guards and no idempotency key.
pub struct WithBody<B>(pub Call, pub B);

impl<B: Payload> FromRequest<()> for WithBody<B> {
    type Rejection = HttpError;

    async fn from_request(request: Request, (): &()) -> HandlerResult<Self> {
        let (call, headers, bytes) = body::read(request, B::KIND).await?;
        let body = B::parse(&bytes, &headers, &call)?;
        call.query.finish()?;

        let honored = Honored { guards: false, idempotency_key: body.is_repeatable() };
        conditions::reject_ignored(&call, &headers, honored)?;
        Ok(Self(call, body))
    }
}

impl<B: Payload> Describe for WithBody<B> {
    fn describe(operation: &mut Operation) {
        operation.body = B::KIND;
        operation.body_schema = B::SCHEMA;
    }
}

impl<B: Payload> LastExtractor for WithBody<B> {}

/// Extracts a write: its [`Caller`], with the guards and the idempotency key, and its body.
pub struct Write<B = ()>(pub Call, pub Caller, pub B);

impl<B: Payload> FromRequest<()> for Write<B> {
    type Rejection = HttpError;

    async fn from_request(request: Request, (): &()) -> HandlerResult<Self> {
        let (mut call, headers, bytes) = body::read(request, B::KIND).await?;
        let endpoint = call.endpoint;
        let with_hint = |error| hints::for_rejected_input(endpoint, error);
        let body = B::parse(&bytes, &headers, &call).map_err(with_hint)?;
        let caller = call.write_caller(&headers, &body.fingerprinted(&bytes)).map_err(with_hint)?;
        conditions::reject_ignored(&call, &headers, Honored::ALL)?;
        Ok(Self(call, caller, body))
    }
}

impl<B: Payload> Describe for Write<B> {
    fn describe(operation: &mut Operation) {
        WithBody::<B>::describe(operation);
        QueryParams::<WriteParams>::describe(operation);
    }
}

impl<B: Payload> LastExtractor for Write<B> {}
