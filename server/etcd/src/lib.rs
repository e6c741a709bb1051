//! Serves etcd's protocols: v3 over gRPC and JSON, from one table of methods, and v2.
//!
//! [`methods`] lists the v3 methods. `docs/migration/etcd-compatibility.md` lists the differences from etcd.

mod call;
mod deadline;
mod door;
mod errors;
mod gate;
mod gateway;
mod grpc;
mod intake;
mod message;
mod methods;
mod serve;
mod wire;

mod auth;
mod cluster;
mod health;
mod kv;
mod lease;
mod line;
mod maintenance;
mod snapshot;
mod v2;
mod watch;

pub use door::{Route, reject_host, route};
pub use message::{Body, Response};
