//! Accepts client connections and serves HTTP/1.1 and HTTP/2 on them: connection limits, timeouts and
//! graceful shutdown. Requests are passed on to `middleware`.

pub mod accept;
pub mod activity;
pub(crate) mod authority;
mod close;
mod connection_io;
mod cork;
pub(crate) mod http2;
mod malformed;
mod memory_watch;
pub mod probes;
