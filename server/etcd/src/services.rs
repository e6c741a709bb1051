//! The handlers of etcd's v3 services, shared by gRPC and the JSON gateway. [`crate::methods`] maps each path to its
//! handler.

pub(crate) mod auth;
pub(crate) mod cluster;
pub(crate) mod concurrency;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod maintenance;
pub(crate) mod snapshot;
pub(crate) mod watch;
