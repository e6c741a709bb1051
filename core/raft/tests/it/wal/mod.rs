//! Tests of the write-ahead log.

mod codec;
mod crash;
mod damage;
mod faults;
mod fixture;
mod model;
mod purge_ahead;
mod replaced_by_snapshot;
mod suite;
