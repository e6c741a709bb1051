//! Writes a final error to a connection, and closes connections so that the last response reaches the client.
//!
//! Closing a socket while the client is still sending resets it. A client that reads only after it has sent everything,
//! such as Python's, then sees a broken pipe instead of the response (RFC 9112, section 9.6).

use std::future::poll_fn;
use std::io::ErrorKind;
use std::net::Shutdown;
use std::time::Duration;

use coracle_api::{ErrorCode, PROBLEM_JSON, Problem};
use http::StatusCode;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use crate::middleware::event_source::EVENT_STREAM;
use crate::response::problem::retry_after;

/// An HTTP/1 client that is silent for this long is assumed to have finished sending.
pub const SILENCE: Duration = Duration::from_secs(2);
/// How long a connection beyond the limit is given to send its request before it is rejected.
const REQUEST_GRACE: Duration = Duration::from_millis(100);

/// Formats a problem as a complete HTTP/1.1 response with `Connection: close`.
pub fn raw_response(problem: &Problem) -> String {
    let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::BAD_REQUEST);
    let body = serde_json::to_string(problem).unwrap_or_default();
    let retry =
        retry_after(problem.error_code()).map(|after| format!("retry-after: {}\r\n", after.as_secs()));
    format!(
        "HTTP/1.1 {status}\r\ncontent-type: {PROBLEM_JSON}\r\ncache-control: no-store\r\nconnection: close\r\n\
         {}content-length: {}\r\n\r\n{body}",
        retry.unwrap_or_default(),
        body.len()
    )
}

/// Closes the sending side and discards what arrives, until the client closes, is silent for `silence`, or about
/// `within` has passed.
pub async fn linger(tcp: &TcpStream, silence: Duration, within: Duration) {
    let _ = SockRef::from(tcp).shutdown(Shutdown::Write);
    let end = Instant::now() + within;
    while Instant::now() < end
        && let Ok(Ok(())) = timeout(silence, poll_fn(|context| tcp.poll_read_ready(context))).await
    {
        match tcp.try_read(&mut [0; 16 * 1024]) {
            Ok(1..) => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Ok(0) | Err(_) => return,
        }
    }
}

/// Rejects a plain connection that exceeds the connection limit. At most 8 such connections are given time to send
/// their request, because each uses a file descriptor.
pub fn reject_over_limit(tcp: TcpStream) {
    static PLACES: Semaphore = Semaphore::const_new(8);
    let Ok(place) = PLACES.try_acquire() else { return write_overloaded(&tcp) };
    tokio::spawn(async move {
        let _ = timeout(REQUEST_GRACE, tcp.peek(&mut [0])).await;
        write_overloaded(&tcp);
        linger(&tcp, REQUEST_GRACE, SILENCE).await;
        drop(place);
    });
}

fn write_overloaded(tcp: &TcpStream) {
    let mut head = [0; 4096];
    let count = tcp.try_read(&mut head).unwrap_or(0);
    // An `EventSource` reconnects after a closed connection but never after a 503, so it gets no response.
    if !head.starts_with(b"GET ") || !String::from_utf8_lossy(&head[..count]).contains(EVENT_STREAM) {
        // The send buffer of a new connection has room for the whole response.
        let _ = tcp.try_write(
            raw_response(&Problem::from_code(ErrorCode::Overloaded, "too many connections are open"))
                .as_bytes(),
        );
    }
}
