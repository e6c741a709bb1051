//! The HTTP and JSON API of a node. A handler parses its request, makes one call to `coracle_app`, and writes the
//! response.
//!
//! A request passes through these modules in order:
//!
//! 1. `listener` accepts connections and speaks HTTP/1.1 and HTTP/2.
//! 2. `router` is the axum router. It is built from the `endpoint`s, as is the OpenAPI document.
//! 3. `middleware` has the tower layers, such as admission control and authentication.
//! 4. `handlers` has the endpoints, with one module per resource type. Their extractors are in `request`, and their
//!    responses in `response`. `hints` names the right call for a request that is probably a guess.
//!
//! Below these modules are `state`, which all requests share, `message` with the types of a connection's requests and
//! responses, and `socket`, which detects dead clients. `metrics` renders `/metrics`.

mod connection_limit;
#[cfg_attr(not(debug_assertions), expect(dead_code, reason = "only the generator reads the documentation"))]
mod endpoint;
mod handlers;
mod hints;
mod listener;
mod message;
mod metrics;
mod middleware;
#[cfg(debug_assertions)]
mod openapi;
mod request;
mod response;
mod router;
mod socket;
mod state;

pub use handlers::effective;
pub use listener::accept::{ClientListener, listen};
pub use listener::probes::ProbeListener;
pub use message::IncomingRequest;
pub use message::delegate::{DelegatedKind, DelegatedRequest, ProtocolMatcher};
#[cfg(debug_assertions)]
pub use openapi::{acquiring_paths, text as document};
pub use request::json::JsonBody;
pub use response::wire::cluster_id;
pub use state::hosts::AllowedHosts;
pub use state::{Assets, HttpState};
