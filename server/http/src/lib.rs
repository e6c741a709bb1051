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
//! `metrics` renders `/metrics`, and `docs` serves the manual.

mod ask;
mod door;
mod forms;
mod say;

mod auth;
mod barriers;
mod cluster;
mod counters;
mod elections;
mod events;
mod fences;
mod groups;
mod guide;
mod keys;
mod latches;
mod locks;
mod members;
mod operations;
mod queues;
mod routes;
mod semaphores;
mod services;
mod sessions;
mod snapshot;
mod topics;
mod txn;

pub use ask::json::JsonBody;
pub use cluster::cluster_id;
pub use door::accept::{Listening, listen};
pub use door::edge::Edge;
pub use door::guest::{Guest, Visit};
pub use door::hosts::Hosts;
pub use door::message::Request;
pub use door::probes::Probes;
pub use routes::openapi::text as document;
