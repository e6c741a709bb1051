//! Retains the log entries that lagging members still need.
//!
//! The log keeps growing while a snapshot is being sent. If the entries after the snapshot were purged, the member
//! would need another snapshot, and so on for as long as clients write. So the leader purges nothing that a member
//! lacks, and a member that needs a snapshot lacks the whole log. This lasts until the member has caught up or is
//! silent, or until the log is as large as the free disk space.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::state::inner::NodeInner;
use crate::types::NodeId;

/// A member that is silent for this long is considered down, unless it may be pausing to load a snapshot.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);

/// Decides how far the log may be purged without leaving a live member behind.
#[derive(Default)]
pub struct LogRetention {
    /// For each member, the number of frames received from it and when that number last changed.
    heard: BTreeMap<NodeId, (u64, Instant)>,
    /// The member for which the lack of disk space has already been logged.
    warned_about: Option<NodeId>,
}

impl LogRetention {
    /// Returns the index, at most `upto`, up to which the log may be purged. `room` is the free disk space in bytes.
    pub fn purgeable(&mut self, node: &NodeInner, upto: u64, room: u64) -> u64 {
        self.update_last_heard(node);

        // Only the leader knows the progress of the other members.
        let members = if node.is_leader() { node.members() } else { Vec::new() };
        let there = |id| self.heard.get(&id).is_some_and(|(_, at)| at.elapsed() < SILENCE_TIMEOUT);
        let behind = members.iter().filter(|member| member.matched < Some(upto) && there(member.id));
        let Some(last) = behind.min_by_key(|member| member.matched) else {
            self.warned_about = None;
            return upto;
        };

        let log = node.wal.log_bytes();
        if log < room {
            return last.matched.unwrap_or(0);
        }

        if self.warned_about.replace(last.id) != Some(last.id) {
            tracing::warn!(
                member = last.member.name,
                log,
                room,
                "not enough disk space to retain the log for a lagging member, which may then need repeated snapshots: \
                 reduce the write rate for a while, or give this node a larger disk"
            );
        }
        upto
    }

    fn update_last_heard(&mut self, node: &NodeInner) {
        let mut frames = BTreeMap::<NodeId, u64>::new();
        for (id, _, traffic) in node.peers.traffic() {
            *frames.entry(id).or_default() += traffic.frames_in;
        }
        self.heard.retain(|id, _| frames.contains_key(id));
        for (id, frames) in frames {
            let heard = self.heard.entry(id).or_insert((0, Instant::now()));
            if heard.0 != frames || node.peers.is_sending_snapshot(id) {
                *heard = (frames, Instant::now());
            }
        }
    }
}
