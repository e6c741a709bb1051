//! Tests of the client-facing APIs against an in-process node, over real sockets.

mod auth;
mod capacity;
mod conversations;
mod dns;
mod etcd;
mod openapi;
mod protocol;
mod reads;
mod recipes;
mod reference;
mod startup;
mod summary;
mod support;
mod validation;
