//! The HTTP and JSON API of a node. A handler parses its request, makes one call to `coracle_app`, and writes the
//! response.
//!
//! A request passes through these modules in order:
//!
//! 1. `listener` accepts connections and speaks HTTP/1.1 and HTTP/2.
//! 2. `middleware` applies admission control, checks `Host` and `Origin`, authenticates, and traces the request.
//! 3. [`routes`] finds the handler. Its tables also produce the OpenAPI document.
//! 4. `handlers` has one module per resource type. Handlers parse with `request` and serialize with `response`.
//!
//! Imports point in the same direction. Below these modules are `state`, which all requests share, `message` with the
//! request and response types, and `socket`, which detects dead clients. `metrics` renders `/metrics`, and `docs`
//! serves the manual and the web console.

mod docs;
mod handlers;
mod listener;
mod message;
mod metrics;
mod middleware;
mod request;
mod response;
mod routes;
mod socket;
mod state;

pub use listener::accept::{ClientListener, listen};
pub use listener::probes::ProbeListener;
pub use message::Request;
pub use message::delegate::{DelegatedRequest, ProtocolMatcher};
pub use request::json::JsonBody;
pub use response::wire::cluster_id;
pub use routes::openapi::text as document;
pub use state::HttpState;
pub use state::hosts::AllowedHosts;
