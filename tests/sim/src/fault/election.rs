//! Faults aimed at an election and at a new leader's first moments, which are too short for random timing to hit.

use std::rc::Rc;
use std::time::Duration;

use coracle_app::App;
use coracle_raft::Node;
use coracle_raft::runtime::files::sim::DataLoss;
use coracle_store::{Action, Command, Principal};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::network::CUT;
use super::{FaultContext, trace_fault};
use crate::cluster::Machine;
use crate::trace;

/// How long to wait for an election.
const ELECTION: Duration = Duration::from_secs(3);
/// An fsync that lets an election succeed, and separates its steps by more than [`POLL`].
const SLOW_FSYNC: Duration = Duration::from_millis(40);
const POLL: Duration = Duration::from_millis(10);

impl FaultContext {
    /// The leader and its term, if the others can elect a successor without it.
    fn replaceable_leader(&self) -> Option<(Rc<Machine>, u64)> {
        let leader = self.cluster.leader().filter(|_| self.cluster.machines().len() >= 3)?;
        let term = leader.status()?.term;
        Some((leader, term))
    }

    /// The first machine that wins a later term. It is returned at once, long before it tells clients that it leads.
    async fn next_winner(&self, after: u64) -> Option<Rc<Machine>> {
        let won = |node: &Node| {
            let (_, term) = node.cluster_and_term();
            (term > after && node.members().iter().any(|it| it.leader && it.id == node.id()))
                .then(|| (term, node.id()))
        };
        let winner = async {
            loop {
                for machine in self.cluster.machines() {
                    if let Some((term, id)) = machine.inspect(won).flatten() {
                        trace_fault(format_args!("{} has just won term {term}", machine.host.name));
                        self.cluster.note_leader(term, id).unwrap_or_else(trace::report_violation);
                        return machine;
                    }
                }
                sleep(POLL).await;
            }
        };
        timeout(ELECTION, winner).await.ok()
    }

    /// Runs `fault` while each machine is asked for one linearizable read after another.
    async fn with_readers(&self, fault: impl Future<Output = ()>) {
        let reader = async |machine: Rc<Machine>| {
            loop {
                self.cluster.reads_fresh(&machine).await.unwrap_or_else(trace::report_violation);
                self.rng.sleep_millis(10..=200).await;
            }
        };
        tokio::select! {
            biased;
            () = fault => {}
            _ = join_all(self.cluster.machines().into_iter().map(reader)) => {}
        }
    }
}

/// The leader commits a write, and is muted before any follower learns that. No disk then syncs the first entry of the
/// successor's term for a while, so the successor has an outdated commit index. Clients read at every node throughout.
pub async fn slow_takeover(injection: &FaultContext) {
    let Some((leader, term)) = injection.replaceable_leader() else { return };
    let takeover = async {
        let followers = injection.others(&leader);
        let muted = injection.part(2000..=4500);
        for machine in injection.cluster.machines() {
            machine.host.slow_down_disk(SLOW_FSYNC, muted.lasts);
        }

        let principal = Principal("probe".into());
        let write = Command { principal, idempotency: None, guards: Vec::new(), action: Action::Noop };
        drop(leader.operate(async move |node: Node, app: App| node.propose(&write, app.deadline()).await));

        // The entry has been sent, and no follower has synced it yet.
        sleep(SLOW_FSYNC / 2).await;
        for follower in &followers {
            muted.impair(&leader, follower, CUT);
        }
        trace_fault(format_args!(
            "{} cannot send to any peer for {:?}, right after a write",
            leader.host.name, muted.lasts
        ));

        let end = Instant::now() + muted.lasts;
        if injection.next_winner(term).await.is_some() {
            // A new leader holds clients back for up to two seconds while it waits for its first entry.
            let stall = injection.part(2400..=3500);
            // It is now syncing that entry, and its followers are syncing its vote. A follower that finished would acknowledge
            // older entries, which makes openraft discard the outdated commit index.
            for machine in injection.cluster.machines() {
                machine.host.stall_disk(stall.lasts);
            }
            stall.announce_and_wait("all disks stall").await;
        }
        tokio::time::sleep_until(end).await;
    };
    injection.with_readers(takeover).await;
}

/// The voters' disks stall during an election, and all machines lose power the moment it is won. The winner returns last, so
/// that the others hold an election with the votes that their disks have kept.
pub async fn election_blackout(injection: &FaultContext) {
    let Some((leader, term)) = injection.replaceable_leader() else { return };
    let heir = injection.rng.pick(&injection.others(&leader));
    let Some(id) = injection.id_of(&heir) else { return };
    let stall = injection.rng.millis(50..=700);
    for voter in injection.others(&heir) {
        voter.host.stall_disk(stall);
    }
    trace_fault(format_args!(
        "{} is chosen as the next leader, and all other disks stall for {stall:?}",
        heir.host.name
    ));
    drop(
        leader.operate(async move |node: Node, app: App| node.transfer_leadership(id, app.deadline()).await),
    );
    let Some(winner) = injection.next_winner(term).await else { return };
    let cut_power = async |machine: Rc<Machine>| {
        let down = injection.part(if Rc::ptr_eq(&machine, &winner) { 2500..=3500 } else { 10..=300 });
        machine.loss.set(DataLoss::All);
        down.keep_down(&machine, "loses power").await;
    };
    join_all(injection.cluster.machines().into_iter().map(cut_power)).await;
}
