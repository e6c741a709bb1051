//! Sends the response on one HTTP/2 stream. The handler or body is dropped as soon as the client resets the stream.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Poll, ready};
use std::time::SystemTime;

use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::{HeaderValue, header};
use http_body::Body as _;

use crate::message::{OutgoingBody, OutgoingResponse};
use crate::socket::ClientGone;

pub async fn send(
    mut handler: impl Future<Output = Result<OutgoingResponse, ClientGone>> + Unpin,
    mut responder: SendResponse<Bytes>,
    is_head: bool,
) {
    let outcome = poll_fn(|context| match Pin::new(&mut handler).poll(context) {
        Poll::Pending => responder.poll_reset(context).map(|_| Err(ClientGone)),
        done @ Poll::Ready(_) => done,
    });
    let Ok((mut head, body)) = outcome.await.map(OutgoingResponse::into_parts) else {
        return responder.send_reset(Reason::INTERNAL_ERROR);
    };
    drop(handler);

    // HTTP/2 forbids this header. The connection sends a GOAWAY instead.
    head.headers.remove(header::CONNECTION);
    if let Ok(date) = HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now())) {
        head.headers.insert(header::DATE, date);
    }
    let is_empty = is_head || body.is_end_stream();
    if let Some(length) = body.size_hint().exact().filter(|_| !is_empty) {
        head.headers.entry(header::CONTENT_LENGTH).or_insert(length.into());
    }

    let Ok(mut stream) = responder.send_response(http::Response::from_parts(head, ()), is_empty) else {
        return responder.send_reset(Reason::INTERNAL_ERROR);
    };
    if !is_empty && send_body(body, &mut stream).await.is_none() {
        // gRPC clients resume a watch after this reason.
        stream.send_reset(Reason::INTERNAL_ERROR);
    }
}

/// `None` if the body failed or the stream is closed.
async fn send_body(mut body: OutgoingBody, stream: &mut SendStream<Bytes>) -> Option<()> {
    loop {
        let next = poll_fn(|context| match stream.poll_reset(context) {
            Poll::Ready(_) => Poll::Ready(None),
            Poll::Pending => Pin::new(&mut body).poll_frame(context).map(Some),
        });
        let Some(frame) = next.await? else { return stream.send_data(Bytes::new(), true).ok() };
        let data = match frame.ok()?.into_data() {
            Ok(data) => data,
            Err(frame) => return stream.send_trailers(frame.into_trailers().ok()?).ok(),
        };

        if !data.is_empty() {
            await_capacity(stream).await?;
        }
        let is_last = body.is_end_stream();
        stream.send_data(data, is_last).ok()?;
        if is_last {
            return Some(());
        }
    }
}

/// h2 buffers whatever it is given, so this wait is the backpressure on a body. It begins only when there is data to
/// send: capacity that an idle stream has reserved is lost to the other streams.
async fn await_capacity(stream: &mut SendStream<Bytes>) -> Option<()> {
    stream.reserve_capacity(1);
    poll_fn(|context| {
        while stream.capacity() == 0 {
            if !matches!(ready!(stream.poll_capacity(context)), Some(Ok(_))) {
                return Poll::Ready(None);
            }
        }
        Poll::Ready(Some(()))
    })
    .await
}
