//! Tracks a request until its response has been sent, and sends large bodies from the node's budget in pieces.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use coracle_app::request::body_budget::{PendingResponse, ResponseRoom, SMALL, poll_with_room};
use futures::Stream;
use http::{HeaderValue, Version, header};
use http_body::Frame;

use super::{ConnectionActivity, ConnectionCommand};
use crate::message::delegate::DelegatedBody;
use crate::message::{OutgoingBody, OutgoingResponse};
use crate::state::HttpState;

/// Counts a request as in progress on its connection until dropped.
pub struct InFlightRequest(Arc<ConnectionActivity>);

impl InFlightRequest {
    pub fn new(activity: Arc<ConnectionActivity>, version: Version) -> Self {
        activity.open.fetch_add(1, Ordering::Relaxed);
        activity.head_received();
        if version == Version::HTTP_2 {
            activity.multiplexed.store(true, Ordering::Relaxed);
        }
        Self(activity)
    }

    /// Prepares a response for sending. A stream stays in progress until its body is dropped, and any other response
    /// ends here. Large bodies and frames are held in [`coracle_app::request::body_budget`] until the client reads them.
    pub fn track_response(
        self,
        mut response: OutgoingResponse,
        room: Option<ResponseRoom>,
        state: HttpState,
    ) -> OutgoingResponse {
        // HTTP/2 has no `Connection` header, so send a GOAWAY instead.
        if self.0.multiplexed.load(Ordering::Relaxed) && response.headers().contains_key(header::CONNECTION) {
            self.0.command(ConnectionCommand::Drain);
        }

        let body = match std::mem::take(response.body_mut()) {
            OutgoingBody::Streamed(frames) => {
                let frames = frames.into_data_stream();
                OutgoingBody::Streamed(axum::body::Body::from_stream(TrackedBody {
                    frames,
                    rest: None,
                    room: None,
                    state,
                    open: Some(self),
                }))
            }
            // gRPC reports an error in a head that ends the stream.
            OutgoingBody::Delegated(body) if http_body::Body::is_end_stream(&body) => OutgoingBody::Empty,
            OutgoingBody::Delegated(body) => OutgoingBody::Streamed(axum::body::Body::new(RelayedBody {
                body,
                rest: None,
                room,
                state,
                _open: self,
            })),
            // A shared buffer is a stored value, which stays in memory whether or not the client reads it.
            OutgoingBody::Whole(bytes) if bytes.len() > SMALL && bytes.is_unique() => {
                response
                    .headers_mut()
                    .entry(header::CONTENT_LENGTH)
                    .or_insert(HeaderValue::from(bytes.len()));
                budgeted_body(state.body_budget.keep(bytes, room), state)
            }
            OutgoingBody::Packed(json) => budgeted_body(state.body_budget.keep_packed(json, room), state),
            small => small,
        };

        *response.body_mut() = body;
        response
    }
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        self.0.last.store(self.0.now(), Ordering::Relaxed);
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A body that sends a complete response from the body budget in pieces. Its request is no longer in progress.
fn budgeted_body(response: PendingResponse, state: HttpState) -> OutgoingBody {
    let body =
        TrackedBody { frames: futures::stream::empty(), rest: Some(response), room: None, state, open: None };
    OutgoingBody::Streamed(axum::body::Body::from_stream(body))
}

/// A response body that sends large frames in pieces, and keeps its request in progress until dropped.
struct TrackedBody<S> {
    frames: S,
    /// The unsent part of a large frame.
    rest: Option<PendingResponse>,
    /// The room that the stream has taken for its next frame.
    room: Option<ResponseRoom>,
    state: HttpState,
    open: Option<InFlightRequest>,
}

impl<S: Stream<Item = Result<Bytes, axum::Error>> + Unpin> Stream for TrackedBody<S> {
    type Item = S::Item;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        loop {
            if let Some(piece) = self.rest.as_mut().and_then(PendingResponse::next_chunk) {
                return Poll::Ready(Some(piece.map_err(axum::Error::new)));
            }
            self.rest = None;

            let Self { frames, room, .. } = &mut *self;
            let next = ready!(poll_with_room(room, || Pin::new(frames).poll_next(context)));
            let room = room.take();
            match next {
                Some(Ok(frames)) if frames.len() > SMALL => {
                    self.rest = Some(self.state.body_budget.keep(frames, room));
                }
                None if !self.state.can_serve() => {
                    // The client must resume on another node, which behind a load balancer requires a new connection.
                    if let Some(InFlightRequest(activity)) = &self.open {
                        activity.command(ConnectionCommand::Drain);
                    }
                    return Poll::Ready(None);
                }
                other => return Poll::Ready(other),
            }
        }
    }
}

/// The body of a delegated response, including trailers. Large frames are held in [`coracle_app::request::body_budget`] until the
/// client reads them.
struct RelayedBody {
    body: DelegatedBody,
    rest: Option<PendingResponse>,
    /// The room that the request has taken for its first large frame.
    room: Option<ResponseRoom>,
    state: HttpState,
    _open: InFlightRequest,
}

impl http_body::Body for RelayedBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        loop {
            if let Some(piece) = self.rest.as_mut().and_then(PendingResponse::next_chunk) {
                return Poll::Ready(Some(piece.map(Frame::data).map_err(Into::into)));
            }
            self.rest = None;
            let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
            match frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()) {
                Some(bytes) if bytes.len() > SMALL => {
                    let room = self.room.take();
                    self.rest = Some(self.state.body_budget.keep(bytes.clone(), room));
                }
                _ => return Poll::Ready(frame),
            }
        }
    }
}
