//! ① ⑦ The protocols of etcd: version 3 by gRPC and by JSON, from one table of methods, and version 2.
//!
//! What is routed stands in [`methods`]; what differs from etcd in `docs/migration/etcd-compatibility.md`.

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
