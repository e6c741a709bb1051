//! Adds, removes and moves members while other faults are active.

use std::rc::Rc;
use std::time::Duration;

use coracle_raft::Node;
use coracle_raft::types::NodeId;
use coracle_store::FeatureLevel;
use tokio::sync::MutexGuard;
use tokio::time::{Instant, sleep, timeout};

use super::{FaultContext, trace_fault};
use crate::cluster::{Machine, until};
use crate::trace;
use crate::verdict::Violation;

const MEMBERS_MAX: usize = 5;
const CHANGE_TIMEOUT: Duration = Duration::from_secs(3);

impl FaultContext {
    /// Takes the operator lock unless it is held, and waits until all members know of the previous change.
    pub(super) async fn operator(&self) -> Option<MutexGuard<'_, ()>> {
        let operator = self.cluster.operator.try_lock().ok()?;
        until(|| self.cluster.agrees_on_members()).await;
        self.may_mix_builds().then_some(operator)
    }

    /// Whether builds may be mixed. A cluster that has never stored anything moves to the newest feature level without
    /// waiting for older builds (`docs/internals/design/state-machine.md`).
    pub(super) fn may_mix_builds(&self) -> bool {
        self.cluster.plan.build == FeatureLevel::NEWEST || self.cluster.world.ledger.borrow().revision().0 > 0
    }

    pub(super) fn id_of(&self, machine: &Machine) -> Option<NodeId> {
        let ledger = self.cluster.world.ledger.borrow();
        ledger.membership.nodes().find(|(_, member)| member.name == machine.name).map(|(id, _)| *id)
    }

    /// Sends one request to some node to transfer leadership to `heir`.
    pub(super) async fn let_lead(&self, heir: &Machine) {
        let Some(id) = self.id_of(heir) else { return };
        let target = self.victim();
        trace_fault(format_args!("{} is asked to transfer leadership to {}", target.host.name, heir.name));
        let transfer =
            async move |node: Node, _| node.transfer_leadership(id, Instant::now() + CHANGE_TIMEOUT).await;
        let _ = target.operate(transfer).await;
    }

    /// A new machine joins.
    pub(super) async fn add(&self) {
        let host = self.cluster.host(FeatureLevel::NEWEST);
        trace_fault(format_args!("{} joins as a new member", host.name));
        self.cluster.switch_on(Machine::new(host.name.clone(), host, None));
        self.interrupted(until(|| self.cluster.agrees_on_members())).await;
        trace::count("members: joined", 1);
    }

    /// Retries the removal of a member on random nodes. The member may keep running for a while afterwards.
    pub(super) async fn remove(&self, machine: &Rc<Machine>) {
        let removed = async {
            while let Some(id) = self.id_of(machine) {
                let target = self.rng.pick(&self.cluster.machines());
                trace_fault(format_args!("{} is asked to remove {}", target.host.name, machine.name));
                let remove =
                    async move |node: Node, _| node.remove(id, Instant::now() + CHANGE_TIMEOUT).await;
                if let Ok(Ok(Ok(()))) = timeout(CHANGE_TIMEOUT, target.operate(remove)).await
                    && self.id_of(machine).is_some()
                {
                    let what = format!(
                        "{} reported that {} was removed, but it is still a member",
                        target.host.name, machine.name
                    );
                    trace::report_violation(Violation::new("M1", "", what));
                }
                self.rng.sleep_millis(100..=1000).await;
            }
        };
        machine.with_exit_allowed(self.interrupted(removed)).await;
        trace_fault(format_args!("{} is shut down permanently", machine.host.name));
        self.cluster.switch_off(machine);
        trace::count("members: removed", 1);
    }

    /// Runs a membership change, and half of the time kills the leader between its two steps. The steps are
    /// milliseconds apart, so random timing would rarely hit that window.
    pub(super) async fn interrupted(&self, change: impl Future<Output = ()>) {
        let mut change = std::pin::pin!(change);
        let is_half_way = |node: &Node| node.members().iter().any(|member| member.change.is_some());
        let half_way = async {
            loop {
                match self.cluster.leader() {
                    Some(leader) if leader.inspect(is_half_way) == Some(true) => return leader,
                    _ => sleep(Duration::from_millis(3)).await,
                }
            }
        };
        tokio::select! {
            biased;
            () = &mut change => return,
            leader = half_way, if self.rng.chance(0.5) => self.keep_down(&leader, "is killed during the membership change").await,
        }
        change.await;
    }
}

pub async fn join(injection: &FaultContext) {
    let Some(_operator) = injection.operator().await else { return };
    if injection.cluster.machines().len() < MEMBERS_MAX {
        injection.add().await;
    }
}

pub async fn leave(injection: &FaultContext) {
    let Some(_operator) = injection.operator().await else { return };
    if injection.cluster.machines().len() > 1 {
        injection.remove(&injection.victim()).await;
    }
}

/// Restarts a machine at a new address without telling the other members.
pub async fn relocate(injection: &FaultContext) {
    let Some(_operator) = injection.operator().await else { return };
    // A member authenticates with its key, which an initial member publishes in its first seconds.
    until(|| {
        injection.cluster.world.ledger.borrow().membership.nodes().all(|(_, member)| member.key.is_some())
    })
    .await;
    let victim = injection.victim();
    let address = injection.cluster.address();
    victim.host.address.set(address);
    injection.keep_down(&victim, &format!("moves to {address}")).await;
    until(|| injection.cluster.agrees_on_members()).await;
    trace::count("members: moved", 1);
}

pub async fn transfer(injection: &FaultContext) {
    let heir = injection.rng.pick(&injection.cluster.machines());
    injection.let_lead(&heir).await;
}
