//! The tower layers around every handler. Each is a function of the request and the next service, and `router` stacks
//! them. `service` comes first, and sends a request either to the router or to etcd's API.

pub mod admission;
pub mod auth;
pub mod browser;
mod endpoint;
pub mod event_source;
mod forwarded;
pub mod origin;
pub mod part;
pub mod prepare;
pub mod report;
mod request_log;
mod response_guard;
pub mod service;
mod span;

use axum::extract::Request;
use axum::response::Response;
use futures::future::Either;
use tower::Service;

use crate::response::problem::HttpError;

/// The rest of the stack. It is always ready, and it is `Copy` because axum clones a route for each request.
pub trait InnerService<E = Refusal>:
    Service<Request, Response = Response, Error = E, Future: Send + 'static> + Copy + Send + Sync + 'static
{
}

impl<S, E> InnerService<E> for S where
    S: Service<Request, Response = Response, Error = E, Future: Send + 'static>
        + Copy
        + Send
        + Sync
        + 'static
{
}

/// Why a layer did not pass a request on.
pub enum Refusal {
    ClientGone,
    Overloaded,
    /// The request is not meant for this node, so it does not count for its route.
    Misdirected(HttpError),
    Failed(HttpError),
}

impl<E: Into<HttpError>> From<E> for Refusal {
    fn from(error: E) -> Self {
        Self::Failed(error.into())
    }
}

pub type LayerResult = Result<Response, Refusal>;

/// Passes the request on if a check of it has succeeded.
fn pass_if<N: InnerService>(
    checked: Result<(), Refusal>,
    request: Request,
    mut next: N,
) -> impl Future<Output = LayerResult> {
    match checked {
        Ok(()) => Either::Left(next.call(request)),
        Err(refusal) => Either::Right(std::future::ready(Err(refusal))),
    }
}
