//! The route tables, which list every endpoint with its parameters, responses and errors.
//!
//! Each row is both a route and its documentation; see [`crate::routes::endpoint`]. Most resource types have their own
//! file. Semaphores and elections are in `claims`, latches in `counters`, transactions and events in `kv`, and members
//! and the operational endpoints such as `/metrics` in `cluster`.

pub mod access;
pub mod endpoint;
pub mod openapi;
pub mod params;
pub mod router;

mod auth;
mod barriers;
mod claims;
mod cluster;
mod counters;
mod fences;
mod groups;
mod kv;
mod locks;
mod queues;
mod services;
mod sessions;
mod topics;

use crate::routes::endpoint::Family;

/// Returns all route groups, in the order in which they are documented.
pub fn families() -> Vec<Family> {
    vec![
        kv::family(),
        sessions::family(),
        services::family(),
        locks::family(),
        queues::family(),
        barriers::family(),
        topics::family(),
        claims::semaphore_family(),
        claims::election_family(),
        counters::latches(),
        counters::counters(),
        groups::family(),
        fences::family(),
        auth::family(),
        cluster::cluster_family(),
        cluster::operations_family(),
    ]
}
