//! Tests of lists, change streams and the encoding of values.

mod archived_causes;
mod archived_changes;
mod archived_queues;
pub mod attention;
mod catch_up;
mod change_streams;
mod changed_names;
mod filters;
mod history;
mod lists;
mod past_revisions;
pub mod status;
mod streams;
mod value_encoding;
mod versions;
mod without_leader;
