//! Decides when to write a checkpoint and how much log to retain behind it. This task runs on every node.
//!
//! The leader also retains the entries that [lagging members](super::log_retention) need.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coracle_store::{InjectedBug, Revision};
use openraft::RaftMetrics;
use tokio::time::Instant;

use super::log_retention::LogRetention;
use crate::state::inner::NodeInner;
use crate::storage::archive;
use crate::storage::checkpoint::{self, CheckpointPosition, CheckpointSize};
use crate::types::{NodeId, RaftTypes};

const TICK: Duration = Duration::from_millis(100);
/// How long to wait before retrying a checkpoint on a full disk.
const FULL_RETRY: Duration = Duration::from_secs(1);
/// How long to wait for openraft to register a checkpoint as a snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(1);
/// The bytes of log that are retained on a full disk. A member that lags by more receives a snapshot.
const KEEP_BYTES_WHEN_FULL: u64 = 1 << 20;

pub async fn run(node: Arc<NodeInner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut last = Instant::now();
    let mut unwritten = false;
    let mut retention = LogRetention::default();

    loop {
        tick.tick().await;
        if node.shared.stopping() {
            return;
        }

        let log = unsaved_log(&node);
        // When space is low, checkpoint often: deleted data and the log free their space only after a checkpoint.
        let full = node.is_full() || node.disk.is_low_on_space();
        let interval = if full { node.checkpoint_interval.min(FULL_RETRY) } else { node.checkpoint_interval };
        let waits = unwritten || log.unsaved > 0;
        let over = last.elapsed() >= interval;
        if !waits {
            node.checkpoint_metrics.mark_complete(Instant::now());
        }

        let asked = node.shared.checkpoint_requests.take();
        let due = log.is_checkpoint_due(node.checkpoint_bytes) || (waits && over) || !asked.is_empty();
        if due {
            match write(&node).await {
                Ok(()) => {
                    tracing::debug!(entries = log.entries, log_bytes = log.unsaved, "checkpoint written");
                    unwritten = false;
                }
                Err(error) if error.is_transient() => unwritten = true,
                Err(error) if node.shared.stopping() => {
                    tracing::warn!(%error, "cannot write a checkpoint during shutdown");
                    return;
                }
                Err(error) => {
                    node.shared.fail(&format!("checkpoint failed: {error}"));
                    return;
                }
            }
        }

        for requester in asked {
            let _ = requester.send(!unwritten);
        }

        if due || (full && over) {
            last = Instant::now();
            purge(&node, full || unwritten, &mut retention).await;
        }
    }
}

fn unsaved_log(node: &NodeInner) -> UnsavedLog {
    let applied = node.shared.read();
    let index = applied.position.map_or(0, |id| id.index);
    let saved = node.shared.checkpointed.load(Ordering::Acquire);
    let (voters, rank) = rank(node.id, applied.membership.voter_ids());
    UnsavedLog { unsaved: applied.unsaved, entries: index.saturating_sub(saved), index, voters, rank }
}

/// The applied entries since the last checkpoint, and this node's position in the checkpoint rotation.
#[derive(Clone, Copy)]
struct UnsavedLog {
    /// The size of those entries in bytes. `entries` is their number.
    unsaved: u64,
    entries: u64,
    /// The index of the last applied entry.
    index: u64,
    voters: u64,
    /// This node's position among the voters, or `None` for a learner.
    rank: Option<u64>,
}

impl UnsavedLog {
    /// Returns whether a checkpoint is due, given a target of about `bytes` bytes of log per checkpoint.
    ///
    /// All nodes apply the same log, so they would all checkpoint at once and slow down the majority that writes wait
    /// for. They therefore take turns based on the log index: a cycle is 2ᵏ entries, about one checkpoint's worth, and
    /// each voter has its own part of the cycle.
    fn is_checkpoint_due(&self, bytes: u64) -> bool {
        let Some(rank) = self.rank.filter(|_| self.voters > 1) else { return self.unsaved >= bytes };
        if self.unsaved < bytes / 2 {
            return false;
        }
        // A cycle covers two thirds to four thirds of `bytes`. Shorter cycles end where longer ones do, so nodes that
        // compute different lengths (as after a restart) still mostly avoid each other.
        let entries = u128::from(self.entries) * u128::from(bytes) / u128::from(self.unsaved.max(1));
        let cycle = (entries * 4 / 3).max(1).ilog2();
        let turn = ((u128::from(self.index) % (1 << cycle)) * u128::from(self.voters)) >> cycle;
        turn == u128::from(rank) || self.unsaved >= bytes + bytes / 2
    }
}

/// Returns the number of voters, and the position of `id` among them.
fn rank(id: NodeId, voters: impl Iterator<Item = NodeId>) -> (u64, Option<u64>) {
    let mut count = 0;
    let mut before = 0;
    let mut found = false;
    for voter in voters {
        count += 1;
        before += u64::from(voter < id);
        found |= voter == id;
    }
    (count, found.then_some(before))
}

