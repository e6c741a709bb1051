//! Defines the request, response and body types that pass between connections and handlers.

pub mod delegate;
pub mod http2_body;
pub mod incoming;
pub mod request_id;

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body;
use bytes::Bytes;
use coracle_app::request::body_budget::{Packed, TooSlow};
use futures::Stream;
use http_body::{Frame, SizeHint};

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

pub type Request = http::Request<Incoming>;
pub type Response = http::Response<Body>;

/// The body of a response. Most are a single buffer, which avoids the allocation and dynamic dispatch of axum's body.
#[derive(Default)]
pub enum Body {
    #[default]
    Empty,
    Whole(Bytes),
    /// Large JSON. `InFlightRequest::track_response` turns it into a stream that unpacks it.
    Packed(Box<Packed>),
    Streamed(body::Body),
    /// The body of a delegated response. `InFlightRequest::track_response` turns it into [`Self::Streamed`] before it
    /// is sent.
    Delegated(DelegatedBody),
}

impl Body {
    pub fn streamed(frames: impl Stream<Item = Result<Bytes, TooSlow>> + Send + 'static) -> Self {
        Self::Streamed(body::Body::from_stream(frames))
    }
}

impl<T: Into<Bytes>> From<T> for Body {
    fn from(bytes: T) -> Self {
        Self::Whole(bytes.into())
    }
}

impl http_body::Body for Body {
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
            Self::Packed(json) => Poll::Ready(Some(Ok(Frame::data(json.unpack())))),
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
            Self::Packed(json) => SizeHint::with_exact(json.length as u64),
            Self::Streamed(_) | Self::Delegated(_) => SizeHint::default(),
        }
    }
}
