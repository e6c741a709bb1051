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
use tokio::time::{Instant, timeout};

use crate::response::problem::retry_after;

/// An HTTP/1 client that is silent for this long is assumed to have finished sending.
pub const SILENCE: Duration = Duration::from_secs(2);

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

/// Rejects a plain connection that exceeds the connection limit and has sent nothing.
pub fn write_overloaded(tcp: &TcpStream) {
    let problem = Problem::from_code(ErrorCode::Overloaded, "too many connections are open");
    // The send buffer of a new connection has room for the whole response.
    let _ = tcp.try_write(raw_response(&problem).as_bytes());
}
