//! Checks that every member serves all retained history once the faults have ended.

use std::time::Duration;

use coracle_raft::Node;
use coracle_store::HistoryError;
use futures::future::try_join_all;
use tokio::time::{Instant, sleep, timeout};

use super::{Cluster, Machine};
use crate::history_query::HistoryQuery;
use crate::trace;
use crate::verdict::{Verdict, Violation};

/// How long a member may take to fetch the history that it lacks from its peers.
const BACKFILL_TIMEOUT: Duration = Duration::from_secs(20);
/// The same if the last copy may have been destroyed. The leader compacts such history after a minute.
const LOSS_TIMEOUT: Duration = Duration::from_secs(90);
/// How long one query may take. Simulated segments hold only a few changes, so on a slow disk a query reads for longer
/// than a backfill may take.
const QUERY_TIMEOUT: Duration = Duration::from_mins(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The number of random queries per member, in addition to the read of all changes.
const SAMPLES: usize = 3;

impl Cluster {
    /// Records a fault that may have destroyed the last copy of some history. Crashes and full disks never do.
    pub fn allow_history_loss(&self) {
        self.may_lose_history.set(true);
        self.world.ledger.borrow_mut().allow_early_compaction();
    }

    /// C9: each member returns all changes after the compact revision, exactly as they were made.
    pub async fn check_retained_history(&self) -> Verdict {
        let compacted = self.world.ledger.borrow().compacted();
        let may_be_lost = self.may_lose_history.get()
            && self.machines().iter().all(|machine| machine.allowed_holes.reach_beyond(compacted));
        let deadline = Instant::now() + if may_be_lost { LOSS_TIMEOUT } else { BACKFILL_TIMEOUT };
        let machines = self.machines();
        try_join_all(machines.iter().map(|machine| self.serves_history(machine, deadline))).await.map(drop)
    }

    /// A query that starts after `deadline` must succeed.
    async fn serves_history(&self, machine: &Machine, deadline: Instant) -> Verdict {
        loop {
            let is_last_attempt = Instant::now() >= deadline;
            let query = HistoryQuery::everything(&self.world.ledger.borrow());
            if self.is_served(machine, query).await? {
                break;
            }
            if is_last_attempt {
                return Err(
                    self.stuck("C9", &format!("{} does not serve all retained history", machine.name))
                );
            }
            sleep(RETRY_INTERVAL).await;
        }
        for _ in 0..SAMPLES {
            let Some(query) = HistoryQuery::generate(&self.world.ledger.borrow(), &self.rng) else {
                continue;
            };
            self.is_served(machine, query).await?;
        }
        Ok(())
    }

    /// Runs and checks a query, and returns whether it succeeded.
    async fn is_served(&self, machine: &Machine, query: HistoryQuery) -> Result<bool, Violation> {
        let sent = query.clone();
        let running = machine.operate(async move |node: Node, _| sent.run(&node).await);
        let stuck = |_| self.stuck("C9", &format!("{} does not complete {query:?}", machine.name));
        let Ok(result) = timeout(QUERY_TIMEOUT, running).await.map_err(stuck)? else {
            return Ok(false);
        };
        query.check(&self.world.ledger.borrow(), "", &result).inspect_err(|_| {
            trace::record(&machine.name, "", "returns incorrect history");
        })?;
        trace::count(
            "history: waits for a backfill after the faults",
            matches!(result, Err(HistoryError::Missing)).into(),
        );
        Ok(result.is_ok())
    }
}
