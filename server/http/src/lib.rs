//! ① ⑦ Calls over HTTP with JSON: what was asked is read, one call is made, and the answer is written.
//!
//! What is routed stands in the tables of [`routes`].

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
