//! Explains an outage to operators, with the direction or the disk that fails.

use std::time::Duration;

use super::sample::BUSY_BYTES_PER_SECOND;
use crate::state::inner::NodeInner;
use crate::status::Outage;

/// A disk that has worked on one write of the log for this long is stalled.
const STALLED_AFTER: Duration = Duration::from_secs(2);

impl NodeInner {
    pub fn is_disk_stalled(&self) -> bool {
        self.wal.stats().busy_for() > STALLED_AFTER
    }

    /// Returns a clause that follows this node's name.
    pub fn explain(&self, outage: Outage) -> String {
        let is_called = || self.peers.ids().into_iter().any(|peer| self.peers.is_pinged_by(peer));
        let leader = self.members().into_iter().find(|member| member.leader && member.id != self.id);
        let leader =
            leader.map_or_else(|| "the leader".to_owned(), |it| format!("the leader {}", it.member.name));

        match outage {
            _ if self.disk.is_installing() => "is installing a snapshot".to_owned(),
            _ if self.is_disk_stalled() => "has a disk that does not respond".to_owned(),
            Outage::NoMajority if is_called() => {
                "has no contact with a leader: other members can call it, but its calls to a majority fail"
                    .to_owned()
            }
            Outage::NoMajority | Outage::NoLeader => "has no contact with a leader".to_owned(),
            Outage::LeaderUnheard => {
                "can call the other members, but receives no calls from their leader".to_owned()
            }
            Outage::CannotCallLeader => {
                format!("receives calls from {leader}, but its calls to that member fail")
            }
            Outage::Behind if self.availability.measured().intake < BUSY_BYTES_PER_SECOND => {
                format!("has not caught up: log entries from {leader} arrive slowly or not at all")
            }
            Outage::Behind => format!("has not caught up with {leader}"),
            Outage::CannotCommit => {
                "cannot commit: its log entries do not reach the disks of a majority".to_owned()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use coracle_test_support::wait;
    use tokio::time::advance;

    use super::*;
    use crate::fixture::Cluster;

    #[tokio::test]
    async fn an_fsync_of_a_second_is_no_stalled_disk() {
        let cluster = Cluster::start(1).await;
        let node = &cluster.nodes[0];
        let is_stalled_after = async |seconds| {
            node.wal.stats().set_busy(true);
            advance(Duration::from_secs(seconds)).await;
            node.is_disk_stalled()
        };

        assert!(!is_stalled_after(1).await);
        // A real write of the log resets the measurement.
        wait::until("a longer fsync is a stall", async || is_stalled_after(3).await).await;
        cluster.stop().await;
    }
}
