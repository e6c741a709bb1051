//! Logs when members join, become voters, become unreachable, come back and are removed.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::state::inner::NodeInner;
use crate::types::NodeId;

/// A connection that is restored within this time is not logged.
const WARN_AFTER: Duration = Duration::from_millis(1500);
/// The minimum time between two lines about one outage, if the reason has changed.
const NEW_REASON_INTERVAL: Duration = Duration::from_secs(5);
/// The same, if the reason is unchanged.
const REPEAT_INTERVAL: Duration = Duration::from_mins(1);

/// The members as of the last check.
#[derive(Default)]
pub struct MemberEventLog(BTreeMap<NodeId, LastSeenMember>);

struct LastSeenMember {
    name: String,
    voter: bool,
    absence: Option<MemberOutage>,
}

struct MemberOutage {
    since: Instant,
    last_logged: Option<(String, Instant)>,
}

impl MemberEventLog {
    pub fn log_changes(&mut self, node: &NodeInner) {
        let mut before = std::mem::take(&mut self.0);
        let is_first = before.is_empty();
        let now = Instant::now();

        for status in node.members() {
            let id = status.id;
            let voter = status.voter;
            let name = status.member.name;
            let peer = status.member.peer;

            let seen = before.remove(&id);
            match &seen {
                None if !is_first => tracing::info!(id, voter, "member {name} at {peer} has joined"),
                Some(seen) if voter && !seen.voter => tracing::info!(id, "member {name} is now a voter"),
                _ => {}
            }

            let mut absence = seen.and_then(|seen| seen.absence);
            if let Some(reason) = node.peers.connection_error(id) {
                if absence.get_or_insert(MemberOutage { since: now, last_logged: None }).is_due(&reason, now)
                {
                    tracing::warn!(id, "member {name} at {peer} cannot be reached: {reason}");
                }
            } else if node.peers.connected_address(id).is_some()
                && let Some(MemberOutage { since, last_logged: Some(_) }) = absence.take()
            {
                tracing::info!(id, away_seconds = (now - since).as_secs(), "member {name} at {peer} is back");
            }

            self.0.insert(id, LastSeenMember { name, voter, absence });
        }

        for (id, gone) in before {
            tracing::info!(id, "member {} was removed", gone.name);
        }
    }
}

impl MemberOutage {
    fn is_due(&mut self, reason: &str, now: Instant) -> bool {
        let due = match &self.last_logged {
            None => self.since + WARN_AFTER,
            Some((logged, at)) => *at + if logged == reason { REPEAT_INTERVAL } else { NEW_REASON_INTERVAL },
        };
        if now >= due {
            self.last_logged = Some((reason.to_owned(), now));
        }
        now >= due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_is_logged_first_on_new_reason_and_periodically() {
        let since = Instant::now();
        let mut absence = MemberOutage { since, last_logged: None };
        let reason = |second| if second < 70 { "down" } else { "expired" };
        let logged =
            (0..140).filter(|second| absence.is_due(reason(*second), since + Duration::from_secs(*second)));
        assert_eq!(logged.collect::<Vec<_>>(), [2, 62, 70, 130]);
    }
}
