//! Why there is no leader, for whoever looks at this node: which voters are missing, where they were looked for, and why in vain.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::roll::Roll;
use crate::inner::Inner;
use crate::node::MemberStatus;

const TICK: Duration = Duration::from_secs(1);
/// An election takes less.
const PATIENCE: Duration = Duration::from_secs(3);
/// How often the log says it while it lasts.
const REMINDER: Duration = Duration::from_secs(30);

impl Inner {
    fn missed(&self, status: &MemberStatus) -> String {
        let reason = self.peers.trouble(status.id).unwrap_or_else(|| "no answer yet".to_owned());
        format!("{} at {} ({reason})", status.member.name, status.member.peer)
    }

    /// `None` while there is a leader.
    pub fn why_no_leader(&self) -> Option<String> {
        if self.leader().is_some() {
            return None;
        }
        if self.disk.is_installing() {
            return Some("not listening to the leader: installing its snapshot".to_owned());
        }
        let members = self.members();
        let voters = members.iter().filter(|member| member.voter);
        let absent = voters
            .clone()
            .filter(|member| member.id != self.id && self.peers.reachable(member.id) != Some(true));
        let absent: Vec<String> = absent.map(|member| self.missed(member)).collect();
        let distant = voters
            .clone()
            .filter_map(|voter| Some((self.too_long_round_trip(voter.id)?, &voter.member.name)));
        let (all, there) = (voters.clone().count(), voters.count() - absent.len());
        Some(if members.is_empty() {
            "no leader: this node has not heard from its cluster yet".to_owned()
        } else if there > 1 && !self.board.is_found_by_any() {
            let known =
                members.iter().find(|member| member.id == self.id).map(|own| own.member.peer.as_str());
            format!(
                "no leader: the others answer, and do not find this node, which listens for them on {}. They look for it at {}: start it with that address as --peer-listen, or with one of this machine",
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
        } else if 2 * there > all {
            format!("no leader yet: {there} of {all} voters are there, and will elect one")
        } else {
            format!(
                "no leader: {there} of {all} voters are there, and it takes {}. Nobody answers as {}: start them, or fix the connection. Only if they are lost for good, use `coracle recover`",
                all / 2 + 1,
                absent.join(", ")
            )
        })
    }
}

/// Say it in the log, at first and now and then.
pub async fn run(node: Arc<Inner>) {
    let (mut since, mut said) = (Instant::now(), None::<Instant>);
    let mut roll = Roll::default();
    while !node.shared.stopping() {
        sleep(TICK).await;
        roll.call(&node);
        let Some(why) = node.why_no_leader() else {
            (since, said) = (Instant::now(), None);
            continue;
        };
        if since.elapsed() > node.timing.scale(PATIENCE) && said.is_none_or(|said| said.elapsed() > REMINDER)
        {
            tracing::warn!("{why}");
            said = Some(Instant::now());
        }
    }
}
