//! Executes one run: bootstraps a cluster, runs the faults and workloads, waits for recovery, cuts the power of all
//! machines, and compares their state.

use std::fmt::Write as _;
use std::rc::Rc;
use std::time::Duration;

use coracle_raft::files::sim::Loss;
use futures::future::join_all;
use futures::{FutureExt, TryFutureExt};
use tokio::time::{sleep, sleep_until, timeout};

use crate::cluster::Cluster;
use crate::dice::Dice;
use crate::fault::Blow;
use crate::plan::Plan;
use crate::scene::Scene;
use crate::story::{self, Line, Story, Time};
use crate::verdict::{Verdict, Violation};

/// The time limit for the faults, including membership changes. The workloads then get the same time to finish.
const PATIENCE: Duration = Duration::from_secs(90);
/// The time allowed for applying a request that has reached the leader.
const APPLIED: Duration = Duration::from_millis(250);

/// The result of one run.
#[derive(Debug, PartialEq, Eq)]
pub struct Life {
    pub(crate) lasted: Time,
    pub(crate) story: Story,
}

/// Executes a run on this thread.
#[must_use]
pub fn live(plan: &Plan) -> Life {
    run(plan, false, course)
}

/// Executes a run on this thread and keeps its trace.
#[must_use]
pub fn tell(plan: &Plan) -> Life {
    run(plan, true, course)
}

pub(crate) fn run<F: Future<Output = Verdict> + 'static>(
    plan: &Plan,
    is_told: bool,
    course: impl FnOnce(Rc<Cluster>) -> F,
) -> Life {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a timer-only runtime needs no system resources").block_on(async {
        story::begin(is_told);
        let cluster = Cluster::found(plan.clone());
        let scheduler = &cluster.world.scheduler;
        scheduler.run(course(cluster.clone()).unwrap_or_else(story::broken)).await;
        for machine in cluster.machines() {
            machine.hold_down();
            if is_told {
                machine.disk().image().iter().for_each(|(_, bytes)| story::digest(bytes));
            }
        }
        scheduler.end(|_| true);
        story::count("entries", cluster.world.ledger.borrow().entries.len() as u64);
        Life { lasted: story::now(), story: story::end() }
    })
}

async fn course(cluster: Rc<Cluster>) -> Verdict {
    let beside = |work| {
        let (task, ended) = FutureExt::remote_handle(TryFutureExt::unwrap_or_else(work, story::broken));
        cluster.world.scheduler.spawn(None, task);
        ended
    };
    let watched = cluster.clone();
    let _leaders = beside(async move { watched.has_one_leader_a_term().await }.boxed_local());
    let loads =
        cluster.plan.loads.iter().map(|load| beside((load.run)(Scene::new(cluster.clone(), load.name))));
    let loads = join_all(loads);

    let first_fault = cluster.plan.faults.first().map_or(PATIENCE, |fault| fault.at);
    if let Ok(whole) = timeout(first_fault, cluster.recovers()).await {
        whole?;
        cluster.weather.clear_up();
    }
    let faults = cluster.plan.faults.iter().cloned().map(|fault| {
        let blow =
            Blow { cluster: cluster.clone(), dice: Dice::new(fault.seed), lasts: fault.lasts, aim: None };
        let strike = async move {
            sleep(fault.at.saturating_sub(story::now())).await;
            blow.cluster.weather.suffer((fault.kind.run)(&blow)).await;
            // A fault that finds no target ends immediately and is not counted.
            story::count(fault.kind.counted, (story::now() > fault.at).into());
            Ok(())
        };
        beside(strike.boxed_local())
    });
    let ended = timeout(PATIENCE, join_all(faults)).await;
    ended.map_err(|_| cluster.stuck("M1", "a membership change did not complete"))?;

    story::tell("CALM", "", "the faults are over");
    cluster.recovers().await?;
    // Packets sent during a partition are still part of that fault: a request may take effect long after its node
    // abandoned it.
    sleep_until(cluster.world.network.last_arrival() + APPLIED).await;
    cluster.recovers().await?;
    cluster.weather.calm_down();
    timeout(PATIENCE, loads).await.map_err(|_| cluster.stuck("C14", "the clients did not finish"))?;
    cluster.has_one_state().await?;

    story::tell("FAULT", "", "finally, all machines lose power");
    for machine in cluster.machines() {
        machine.loss.set(Loss::Some);
        machine.hold_down();
        machine.let_up();
    }
    cluster.recovers().await?;
    cluster.has_one_state().await
}

impl Life {
    #[must_use]
    pub fn violation(&self) -> Option<&Violation> {
        self.story.violation.as_ref()
    }

    /// Formats the trace. Unless `is_whole` is set, calls about keys and names unrelated to the violation are omitted.
    #[must_use]
    pub fn story(&self, is_whole: bool) -> String {
        let subject = self.violation().map_or("", |violation| &violation.subject);
        let is_needed = |line: &&Line| is_whole || line.subject.is_empty() || line.subject == subject;
        let mut text = String::new();
        for line in self.story.lines.iter().flatten().filter(is_needed) {
            let _ = writeln!(text, "{line}");
        }
        let _ = match self.violation() {
            Some(violation) => write!(text, "BROKEN {violation}"),
            None => {
                write!(text, "all checks passed after {:?}; digest {:016x}", self.lasted, self.story.digest)
            }
        };
        text
    }
}
