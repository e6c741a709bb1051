//! Fetches the history that this node lacks from other members, newest first. A node lacks history after it has
//! installed a snapshot, and after it has found damage in its archive.
//!
//! The archive knows its holes, so this task has no state of its own and resumes after a restart.

use std::sync::Arc;
use std::time::Duration;

use coracle_store::checkpoint::chunk::decode_changes;
use coracle_store::{Change, Revision};
use tokio::time::{Instant, sleep};

use crate::messages::history::RevisionRange;
use crate::messages::{PeerQuery, PeerRequest, PeerResponse};
use crate::runtime;
use crate::state::inner::NodeInner;
use crate::types::NodeId;

const TICK: Duration = Duration::from_millis(500);
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
const BYTES_PER_SECOND: u64 = 20 << 20;
/// The most that is collected in memory for one file of the archive.
const MAX_BATCH_BYTES: u64 = 8 << 20;
const WARN_INTERVAL: Duration = Duration::from_mins(1);

pub async fn run(node: Arc<NodeInner>) {
    // While history is missing: when the backfill last made progress or logged a warning.
    let mut active_at = None::<Instant>;
    let mut source = None;

    while !node.shared.stopping() {
        node.history_source.expire(Instant::now());

        let holes = node.missing_history();
        if holes.is_empty() {
            if active_at.take().is_some() {
                tracing::info!("no history is missing on this node any more");
            }
            sleep(TICK).await;
            continue;
        }

        let changes: u64 = holes.iter().map(|hole| hole.upto.0 - hole.after.0).sum();
        let active_at = active_at.get_or_insert_with(|| {
            tracing::info!(changes, "fetching missing history from other members");
            Instant::now()
        });

        match fill_newest(&node, &holes, source).await {
            Ok(peer) => {
                source = Some(peer);
                *active_at = Instant::now();
            }
            Err(reason) => {
                if active_at.elapsed() >= WARN_INTERVAL {
                    tracing::warn!(changes, reason, "cannot fetch missing history");
                    *active_at = Instant::now();
                }
                sleep(TICK).await;
            }
        }
    }
}

/// Stores one batch of the newest hole for which a member has changes, and returns that member. It tries `source`
/// first, so that a member which does not respond delays only the first batch.
async fn fill_newest(
    node: &NodeInner,
    holes: &[RevisionRange],
    source: Option<NodeId>,
) -> Result<NodeId, String> {
    let archive = &node.shared.archive;
    let budget = node.history_budget.get();
    // The leader compacts what does not fit, and the holes with it.
    if node.is_full() || archive.stats().disk_bytes > budget.available {
        return Err("the disk is low on space".to_owned());
    }

    let mut peers = node.members();
    peers.retain(|member| member.id != node.id);
    peers.sort_by_key(|member| (member.reachable == Some(false), Some(member.id) != source, member.leader));

    for hole in holes.iter().rev() {
        for peer in &peers {
            let batch = fetch_batch(node, peer.id, *hole).await;
            if !batch.is_empty() {
                archive.fill(batch).await.map_err(|error| format!("cannot write it: {error}"))?;
                return Ok(peer.id);
            }
        }
    }

    Err("no reachable member has it".to_owned())
}

/// Returns consecutive changes that end where `hole` does, oldest first, or none if the peer cannot provide them.
async fn fetch_batch(node: &NodeInner, peer: NodeId, mut hole: RevisionRange) -> Vec<Arc<Change>> {
    let max_bytes = node.shared.archive.segment_bytes().min(MAX_BATCH_BYTES);
    let mut batch = Vec::new();
    let mut bytes = 0;
    while hole.after < hole.upto && bytes < max_bytes && !node.shared.stopping() {
        let Some(changes) = fetch(node, peer, hole).await else { break };
        let size: u64 = changes.iter().map(|change| change.bytes() as u64).sum();
        bytes += size;
        hole.upto = Revision(hole.upto.0 - changes.len() as u64);
        batch.extend(changes.into_iter().rev().map(Arc::new));
        sleep(Duration::from_micros(size * 1_000_000 / BYTES_PER_SECOND)).await;
    }
    batch.reverse();
    batch
}

/// Requests the newest changes of `range`, and verifies them.
async fn fetch(node: &NodeInner, peer: NodeId, range: RevisionRange) -> Option<Vec<Change>> {
    let mut encoded = Vec::new();
    let checksum = loop {
        let request = PeerRequest::Query(PeerQuery::Changes(range, encoded.len() as u64));
        let deadline = Instant::now() + node.timing.with_round_trips(QUERY_TIMEOUT, 4);
        let Ok(PeerResponse::Changes(Some(part))) = node.call_peer(peer, &request, deadline).await else {
            return None;
        };

        encoded.extend_from_slice(&part.bytes);
        if part.bytes.is_empty() || encoded.len() as u64 >= part.total {
            break part.checksum;
        }
    };

    let decode = move || {
        let changes = (crc32c::crc32c(&encoded) == checksum).then(|| decode_changes(&encoded).ok())??;
        is_end_of(range, changes.iter().map(|change| change.revision)).then_some(changes)
    };
    let changes = runtime::spawn_blocking(decode).await.ok()?;

    if changes.is_none() {
        tracing::warn!(peer, revision = range.upto.0, "a member sent damaged history; ignoring it");
    }
    changes
}

/// Returns whether these are the last revisions of `range`, in order, and at least one.
fn is_end_of(range: RevisionRange, revisions: impl ExactSizeIterator<Item = Revision>) -> bool {
    let count = revisions.len() as u64;
    (1..=range.upto.0 - range.after.0).contains(&count)
        && revisions.eq((range.upto.0 - count + 1..=range.upto.0).map(Revision))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_consecutive_end_of_the_range_is_accepted() {
        let range = RevisionRange { after: Revision(2), upto: Revision(5) };
        let accepts = |revisions: &[u64]| is_end_of(range, revisions.iter().copied().map(Revision));
        assert!(accepts(&[5]));
        assert!(accepts(&[3, 4, 5]));
        for wrong in [&[][..], &[3, 4], &[3, 5], &[5, 4], &[2, 3, 4, 5], &[5, 6]] {
            assert!(!accepts(wrong), "{wrong:?}");
        }
    }
}
