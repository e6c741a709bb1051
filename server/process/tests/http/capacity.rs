//! Tests of limits, overload and the cost of reads.

mod alerting;
mod backlog;
mod bounded_reads;
mod limit_table;
mod limits;
mod memory;
