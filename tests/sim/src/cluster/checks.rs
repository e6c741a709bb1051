//! Checks the invariants that hold for every workload: one leader per term, unaided recovery, and identical state.

use std::fmt::Write as _;
use std::time::Duration;

use coracle_raft::Node;
use coracle_raft::types::NodeId;
use coracle_store::{Action, Command, Principal, Store};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::{Cluster, Machine};
use crate::verdict::{Verdict, Violation, ensure};

/// How long a cluster may take to recover after all faults have ended.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Cluster {
    /// Checks C13 (one leader per term) continuously. Returns only on a violation.
    pub async fn check_one_leader_per_term(&self) -> Verdict {
        loop {
            for status in self.machines().iter().filter_map(|machine| machine.status()) {
                if let Some(leader) = status.leader {
                    self.note_leader(status.term, leader)?;
                }
            }
            sleep(4 * POLL_INTERVAL).await;
        }
    }

    /// C13: records that a member won a term, which no other member may have won.
    pub fn note_leader(&self, term: u64, leader: NodeId) -> Verdict {
        let first = *self.leaders.borrow_mut().entry(term).or_insert(leader);
        ensure!(first == leader, "C13", "", "members {first} and {leader} both lead term {term}");
        Ok(())
    }

    /// C3: after a read barrier on this machine, it has applied every entry that any node had applied before.
    pub async fn reads_fresh(&self, machine: &Machine) -> Verdict {
        let owed = (self.world.ledger.borrow().entries.len() as u64).saturating_sub(1);
        let read = async |node: Node, _| {
            let deadline = Instant::now() + Duration::from_millis(500);
            node.read_barrier(deadline).await.map(|()| node.status().applied)
        };
        if let Ok(Ok(applied)) = machine.operate(read).await {
            let name = &machine.host.name;
            ensure!(
                applied >= owed,
                "C3",
                "",
                "{name} served a read at entry {applied}, but entry {owed} had already been applied"
            );
        }
        Ok(())
    }

    /// C14: every member serves a write and a read, and no membership change is incomplete.
    pub async fn recovers(&self) -> Verdict {
        let whole = async {
            loop {
                let serve = join_all(self.machines().iter().map(|machine| serves(machine))).await;
                if serve.into_iter().all(|serves| serves) && self.agrees_on_members() {
                    return;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        timeout(RECOVERY_TIMEOUT, whole).await.map_err(|_| self.stuck("C14", "not all members are serving"))
    }

    /// Whether the voters are these machines at their addresses, and each of them knows that.
    pub fn agrees_on_members(&self) -> bool {
        let machines = self.machines();
        let knows = |node: &Node| {
            let members = node.members();
            let is_there = |peer: &str| machines.iter().any(|machine| machine.member().peer == peer);
            members.len() == machines.len()
                && members.iter().all(|it| it.voter && it.change.is_none() && is_there(&it.member.peer))
        };
        let is_committed = self.world.ledger.borrow().membership.get_joint_config().len() == 1;
        is_committed && machines.iter().all(|machine| machine.inspect(knows) == Some(true))
    }

    /// C2: all members reach the end of the ledger, and have the same rows and valid derived state there.
    pub async fn check_identical_state(&self) -> Verdict {
        let machines = self.machines();
        let is_at_end = |machine: &Machine| {
            machine.status().map(|it| it.applied + 1) == Some(self.world.ledger.borrow().entries.len() as u64)
        };
        let reached = super::until(|| machines.iter().all(|machine| is_at_end(machine)));
        timeout(RECOVERY_TIMEOUT, reached)
            .await
            .map_err(|_| self.stuck("C14", "not all members caught up"))?;
        let rows = |machine: &Machine| machine.inspect(|node| node.read(Store::rows)).unwrap_or_default();
        let first = &machines[0].name;
        let ours = rows(&machines[0]);
        for other in &machines[1..] {
            let theirs = rows(other);
            let odd = || ours.iter().chain(&theirs).find(|row| ours.contains(row) != theirs.contains(row));
            ensure!(ours == theirs, "C2", "", "only one of {first} and {} has {:?}", other.name, odd());
        }
        let check = |it: &Machine| {
            it.inspect(|node| node.read(|store| crate::ledger::check_invariants(&it.name, store)))
        };
        machines.iter().try_for_each(|machine| check(machine).unwrap_or(Ok(())))
    }

    /// Builds a violation for a lack of progress, including the status of each node.
    pub fn stuck(&self, rule: &'static str, what: &str) -> Violation {
        let mut what = what.to_owned();
        for machine in self.machines() {
            let stands = machine.inspect(|node| {
                let it = node.status();
                let members = node.members().into_iter().map(|it| (it.id, it.member.peer, it.voter, it.change));
                format!(
                    "id={} term={} leader={:?} purged={} applied={} committed={} last={} full={} members={:?}",
                    it.id, it.term, it.leader, it.purged, it.applied, it.committed, it.last_log,
                    it.full || it.state_full,
                    members.collect::<Vec<_>>()
                )
            });
            let _ =
                write!(what, "\n  {} {}", machine.host.name, stands.as_deref().unwrap_or("is not running"));
        }
        Violation::new(rule, "", what)
    }
}

async fn serves(machine: &Machine) -> bool {
    let probe = async |node: Node, _| {
        let principal = Principal("probe".into());
        let deadline = Instant::now() + Duration::from_millis(500);
        let command = Command { principal, idempotency: None, guards: Vec::new(), action: Action::Noop };
        let is_answered =
            node.propose(&command, deadline).await.is_ok() && node.read_barrier(deadline).await.is_ok();
        let status = node.status();
        is_answered && !status.full && !status.state_full && status.outage.is_none()
    };
    machine.operate(probe).await == Ok(true)
}
