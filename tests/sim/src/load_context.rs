//! The interface between a workload and its run: clients, the fault phase, and the ledger.

use std::cell::{Cell, Ref};
use std::ops::RangeInclusive;
use std::rc::Rc;

use futures::future::join_all;

use crate::client::Client;
use crate::cluster::{Cluster, Machine, until};
use crate::ledger::Ledger;
use crate::rng::SeededRng;
use crate::trace::{self, Time};
use crate::verdict::Violation;

/// The context passed to a workload.
pub struct LoadContext {
    pub rng: SeededRng,
    cluster: Rc<Cluster>,
    has_progressed: Rc<Cell<bool>>,
}

impl LoadContext {
    pub fn new(cluster: Rc<Cluster>, load: &str) -> Self {
        Self { rng: SeededRng::new(cluster.plan.seed).derive(load), cluster, has_progressed: Rc::default() }
    }

    /// Creates a client. The name must be unique within the workload.
    pub fn client(&self, name: &str) -> Client {
        let mut client = Client::new(self.cluster.clone(), name, self.rng.derive(name));
        client.has_progressed.clone_from(&self.has_progressed);
        client
    }

    /// Picks a machine, for a check that needs more than the service layer offers. It may be down.
    pub fn any_machine(&self, rng: &SeededRng) -> Rc<Machine> {
        rng.pick(&self.cluster.machines())
    }

    /// Runs clients concurrently, named `role1`, `role2` and so on. A minimized run uses the lowest count.
    pub async fn callers<T>(
        &self,
        role: &str,
        count: RangeInclusive<u32>,
        work: impl AsyncFn(Client) -> T,
    ) -> Vec<T> {
        let count = if self.cluster.plan.has_few_callers {
            *count.start()
        } else {
            self.rng.derive(role).draw(count)
        };
        join_all((1..=count).map(|n| work(self.client(&format!("{role}{n}"))))).await
    }

    /// Like [`Self::callers`], for clients that check each response as it arrives. The run ends at the first violation.
    pub async fn checking_callers<T>(
        &self,
        role: &str,
        count: RangeInclusive<u32>,
        work: impl AsyncFn(Client) -> Result<T, Violation>,
    ) -> Result<Vec<T>, Violation> {
        let checked_caller = async |client| {
            work(client).await.inspect_err(|violation| trace::report_violation(violation.clone()))
        };
        self.callers(role, count, checked_caller).await.into_iter().collect()
    }

    /// Whether clients should start new work. This is true during the faults, and afterwards until they have been served.
    pub fn is_running(&self) -> bool {
        self.cluster.conditions.is_running() || !self.has_progressed.get()
    }

    /// Waits until all faults have ended and every member has accepted a write.
    pub async fn faults_ended(&self) {
        until(|| self.cluster.conditions.is_calm()).await;
    }

    /// Whether the cluster was healthy throughout the interval, so that latency guarantees apply.
    pub fn was_quiet(&self, from: Time, to: Time) -> bool {
        self.cluster.conditions.was_quiet(from, to)
    }

    /// Borrows the ledger. Do not hold the borrow across an await.
    pub fn ledger(&self) -> Ref<'_, Ledger> {
        self.cluster.world.ledger.borrow()
    }

    /// Increments a coverage counter, such as "locks: granted after a wait".
    #[expect(clippy::unused_self, reason = "workloads use their context, not the trace module")]
    pub fn count(&self, what: &'static str) {
        trace::count(what, 1);
    }
}
