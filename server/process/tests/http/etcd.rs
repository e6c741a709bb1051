//! Tests of the etcd-compatible APIs.

mod long_reads;
mod overload;
mod v2;
