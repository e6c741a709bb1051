//! Tests the store with golden files, and with property tests against a simple model.

use coracle_store::{Delta, Row, RowSource};

mod access;
mod annotations;
mod commands;
mod cost;
mod countdown;
mod deadlines;
mod deltas;
mod etcd;
mod eviction;
mod gaps;
mod golden;
mod incarnation;
mod model;
mod past_reads;
mod properties;
mod replies;
mod restore;
mod script;
mod traces;
mod traps;
mod versions;
mod watchers;
mod window;
mod words;
mod write_rate;

/// Collects all rows of a delta.
fn rows_of(delta: &Delta) -> Vec<Row> {
    let mut cursor = delta.rows(&mut || ());
    let mut rows = Vec::new();
    while let Some((table, key, value)) = cursor.next() {
        rows.push(Row { table, key: key.to_vec(), value: value.map(<[u8]>::to_vec) });
    }
    rows
}
