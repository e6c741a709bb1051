//! An authoritative DNS server for services and election leaders, on UDP and TCP.
//!
//! A message passes through `request` (parse), `names` (what the name refers to), `responder` (one lookup in
//! `coracle_app::dns`) and `response` (serialize). The server never forwards a query. It sends its own only to
//! `recursors`, for the host names that are registered.

mod listener;
mod names;
mod recursors;
mod request;
mod responder;
mod response;

pub use listener::DnsListener;
