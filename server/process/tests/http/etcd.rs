//! Tests of the etcd-compatible APIs.

mod archive;
mod long_reads;
mod overload;
mod v2;
