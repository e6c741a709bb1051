//! Measures a node's memory and CPU costs for `docs/operations/sizing.md`.

mod connection;
pub mod learner;
pub mod memory;

use anyhow::{Context, Result};

use crate::node::Node;

/// The value of a metric without labels.
async fn metric(node: &Node, name: &str) -> Result<u64> {
    let text = node.http().get("/metrics").send().await?.text();
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    Ok(value.with_context(|| format!("no metric {name}"))?.parse()?)
}
