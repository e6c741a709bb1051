//! The last step of some runs: two members lose acknowledged writes unnoticed, and the third returns with them.
//!
//! No guarantee covers the lost writes. But the two logs contradict each other, so neither node may serve a read with
//! the other's help, and the returning node must stop.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use coracle_app::App;
use coracle_raft::Node;
use coracle_store::{Action, Command, Principal};
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::{Cluster, DATA, Machine, until};
use crate::trace;
use crate::verdict::{Verdict, ensure};

/// The number of entries that only the returning node has.
const LOST: u64 = 25;
const TIME_LIMIT: Duration = Duration::from_secs(15);

/// The shape of a fork.
#[derive(Debug, Clone, Copy)]
pub struct Fork {
    /// The number of entries that the new leader appends before the old one returns.
    pub new_entries: u64,
    /// The old leader wins another election before it writes, so the new leader can get the same term.
    pub has_election: bool,
}

/// Forks the log of a healthy cluster of three.
pub async fn run(cluster: &Cluster, Fork { new_entries, has_election }: Fork) -> Verdict {
    let Some(old_leader) = cluster.leader() else { return Ok(()) };
    let mut others = cluster.machines();
    others.retain(|machine| !Rc::ptr_eq(machine, &old_leader));
    let [reverted, behind] = &others[..] else { return Ok(()) };

    trace::record("FAULT", "", format_args!("{} stops, and {} is copied", behind.name, reverted.name));
    behind.hold_down();
    let copy = reverted.disk().copy();
    if has_election {
        // With an entry that the other node lacks, the old leader wins.
        reverted.hold_down();
        let _ = old_leader.operate(write).await;
        old_leader.hold_down();
        old_leader.allow_start();
        reverted.allow_start();
    }
    append(cluster, LOST).await?;
    // The leader saves its commit index.
    sleep(Duration::from_secs(2)).await;

    trace::record("FAULT", "", format_args!("{} stops, and {} is reverted", old_leader.name, reverted.name));
    old_leader.hold_down();
    reverted.hold_down();
    reverted.host.disk.replace(copy);
    cluster.world.ledger.borrow_mut().abandon();
    reverted.allow_start();
    behind.allow_start();
    append(cluster, new_entries).await?;
    let leader = cluster.leader().ok_or_else(|| cluster.stuck("C14", "the fork has no leader"))?;
    if Rc::ptr_eq(&leader, reverted) {
        // The old leader would reject this node in the handshake, so the other one must lead.
        let hand_over = async |node: Node, _| node.hand_over_leadership(Instant::now() + TIME_LIMIT).await;
        if leader.operate(hand_over).await != Ok(Ok(true)) {
            return Err(cluster.stuck("C14", "the fork's leader did not hand over"));
        }
        append(cluster, 1).await?;
    }

    trace::record("FAULT", "", format_args!("{} stops, and {} returns", reverted.name, old_leader.name));
    trace::count("members: returned to a forked log", 1);
    reverted.hold_down();
    // Confirmations that were already sent arrive.
    sleep(Duration::from_millis(100)).await;
    old_leader.allow_start();
    let mut verdict = Ok(());
    let watch = async {
        let stops = async {
            let stopped = until(|| old_leader.last_exit().contains("acknowledged writes"));
            timeout(TIME_LIMIT, stopped)
                .await
                .map_err(|_| cluster.stuck("C1", "no node noticed the fork"))?;
            // Otherwise a snapshot could overwrite the only copy of those writes after a restart.
            let is_recorded = old_leader.disk().contents(&Path::new(DATA).join("REJECTED")).is_some();
            ensure!(is_recorded, "M1", "", "{} has not recorded why it stopped", old_leader.name);
            Ok(())
        };
        verdict = tokio::select! {
            biased;
            verdict = never_serves(&old_leader) => verdict,
            verdict = never_serves(behind) => verdict,
            verdict = stops => verdict,
        };
    };
    old_leader.with_exit_allowed(watch).await;
    verdict
}

async fn write(node: Node, _: App) -> bool {
    let principal = Principal("probe".into());
    let action = Action::Noop;
    let command = Command { principal, idempotency: None, guards: Vec::new(), action };
    node.propose(&command, Instant::now() + Duration::from_millis(300)).await.is_ok()
}

/// Commits entries through whichever node leads.
async fn append(cluster: &Cluster, count: u64) -> Verdict {
    let all = async {
        let mut written = 0;
        while written < count {
            match cluster.leader() {
                Some(leader) if leader.operate(write).await == Ok(true) => written += 1,
                _ => sleep(Duration::from_millis(20)).await,
            }
        }
    };
    timeout(TIME_LIMIT, all).await.map_err(|_| cluster.stuck("C14", "two of three members do not commit"))
}

/// Returns only if the node passes a read barrier, which linearizable reads and session renewals need.
async fn never_serves(machine: &Machine) -> Verdict {
    loop {
        let read = async |node: Node, _| node.read_barrier(Instant::now() + Duration::from_millis(50)).await;
        let is_served = machine.operate(read).await == Ok(Ok(()));
        ensure!(
            !is_served,
            "C3",
            "",
            "{} serves a read, although the logs contradict each other",
            machine.name
        );
        sleep(Duration::from_millis(1)).await;
    }
}
