//! ① The route tables: what is served, with which parameters, answers and problems.
//!
//! A row is the route and its documentation in one; see [`crate::routes::endpoint`]. A family has a file here; small ones
//! share it: semaphores and elections are in `claims`, latches in `counters`, transactions and events in `kv`, members and
//! `/metrics` and so on in `cluster`.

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

/// Every family, in the order in which the document tells of them.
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
