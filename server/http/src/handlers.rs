//! The endpoints and their handlers, with one module per resource type. `shared` has what several of them need.

pub(crate) mod attention;
pub(crate) mod auth;
pub(crate) mod barriers;
pub(crate) mod cluster;
pub(crate) mod counters;
pub(crate) mod docs;
pub mod effective;
pub(crate) mod elections;
pub(crate) mod events;
pub(crate) mod fences;
pub(crate) mod groups;
pub(crate) mod keys;
pub(crate) mod latches;
pub(crate) mod locks;
pub(crate) mod members;
pub(crate) mod operations;
mod prelude;
pub(crate) mod queues;
pub(crate) mod rates;
pub(crate) mod schedules;
pub(crate) mod semaphores;
pub(crate) mod services;
pub(crate) mod sessions;
pub(crate) mod shared;
pub(crate) mod snapshot;
pub(crate) mod summary;
pub(crate) mod topics;
pub(crate) mod txn;
pub(crate) mod versions;

use std::sync::OnceLock;

use crate::endpoint::{Endpoint, RouteGroup};

/// Returns all endpoints, in the order in which they are documented.
pub fn route_groups() -> &'static [RouteGroup] {
    static GROUPS: OnceLock<Vec<RouteGroup>> = OnceLock::new();
    GROUPS.get_or_init(|| {
        vec![
            keys::group(),
            versions::group(),
            sessions::group(),
            services::group(),
            locks::group(),
            queues::group(),
            schedules::group(),
            rates::group(),
            barriers::group(),
            topics::group(),
            semaphores::group(),
            elections::group(),
            latches::group(),
            counters::group(),
            groups::group(),
            fences::group(),
            auth::group(),
            cluster::group(),
            operations::group(),
        ]
    })
}

pub fn endpoints() -> impl Iterator<Item = &'static Endpoint> {
    route_groups().iter().flat_map(|group| &group.endpoints).map(AsRef::as_ref)
}
