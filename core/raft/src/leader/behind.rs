//! Members that lag, and the log that is kept for them.
//!
//! The log goes on while a snapshot is on its way. Without what came after it the next one would have to follow, and so on
//! for as long as clients write. So the leader forgets nothing that a member lacks: one that needs a snapshot lacks all
//! there is. It ends when the member has caught up, is silent, or the log takes as much of the disk as is left free.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::inner::Inner;
use crate::types::NodeId;

/// Whoever has said nothing for so long is gone. One that installs a snapshot says so each second, and nothing else.
const SILENT: Duration = Duration::from_secs(15);

#[derive(Default)]
pub struct Behind {
    /// Frames that have come from each member, and when that was last another number.
    heard: BTreeMap<NodeId, (u64, Instant)>,
    /// For whom there is no room, as has been said.
    given_up: Option<NodeId>,
}

impl Behind {
    /// How much of the log up to `upto` may go, if there is so much `room` on the disk.
    pub fn purgeable(&mut self, node: &Inner, upto: u64, room: u64) -> u64 {
        self.listen(node);
        // Only who leads knows how far the others are.
        let members = if node.leads() { node.members() } else { Vec::new() };
        let there = |id| self.heard.get(&id).is_some_and(|(_, at)| at.elapsed() < SILENT);
        let behind = members.iter().filter(|member| member.matched < Some(upto) && there(member.id));
        let Some(last) = behind.min_by_key(|member| member.matched) else {
            self.given_up = None;
            return upto;
        };
        let log = node.wal.log_bytes();
        if log < room {
            return last.matched.unwrap_or(0);
        }
        if self.given_up.replace(last.id) != Some(last.id) {
            tracing::warn!(
                member = last.member.name,
                log,
                room,
                "no room to keep the log until a member has caught up, which may need one snapshot after another: write \
                 less for a while, or give this node a larger disk"
            );
        }
        upto
    }

    fn listen(&mut self, node: &Inner) {
        let mut frames = BTreeMap::<NodeId, u64>::new();
        for (id, _, traffic) in node.peers.traffic() {
            *frames.entry(id).or_default() += traffic.frames_in;
        }
        self.heard.retain(|id, _| frames.contains_key(id));
        for (id, frames) in frames {
            let heard = self.heard.entry(id).or_insert((0, Instant::now()));
            if heard.0 != frames {
                *heard = (frames, Instant::now());
            }
        }
    }
}