/// Writes one checkpoint now.
///
/// # Errors
/// If the write fails. Unless the error is [transient](checkpoint::Error::is_transient), nothing more may be written.
pub async fn write(node: &NodeInner) -> Result<(), checkpoint::Error> {
    let mut has_lost_delta = node.shared.has_lost_delta.lock().await;
    if *has_lost_delta {
        return Err(checkpoint::Error::Stopped);
    }

    let started = Instant::now();
    let log = node.wal.log_bytes_after(node.shared.checkpointed.load(Ordering::Acquire));
    let (delta, position, extent, tail_start) = {
        let mut applied = node.shared.write();
        applied.unsaved = 0;
        let position = CheckpointPosition {
            cluster: node.cluster,
            applied: applied.position,
            membership: applied.membership.clone(),
        };
        let extent = CheckpointSize { log, state: applied.bytes() };
        (applied.store.take_delta(), position, extent, applied.store.tail_start())
    };

    // An error or a cancellation during this wait drops the delta.
    *has_lost_delta = true;
    sync_archive(node, tail_start).await?;
    *has_lost_delta = false;

    let reached = match node.disk.write(delta, position, extent).await {
        Ok(reached) => reached,
        // A snapshot was installed in the meantime, and it includes all of these changes.
        Err(checkpoint::Error::Backwards { durable, .. }) => durable,
        Err(error) => return Err(error),
    };

    node.wal.set_checkpointed(reached);
    node.shared.checkpointed.fetch_max(reached.map_or(0, |id| id.index), Ordering::AcqRel);
    node.checkpoint_metrics.written.fetch_add(1, Ordering::Relaxed);
    node.checkpoint_metrics.micros.time(started.elapsed());
    node.checkpoint_metrics.mark_complete(started);
    Ok(())
}

/// Makes the changes that a checkpoint no longer holds durable in the archive. If the archive cannot be written, the
/// checkpoint goes ahead, because only a checkpoint frees the log's space. A crash then leaves a hole.
async fn sync_archive(node: &NodeInner, tail_start: Revision) -> Result<(), checkpoint::Error> {
    let failed = |source| checkpoint::Error::Io { action: "sync", file: archive::FOLDER.into(), source };
    if !node.shared.archive.sync(tail_start).await.map_err(failed)? && node.shared.stopping() {
        // The queue is about to be lost. Without this checkpoint, replaying the log fills it again.
        return Err(failed(std::io::Error::other("the history archive cannot be written")));
    }
    Ok(())
}

/// Registers the checkpoint with openraft, and purges the log beyond the retention limits. On a full disk it purges
/// nearly all of it.
async fn purge(node: &NodeInner, full: bool, retention: &mut LogRetention) {
    let stamp = node.wal.stamp();
    let first = stamp.purged.map_or(0, |id| id.index);
    let last = stamp.last.map_or(0, |id| id.index);
    let entries = last.saturating_sub(first);
    let bytes = node.wal.log_bytes();

    // Do not purge at every checkpoint: a purge frees only whole segments.
    node.wal.set_low_on_space(full);
    let keep_bytes = if full { node.keep_bytes.min(KEEP_BYTES_WHEN_FULL) } else { node.keep_bytes };
    if !full && bytes < 2 * keep_bytes && entries < 2 * node.keep_entries {
        return;
    }

    let average = (bytes / entries.max(1)).max(1);
    let keep = node.keep_entries.min(keep_bytes / average);
    let upto = node.shared.checkpointed.load(Ordering::Acquire).min(last.saturating_sub(keep));
    let upto = if InjectedBug::PurgePastCheckpoint.is_on() { node.status().applied } else { upto };
    let upto = retention.purgeable(node, upto, if full { 0 } else { node.disk.available_bytes() });

    if upto > first && node.raft.trigger().snapshot().await.is_ok() {
        // openraft purges only entries that are covered by a snapshot that it knows of.
        let knows = |metrics: &RaftMetrics<RaftTypes>| metrics.snapshot.is_some_and(|id| id.index >= upto);
        let _ = node.raft.wait(Some(SNAPSHOT_TIMEOUT)).metrics(knows, "the checkpoint as a snapshot").await;
        let _ = node.raft.trigger().purge_log(upto).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: u64 = 64 << 20;

    /// Returns the indexes at which each of three nodes checkpoints, if every entry has `entry` bytes.
    fn written(entry: u64, until: u64) -> [Vec<u64>; 3] {
        std::array::from_fn(|rank| {
            let mut written = vec![0];
            // One tick spans many entries.
            for index in (0..until).step_by(700) {
                let entries = index - written[written.len() - 1];
                let rank = Some(rank as u64);
                let log = UnsavedLog { unsaved: entries * entry, entries, index, voters: 3, rank };
                if log.is_checkpoint_due(BYTES) {
                    written.push(index);
                }
            }
            written
        })
    }

    #[test]
    fn voters_stagger_their_checkpoints() {
        for entry in [40, 100, 290, 300, 333, 410, 500, 1_100, 60_000] {
            let about = BYTES / entry;
            let written = written(entry, 40 * about + 50_000);
            for node in &written {
                for (last, next) in node.iter().zip(&node[1..]) {
                    let took = next - last;
                    assert!(
                        (about / 2..about * 3 / 2 + 700).contains(&took),
                        "entry={entry} {took} of {about}"
                    );
                }
            }
            if about < 10_000 {
                continue;
            }
            // After the first rotation, any two checkpoints are at least a fifth of a cycle apart.
            let mut all: Vec<u64> =
                written.iter().flatten().copied().filter(|index| *index > 2 * about).collect();
            all.sort_unstable();
            let closest = all.iter().zip(&all[1..]).map(|(one, next)| next - one).min().unwrap();
            assert!(closest >= about / 5, "entry={entry} {closest} of {about} entries apart");
        }
    }

    #[test]
    fn single_voter_and_learner_checkpoint_by_size() {
        for (voters, rank) in [(1, Some(0)), (3, None)] {
            let log = |unsaved| UnsavedLog { unsaved, entries: 1_000, index: 1_000, voters, rank };
            assert!(!log(BYTES - 1).is_checkpoint_due(BYTES), "{voters} {rank:?}");
            assert!(log(BYTES).is_checkpoint_due(BYTES), "{voters} {rank:?}");
        }
    }

    #[test]
    fn rank_is_position_among_voters() {
        let voters = || [2, 5, 9].into_iter();
        assert_eq!(rank(5, voters()), (3, Some(1)));
        assert_eq!(rank(6, voters()), (3, None));
    }
}
