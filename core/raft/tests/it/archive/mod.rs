//! Tests of the history archive.

mod cost;
mod damage;
mod faults;
mod fixture;
mod format;
mod history;
mod large_values;
mod model;
mod node;
mod readers;
