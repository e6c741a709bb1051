//! ① ⑦ The front door: connections, and what every request passes on its way in and every answer on its way out.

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
