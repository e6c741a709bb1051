//! Serves etcd's protocols: v3 over gRPC and JSON, from one table of methods, and v2.
//!
//! [`methods`] lists the v3 methods. `docs/migration/etcd-compatibility.md` lists the differences from etcd.

mod auth;
mod call;
mod counted_call;
mod deadline;
mod dispatch;
mod encoder;
mod errors;
mod gateway;
mod grpc;
mod http_message;
mod limits;
mod methods;
mod request_body;
mod router;
mod services;
mod wire;

mod health;
mod v2;

pub use http_message::{Body, Response};
pub use router::{EtcdRoute, reject_host, route};
