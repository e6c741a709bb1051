//! The route tables, which list every endpoint with its parameters, responses and errors.
//!
//! Each row is both a route and its documentation; see [`crate::routes::endpoint`]. Most resource types have their own
//! file. Semaphores and elections are in `claims`, latches in `counters`, transactions in `kv`, and members
//! and the operational endpoints such as `/metrics` in `cluster`.

pub mod endpoint;
pub mod openapi;
pub mod params;
pub mod permissions;
pub mod router;

mod auth;
mod barriers;
mod claims;
mod cluster;
mod counters;
mod events;
mod fences;
mod groups;
mod kv;
mod locks;
mod queues;
mod rates;
mod schedules;
mod services;
mod sessions;
mod topics;
mod versions;

use crate::routes::endpoint::RouteGroup;

/// Returns all route groups, in the order in which they are documented.
pub fn route_groups() -> Vec<RouteGroup> {
    vec![
        kv::group(),
        versions::group(),
        sessions::group(),
        services::group(),
        locks::group(),
        queues::group(),
        schedules::group(),
        rates::group(),
        barriers::group(),
        topics::group(),
        claims::semaphore_group(),
        claims::election_group(),
        counters::latches(),
        counters::counters(),
        groups::group(),
        fences::group(),
        auth::group(),
        cluster::cluster_group(),
        cluster::operations_group(),
    ]
}
