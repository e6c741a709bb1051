//! Defines the request, response and body types of connections, and converts the responses of the router to them.

pub mod delegate;
pub mod http2_body;
pub mod incoming;
pub mod request_id;

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body;
use bytes::Bytes;
use futures::FutureExt;
use http::{StatusCode, header};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;

use crate::message::delegate::DelegatedBody;
pub use crate::message::incoming::Incoming;

/// Marks a request that has both a `Content-Length` and a `Transfer-Encoding`.
#[derive(Clone, Copy)]
pub struct AmbiguousFraming;

/// The byte with which the listener overwrites an invalid `:authority`. It is valid in an authority, but not in a host
/// name.
pub const AUTHORITY_FILLER: u8 = b'~';

/// Whether an authority was invalid and has been overwritten. Only gRPC requests may have one.
pub fn is_overwritten(authority: &str) -> bool {
    !authority.is_empty() && authority.bytes().all(|byte| byte == AUTHORITY_FILLER)
}

pub type IncomingRequest = http::Request<Incoming>;
pub type OutgoingResponse = http::Response<OutgoingBody>;

/// Marks a response whose body is packed JSON. Its `Content-Length` is the unpacked length.
#[derive(Clone, Copy)]
pub struct IsPacked;

pub fn is_stream(body: &body::Body) -> bool {
    body.size_hint().exact().is_none()
}

/// Takes the bytes out of a body that is not a stream.
pub fn take_whole(body: &mut body::Body) -> Option<Bytes> {
    (!is_stream(body))
        .then(|| body.frame().now_or_never().and_then(|it| it?.ok()?.into_data().ok()).unwrap_or_default())
}

/// Converts a response of the router for the connection.
pub fn outgoing(mut response: axum::response::Response) -> OutgoingResponse {
    // axum gives every empty body a length, which these must not have.
    if matches!(response.status(), StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED) {
        response.headers_mut().remove(header::CONTENT_LENGTH);
    }
    let is_packed = response.extensions().get::<IsPacked>().is_some();
    response.map(|mut body| match take_whole(&mut body) {
        Some(bytes) if is_packed && !bytes.is_empty() => OutgoingBody::Packed(bytes),
        Some(bytes) => OutgoingBody::Whole(bytes),
        None => OutgoingBody::Streamed(body),
    })
}

/// The body of a response, by how the connection must account for its memory.
#[derive(Default)]
pub enum OutgoingBody {
    #[default]
    Empty,
    Whole(Bytes),
    /// Large JSON. `InFlightRequest::track_response` turns it into a stream that unpacks it.
    Packed(Bytes),
    Streamed(body::Body),
    /// The body of a delegated response. `InFlightRequest::track_response` turns it into [`Self::Streamed`] before it
    /// is sent.
    Delegated(DelegatedBody),
}

impl http_body::Body for OutgoingBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if let Self::Streamed(frames) = &mut *self {
            return Pin::new(frames).poll_frame(context);
        }
        match std::mem::take(&mut *self) {
            Self::Whole(bytes) if !bytes.is_empty() => Poll::Ready(Some(Ok(Frame::data(bytes)))),

            _ => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Whole(bytes) => bytes.is_empty(),
            Self::Packed(_) | Self::Streamed(_) | Self::Delegated(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Packed(_) | Self::Streamed(_) | Self::Delegated(_) => SizeHint::default(),
        }
    }
}
