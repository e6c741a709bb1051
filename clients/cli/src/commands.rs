//! Implements the commands of the command line, with one module for each command or group of commands.

pub(crate) mod apply;
pub(crate) mod auth;
pub(crate) mod bench;
pub(crate) mod cert;
pub(crate) mod cluster;
pub(crate) mod dev;
pub(crate) mod etcd;
pub(crate) mod events;
pub(crate) mod history;
pub(crate) mod import_etcd;
pub(crate) mod kv;
pub(crate) mod recipes;
pub(crate) mod serve;
pub(crate) mod session;
pub(crate) mod snapshot;
pub(crate) mod txn;
