//! Defines the body of a request, and disposes of the part that its handler does not read.
//!
//! hyper closes an HTTP/1 connection whose request body was dropped, without telling the client, whose next request then
//! fails. A dropped body therefore returns to an [`UnreadBody`], which drains it or announces the close.

use std::error::Error;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Version, header};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Limited};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

use crate::message::AmbiguousFraming;
use crate::message::http2_body::Http2Body;

/// The most bytes that are discarded from an unread body in order to keep its connection usable.
const DRAIN_BYTES: usize = 16 * 1024 * 1024;
/// The longest time spent discarding an unread body.
const DRAIN_TIME: Duration = Duration::from_secs(2);

/// The body of a request.
pub struct Incoming {
    source: Source,
    /// Whether the client is sending. It is not if it waits for `100 Continue`, or if the last read failed or timed out.
    is_arriving: bool,
    /// Where the rest goes if the body is dropped before its end.
    unread: Option<oneshot::Sender<Self>>,
}

enum Source {
    Http1(hyper::body::Incoming),
    Http2(Http2Body),
    Ended,
}

impl Incoming {
    pub(crate) fn http1(body: hyper::body::Incoming) -> Self {
        Self { source: Source::Http1(body), is_arriving: true, unread: None }
    }

    pub(crate) fn http2(body: Http2Body) -> Self {
        Self { source: Source::Http2(body), is_arriving: true, unread: None }
    }

    fn is_too_long_to_drain(&self) -> bool {
        self.size_hint().lower() > DRAIN_BYTES as u64
    }

    /// Discards the rest within the limits. Returns whether it reached the end.
    async fn drain(self) -> bool {
        if !self.is_arriving || self.is_too_long_to_drain() {
            return false;
        }
        let mut body = Limited::new(self, DRAIN_BYTES);
        let discard = async {
            while let Some(frame) = body.frame().await {
                if frame.is_err() {
                    return false;
                }
            }
            true
        };
        tokio::time::timeout(DRAIN_TIME, discard).await.unwrap_or(false)
    }
}

impl Body for Incoming {
    type Data = Bytes;
    type Error = Box<dyn Error + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let frame = match &mut self.source {
            Source::Http1(body) => Pin::new(body).poll_frame(context).map_err(Into::into),
            Source::Http2(body) => body.poll_data(context).map_ok(Frame::data).map_err(Into::into),
            Source::Ended => Poll::Ready(None),
        };
        self.is_arriving = matches!(frame, Poll::Ready(Some(Ok(_))));
        if matches!(frame, Poll::Ready(None)) {
            self.source = Source::Ended;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        match &self.source {
            Source::Http1(body) => body.is_end_stream(),
            Source::Http2(body) => body.is_end_stream(),
            Source::Ended => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.source {
            Source::Http1(body) => body.size_hint(),
            Source::Http2(_) | Source::Ended => SizeHint::default(),
        }
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        let Some(unread) = self.unread.take().filter(|_| !self.is_end_stream()) else { return };
        let source = std::mem::replace(&mut self.source, Source::Ended);
        // A streaming response reads its request after the headers are sent, when it is too late to announce a close.
        if let Err(mut rest) = unread.send(Self { source, is_arriving: self.is_arriving, unread: None })
            && let Ok(runtime) = Handle::try_current()
        {
            rest.is_arriving = true;
            runtime.spawn(rest.drain());
        }
    }
}

/// Receives what a handler leaves of a request's body.
pub struct UnreadBody {
    rest: Option<oneshot::Receiver<Incoming>>,
    is_http1: bool,
    must_close: bool,
}

impl UnreadBody {
    pub fn of(request: &mut http::Request<Incoming>) -> Self {
        let is_ambiguous = request.extensions().get::<AmbiguousFraming>().is_some();
        let must_close = is_ambiguous || request.body().is_too_long_to_drain();
        let rest = (!request.body().is_end_stream()).then(|| {
            let (sender, receiver) = oneshot::channel();
            request.body_mut().is_arriving = !request.headers().contains_key(header::EXPECT);
            request.body_mut().unread = Some(sender);
            receiver
        });
        Self { rest, is_http1: request.version() < Version::HTTP_2, must_close }
    }

    /// Drains the rest of the body, or else adds `Connection: close` to the headers of the response.
    pub async fn finish(self, headers: &mut HeaderMap) {
        // Boxed, because hyper keeps the memory of a request's future for the lifetime of the connection.
        let drain = self.rest.and_then(|mut rest| rest.try_recv().ok()).map(|rest| Box::pin(rest.drain()));
        let is_drained = match drain {
            Some(drain) => drain.await,
            None => true,
        };
        if self.is_http1 && (self.must_close || !is_drained) {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }
}
