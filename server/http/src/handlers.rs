//! The request handlers, with one module per resource type. `common` has the logic that several of them share.

pub(crate) mod attention;
pub(crate) mod auth;
pub(crate) mod barriers;
pub(crate) mod cluster;
pub(crate) mod counters;
pub(crate) mod elections;
pub(crate) mod events;
pub(crate) mod fences;
pub(crate) mod groups;
pub(crate) mod keys;
pub(crate) mod latches;
pub(crate) mod locks;
pub(crate) mod members;
pub(crate) mod operations;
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
