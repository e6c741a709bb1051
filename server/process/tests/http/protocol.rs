//! Tests of HTTP itself: connections, framing, HTTP/2, TLS and browsers.

mod active_content;
mod browsers;
mod connection_limit;
mod connections;
mod console;
mod framing;
mod guesses;
mod host_names;
mod http2;
mod routing;
pub(crate) mod tls;
mod unread_bodies;
