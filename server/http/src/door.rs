//! Accepts client connections and serves HTTP/1.1 and HTTP/2 on them: connection limits, timeouts, detection of dead
//! clients, and graceful shutdown. Requests are passed on to `middleware`.

pub mod accept;
mod account;
pub mod activity;
mod authority;
mod cork;
pub mod edge;
mod event_source;
pub mod exit;
pub mod front;
mod gate;
pub mod guest;
pub mod hosts;
mod http2;
pub mod identity;
pub mod link;
pub mod message;
pub mod metrics;
pub mod overload;
mod parting;
pub mod probes;
mod span;
mod unreadable;
mod watched;
