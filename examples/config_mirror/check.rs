//! Verifies that the trees are equal and that the event record matches the history exactly.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use coracle_client::{Coracle, WatchUpdate};
use coracle_examples::Cluster;
use futures::StreamExt as _;

use crate::record::RecordedEvent;
use crate::{END, PREFIX, tree};

/// Checks that two trees have the same files with the same content.
pub fn equal_trees(left: &Path, right: &Path) -> Result<()> {
    let here = tree::files(left)?;
    let there = tree::files(right)?;
    if let Some(path) = here.symmetric_difference(&there).next() {
        bail!("only on one side: {}", path.display());
    }
    for path in here {
        ensure!(fs::read(left.join(&path))? == fs::read(right.join(&path))?, "differs: {}", path.display());
    }
    Ok(())
}

/// Checks that the record is in order, and agrees with the current keys and with each node's history.
pub async fn events(
    client: &Coracle,
    cluster: &Cluster,
    seen: &[RecordedEvent],
    before: u64,
) -> Result<String> {
    in_order(seen)?;
    versions_are_dense(seen)?;

    let now = client.kv().list(PREFIX).keys_only().limit(1000).read_all().await?;
    let last = last_of_each_key(seen);
    ensure!(
        now.items.len() == last.values().filter(|event| event.op == "put").count(),
        "keys and record differ"
    );
    for entry in &now.items {
        let key = entry.key.as_bytes().escape_ascii().to_string();
        let event = last.get(key.as_str()).with_context(|| format!("missing in the record: {key}"))?;
        let revision = entry.mod_revision;
        let version = entry.version;
        ensure!((event.revision, event.version) == (revision, version), "the last change differs: {key}");
    }

    for node in &cluster.nodes {
        let kept = history(&node.url(), before).await.with_context(|| format!("history of {}", node.name))?;
        if let Some((one, other)) = kept.iter().zip(seen).find(|(one, other)| one != other) {
            bail!("{}: its history has {one:?} where the follower saw {other:?}", node.name);
        }
        ensure!(kept.len() == seen.len(), "{}: {} events kept, {} seen", node.name, kept.len(), seen.len());
    }

    Ok(format!(
        "{} events, none missing, doubled or out of order; revisions {} to {}; the same history on {} nodes",
        seen.len(),
        seen.first().map_or(0, |event| event.revision),
        seen.last().map_or(0, |event| event.revision),
        cluster.nodes.len(),
    ))
}

/// Checks that revisions increase, and that positions count up within a revision.
fn in_order(seen: &[RecordedEvent]) -> Result<()> {
    for pair in seen.windows(2) {
        let next_place = pair[1].revision == pair[0].revision && pair[1].place == pair[0].place + 1;
        let next_revision = pair[1].revision > pair[0].revision && pair[1].place == 0;
        ensure!(next_place || next_revision, "out of order: {:?} then {:?}", pair[0], pair[1]);
    }
    Ok(())
}

/// Checks that each key's versions count up from 1 and restart after a delete, so no event is missing or duplicated.
fn versions_are_dense(seen: &[RecordedEvent]) -> Result<()> {
    let mut versions: BTreeMap<&str, u64> = BTreeMap::new();
    for event in seen {
        let version = versions.entry(&event.key).or_default();
        let expected = if event.op == "delete" { 0 } else { *version + 1 };
        ensure!(event.version == expected, "version {expected} expected: {event:?}");
        *version = expected;
    }
    Ok(())
}

fn last_of_each_key(seen: &[RecordedEvent]) -> BTreeMap<&str, &RecordedEvent> {
    seen.iter().map(|event| (event.key.as_str(), event)).collect()
}

/// Returns one node's history after the revision `before`.
async fn history(url: &str, before: u64) -> Result<Vec<RecordedEvent>> {
    let client = Coracle::connect([url]).await?;
    let mut watch = client.kv().watch_prefix(PREFIX).error_on_gap().start_after(before);
    let mut kept = Vec::new();
    loop {
        let update = tokio::time::timeout(Duration::from_secs(30), watch.next()).await?;
        if let WatchUpdate::Change { revision, events, .. } = update.context("the stream ended")?? {
            kept.extend(
                events.iter().enumerate().map(|(place, event)| RecordedEvent::new(revision, place, event)),
            );
        }
        if kept.last().is_some_and(|event| event.key == END) {
            return Ok(kept);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(revision: u64, key: &str, version: u64) -> RecordedEvent {
        RecordedEvent { revision, place: 0, op: "put".into(), version, bytes: 1, key: key.into() }
    }

    #[test]
    fn missing_duplicate_and_reordered_events_are_detected() {
        let good = [put(2, "a", 1), put(3, "b", 1), put(4, "a", 2), put(5, "a", 3)];
        assert!(in_order(&good).is_ok());
        assert!(versions_are_dense(&good).is_ok());
        let missing = [put(2, "a", 1), put(5, "a", 3)];
        assert!(versions_are_dense(&missing).is_err());
        let doubled = [put(2, "a", 1), put(2, "a", 1)];
        assert!(in_order(&doubled).is_err());
        let misplaced = [put(3, "b", 1), put(2, "a", 1)];
        assert!(in_order(&misplaced).is_err());
    }
}
