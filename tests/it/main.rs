//! Tests of the whole program, with real processes, sockets and signals. They are part of the slow tier: run `tests/slow`.

mod api;
mod auth;
mod backup;
mod claims;
mod clients;
mod cluster;
mod dns;
mod etcd;
mod faults;
mod limits;
mod monitoring;
mod network;
mod process;
mod recipes;
mod restore;
mod storage;
mod supervisor;
mod tls;
mod traces;
mod upgrade;
