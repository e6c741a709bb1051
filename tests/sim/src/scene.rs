//! What a load has of a life: callers, the times of trouble and of calm, the ledger.

use std::cell::Ref;
use std::ops::RangeInclusive;
use std::rc::Rc;

use futures::future::join_all;

use crate::client::Client;
use crate::cluster::{Cluster, until};
use crate::dice::Dice;
use crate::ledger::Ledger;
use crate::story::{self, Time};
use crate::verdict::Violation;

/// See the module.
pub struct Scene {
    pub dice: Dice,
    cluster: Rc<Cluster>,
}

impl Scene {
    pub fn new(cluster: Rc<Cluster>, load: &str) -> Self {
        Self { dice: Dice::new(cluster.plan.seed).of(load), cluster }
    }

    /// A caller. Its name is nobody else's in this load.
    pub fn client(&self, name: &str) -> Client {
        Client::new(self.cluster.clone(), name, self.dice.of(name))
    }

    /// Run some callers side by side, called `role1`, `role2` and so on. A shortened life has the fewest.
    pub async fn callers<T>(
        &self,
        role: &str,
        count: RangeInclusive<u32>,
        work: impl AsyncFn(Client) -> T,
    ) -> Vec<T> {
        let count =
            if self.cluster.plan.has_few_callers { *count.start() } else { self.dice.of(role).draw(count) };
        join_all((1..=count).map(|n| work(self.client(&format!("{role}{n}"))))).await
    }

    /// The same for callers that judge each answer as it comes. The life ends with the first violation.
    pub async fn judges<T>(
        &self,
        role: &str,
        count: RangeInclusive<u32>,
        work: impl AsyncFn(Client) -> Result<T, Violation>,
    ) -> Result<Vec<T>, Violation> {
        let judge =
            async |client| work(client).await.inspect_err(|violation| story::broken(violation.clone()));
        self.callers(role, count, judge).await.into_iter().collect()
    }

    /// Whether callers shall begin something new: through all faults, and for a little of the calm.
    pub fn goes_on(&self) -> bool {
        self.cluster.weather.goes_on()
    }

    /// Until the faults are over for good and every member has taken a write.
    pub async fn calm(&self) {
        until(|| self.cluster.weather.is_calm()).await;
    }

    /// Whether the cluster was whole from one time to the other, so that promises of promptness hold.
    pub fn was_quiet(&self, from: Time, to: Time) -> bool {
        self.cluster.weather.was_quiet(from, to)
    }

    /// Never across an await.
    pub fn ledger(&self) -> Ref<'_, Ledger> {
        self.cluster.world.ledger.borrow()
    }

    /// Something was achieved, such as "locks: granted after a wait".
    #[expect(clippy::unused_self, reason = "loads know their scene, and not the story")]
    pub fn count(&self, what: &'static str) {
        story::count(what, 1);
    }
}
