//! The edge against a node of its own, over real sockets.

mod browsers;
mod client;
mod connections;
mod conversations;
mod document;
mod etcd_reads;
mod follow;
mod former;
mod framing;
mod gone;
mod hostile;
mod limit_table;
mod limits;
mod lists;
mod looks;
mod names;
mod requests;
mod server;
mod services;
mod startup;
mod streams;
mod subscriptions;
mod tls;
mod topics;
mod v2;
mod waits;
