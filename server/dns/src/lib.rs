//! An authoritative DNS server for services and election leaders, on UDP and TCP.
//!
//! A message passes through `request` (parse), `names` (what the name refers to), `responder` (one lookup in
//! `coracle_app::dns`) and `response` (serialize). The server never recurses or forwards, and sends nothing but
//! responses to well-formed queries.

mod listener;
mod names;
mod request;
mod responder;
mod response;

pub use listener::DnsListener;
