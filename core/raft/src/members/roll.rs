//! Logs when members join, become voters, become unreachable, come back and are removed.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::inner::Inner;
use crate::types::NodeId;

/// A connection that is restored within this time is not logged.
const PATIENCE: Duration = Duration::from_millis(1500);
/// The minimum time between two lines about one outage, if the reason has changed.
const NEWS: Duration = Duration::from_secs(5);
/// The same, if the reason is unchanged.
const REMINDER: Duration = Duration::from_mins(1);

/// The members as of the last check.
#[derive(Default)]
pub struct Roll(BTreeMap<NodeId, Seen>);

struct Seen {
    name: String,
    voter: bool,
    absence: Option<Absence>,
}

struct Absence {
    since: Instant,
    said: Option<(String, Instant)>,
}

impl Roll {
    pub fn call(&mut self, node: &Inner) {
        let mut before = std::mem::take(&mut self.0);
        let (is_first, now) = (before.is_empty(), Instant::now());
        for status in node.members() {
            let (id, voter, name, peer) = (status.id, status.voter, status.member.name, status.member.peer);
            let seen = before.remove(&id);
            match &seen {
                None if !is_first => tracing::info!(id, voter, "member {name} at {peer} has joined"),
                Some(seen) if voter && !seen.voter => tracing::info!(id, "member {name} is now a voter"),
                _ => {}
            }
            let mut absence = seen.and_then(|seen| seen.absence);
            if let Some(reason) = node.peers.trouble(id) {
                if absence.get_or_insert(Absence { since: now, said: None }).is_due(&reason, now) {
                    tracing::warn!(id, "member {name} at {peer} cannot be reached: {reason}");
                }
            } else if node.peers.at(id).is_some()
                && let Some(Absence { since, said: Some(_) }) = absence.take()
            {
                tracing::info!(id, away_seconds = (now - since).as_secs(), "member {name} at {peer} is back");
            }
            self.0.insert(id, Seen { name, voter, absence });
        }
        for (id, gone) in before {
            tracing::info!(id, "member {} was removed", gone.name);
        }
    }
}

impl Absence {
    fn is_due(&mut self, reason: &str, now: Instant) -> bool {
        let due = match &self.said {
            None => self.since + PATIENCE,
            Some((said, at)) => *at + if said == reason { REMINDER } else { NEWS },
        };
        if now >= due {
            self.said = Some((reason.to_owned(), now));
        }
        now >= due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absence_is_said_at_first_for_a_new_reason_and_now_and_then() {
        let since = Instant::now();
        let mut absence = Absence { since, said: None };
        let reason = |second| if second < 70 { "down" } else { "expired" };
        let said =
            (0..140).filter(|second| absence.is_due(reason(*second), since + Duration::from_secs(*second)));
        assert_eq!(said.collect::<Vec<_>>(), [2, 62, 70, 130]);
    }
}
