//! Explains to operators why there is no leader: which voters are missing, at which addresses they were dialed, and why
//! that failed.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::event_log::MemberEventLog;
use crate::runtime;
use crate::state::inner::NodeInner;
use crate::status::{MemberStatus, Outage};

const TICK: Duration = Duration::from_secs(1);
/// How long the cluster may have no leader before a warning is logged. An election takes less.
const WARN_AFTER: Duration = Duration::from_secs(3);
/// How often the warning is repeated.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

impl NodeInner {
    fn describe_unreachable(&self, status: &MemberStatus) -> String {
        let reason = self.peers.connection_error(status.id).unwrap_or_else(|| "no response yet".to_owned());
        format!("{} at {} ({reason})", status.member.name, status.member.peer)
    }

    /// Returns a message that explains why there is no leader, or `None` if there is one.
    pub fn why_no_leader(&self) -> Option<String> {
        if self.leader().is_some() {
            return None;
        }
        if self.disk.is_installing() {
            return Some("no contact with the leader while this node installs its snapshot".to_owned());
        }
        if self.known_leader().is_some() && !self.shared.is_level_served() {
            return Some(format!(
                "this node does not serve until its data has risen from feature level {} to {}. If that does not happen, the other members run an older release or have --hold-level: upgrade them too, as docs/operations/upgrade.md describes",
                self.shared.read().store.level().0,
                runtime::oldest_served_level().0
            ));
        }
        if let Some(outage @ (Outage::CannotCallLeader | Outage::CannotCommit)) = self.availability.outage() {
            return Some(format!("no leader that works: this node {}", self.explain(outage)));
        }

        Some(self.explain_missing_election())
    }

    /// Explains why the voters have not elected a leader, judging by which of them this node can reach.
    fn explain_missing_election(&self) -> String {
        let members = self.members();
        let voters = members.iter().filter(|member| member.voter);
        let absent = voters
            .clone()
            .filter(|member| member.id != self.id && self.peers.reachable(member.id) != Some(true));
        let absent: Vec<String> = absent.map(|member| self.describe_unreachable(member)).collect();
        let distant = voters
            .clone()
            .filter_map(|voter| Some((self.too_long_round_trip(voter.id)?, &voter.member.name)));
        let all = voters.clone().count();
        let there = voters.count() - absent.len();

        if members.is_empty() {
            "no leader: this node has not heard from its cluster yet".to_owned()
        } else if there > 1 && !self.notices.is_reached_by_any() {
            let known =
                members.iter().find(|member| member.id == self.id).map(|own| own.member.peer.as_str());
            format!(
                "no leader: this node reaches the other members, but they cannot reach it. It listens for peers on {}, and they dial {}: set --peer-listen to that address, or to another reachable address of this machine",
                self.peer_address().map_or_else(String::new, |address| address.to_string()),
                known.unwrap_or("no address")
            )
        } else if 2 * there > all
            && let Some((round_trip, name)) = distant.max()
        {
            format!(
                "no leader: the round trip to {name} takes {round_trip:?}, which is too long for an election timeout of {:?}: raise --heartbeat-interval and --election-timeout on all nodes",
                self.timing.election_timeout
            )
        } else if let Some(outage @ Outage::LeaderUnheard) = self.availability.outage() {
            format!("no leader: this node {}", self.explain(outage))
        } else if 2 * there > all {
            format!("no leader yet: {there} of {all} voters are reachable, and will elect one")
        } else {
            format!(
                "no leader: {there} of {all} voters are reachable, and {} are needed. Cannot reach {}: start them, or fix the connection. Use `coracle recover` only if they are permanently lost",
                all / 2 + 1,
                absent.join(", ")
            )
        }
    }
}

/// Logs membership events, and logs periodically why there is no leader.
pub async fn run(node: Arc<NodeInner>) {
    let mut since = Instant::now();
    let mut last_logged = None::<Instant>;
    let mut roll = MemberEventLog::default();

    while !node.shared.stopping() {
        sleep(TICK).await;
        roll.log_changes(&node);

        let Some(why) = node.why_no_leader() else {
            since = Instant::now();
            last_logged = None;
            continue;
        };

        if since.elapsed() > node.timing.scale(WARN_AFTER)
            && last_logged.is_none_or(|last_logged| last_logged.elapsed() > REPEAT_INTERVAL)
        {
            tracing::warn!("{why}");
            last_logged = Some(Instant::now());
        }
    }
}
