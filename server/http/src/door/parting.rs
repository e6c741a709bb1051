//! ⑦ Last words on a connection, and a close that lets them arrive.
//!
//! A socket that is closed while its client still sends is reset, and a client that reads only after it has sent
//! everything (Python's) sees a broken pipe in place of the answer: RFC 9112 9.6.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::net::Shutdown;
use std::time::Duration;

use coracle_api::{Code, PROBLEM_JSON, Problem};
use http::StatusCode;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use crate::door::event_source::EVENT_STREAM;
use crate::say::problem::retry_after;

/// An HTTP/1 client that is silent for so long has sent everything.
pub const SILENCE: Duration = Duration::from_secs(2);
/// A connection too many has so long to say what it wants.
const HEARING: Duration = Duration::from_millis(100);

/// A whole answer in HTTP/1.1 that ends its connection.
pub fn words(problem: &Problem) -> String {
    let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::BAD_REQUEST);
    let body = serde_json::to_string(problem).unwrap_or_default();
    let retry = retry_after(problem.code).map(|after| format!("retry-after: {}\r\n", after.as_secs()));
    format!(
        "HTTP/1.1 {status}\r\ncontent-type: {PROBLEM_JSON}\r\ncache-control: no-store\r\nconnection: close\r\n\
         {}content-length: {}\r\n\r\n{body}",
        retry.unwrap_or_default(),
        body.len()
    )
}

/// Closes the sending side and discards what arrives, until the client closes, is silent for `silence`, or about `within`
/// has passed.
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

/// End a plain connection that is one too many. Only a few at once are waited for, because each takes a descriptor.
pub fn turn_away(tcp: TcpStream) {
    static PLACES: Semaphore = Semaphore::const_new(8);
    let Ok(place) = PLACES.try_acquire() else { return say_full(&tcp) };
    tokio::spawn(async move {
        let _ = timeout(HEARING, tcp.peek(&mut [0])).await;
        say_full(&tcp);
        drop(place);
    });
}

fn say_full(tcp: &TcpStream) {
    let mut head = [0; 4096];
    let count = tcp.try_read(&mut head).unwrap_or(0);
    // An `EventSource` comes back after a cut, and never after a 503.
    if !head.starts_with(b"GET ") || !String::from_utf8_lossy(&head[..count]).contains(EVENT_STREAM) {
        // The buffer of a new connection has room for it.
        let _ =
            tcp.try_write(words(&Problem::new(Code::Overloaded, "too many connections are open")).as_bytes());
    }
}
