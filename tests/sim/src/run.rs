//! Executes one run: bootstraps a cluster, runs the faults and workloads, waits for recovery, cuts the power of all
//! machines, and compares their state and history.

use std::fmt::Write as _;
use std::rc::Rc;
use std::time::Duration;

use coracle_raft::runtime::files::sim::DataLoss;
use futures::future::join_all;
use futures::{FutureExt, TryFutureExt};
use tokio::time::{sleep, sleep_until, timeout};

use crate::cluster::{Cluster, until};
use crate::fault::FaultContext;
use crate::fork;
use crate::load::Load;
use crate::load_context::LoadContext;
use crate::plan::Plan;
use crate::rng::SeededRng;
use crate::trace::{self, Time, Trace, TraceLine};
use crate::validity;
use crate::verdict::{Verdict, Violation};

/// The time limit for the faults, including membership changes.
const PHASE_TIMEOUT: Duration = Duration::from_secs(90);
/// The time after the last fault within which each workload must complete.
const PROGRESS_TIMEOUT: Duration = Duration::from_mins(1);
/// The time allowed for applying a request that has reached the leader.
const APPLIED: Duration = Duration::from_millis(250);

/// The result of one run.
#[derive(Debug, PartialEq, Eq)]
pub struct RunResult {
    pub(crate) lasted: Time,
    pub(crate) trace: Trace,
}

/// Executes a run on this thread.
#[must_use]
pub fn simulate(plan: &Plan) -> RunResult {
    run(plan, false, run_phases)
}

/// Executes a run on this thread and keeps its trace.
#[must_use]
pub fn simulate_with_trace(plan: &Plan) -> RunResult {
    run(plan, true, run_phases)
}

pub(crate) fn run<F: Future<Output = Verdict> + 'static>(
    plan: &Plan,
    is_traced: bool,
    course: impl FnOnce(Rc<Cluster>) -> F,
) -> RunResult {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a timer-only runtime needs no system resources").block_on(async {
        trace::begin(is_traced);
        validity::begin();
        let cluster = Cluster::bootstrap(plan.clone());
        let scheduler = &cluster.world.scheduler;
        scheduler.run(course(cluster.clone()).unwrap_or_else(trace::report_violation)).await;
        for machine in cluster.machines() {
            machine.hold_down();
            if is_traced {
                machine.disk().image().iter().for_each(|(_, bytes)| trace::digest(bytes));
            }
        }
        scheduler.end(|_| true);
        trace::count("entries", cluster.world.ledger.borrow().entries.len() as u64);
        RunResult { lasted: trace::now(), trace: trace::end() }
    })
}

async fn run_phases(cluster: Rc<Cluster>) -> Verdict {
    let beside = |work| {
        let (task, ended) =
            FutureExt::remote_handle(TryFutureExt::unwrap_or_else(work, trace::report_violation));
        cluster.world.scheduler.spawn(None, task);
        ended
    };
    let watched = cluster.clone();
    let leaders = beside(async move { watched.check_one_leader_per_term().await }.boxed_local());
    let watched = cluster.clone();
    let _archives = beside(async move { watched.check_archives().await }.boxed_local());
    let loads = cluster.plan.loads.iter().map(|load| beside(complete(cluster.clone(), load).boxed_local()));
    let loads = join_all(loads);

    let first_fault = cluster.plan.faults.first().map_or(PHASE_TIMEOUT, |fault| fault.at);
    if let Ok(whole) = timeout(first_fault, cluster.recovers()).await {
        whole?;
        cluster.conditions.mark_healthy();
    }
    let faults = cluster.plan.faults.iter().cloned().map(|fault| {
        let injection = FaultContext {
            cluster: cluster.clone(),
            rng: SeededRng::new(fault.seed),
            lasts: fault.lasts,
            target: None,
        };
        let strike = async move {
            sleep(fault.at.saturating_sub(trace::now())).await;
            injection.cluster.conditions.run_fault((fault.kind.run)(&injection)).await;
            // A fault that finds no target ends immediately and is not counted.
            trace::count(fault.kind.counted, (trace::now() > fault.at).into());
            Ok(())
        };
        beside(strike.boxed_local())
    });
    let ended = timeout(PHASE_TIMEOUT, join_all(faults)).await;
    ended.map_err(|_| cluster.stuck("M1", "a membership change did not complete"))?;

    trace::record("CALM", "", "the faults are over");
    cluster.recovers().await?;
    // Packets sent during a partition are still part of that fault: a request may take effect long after its node
    // abandoned it.
    sleep_until(cluster.world.network.last_arrival() + APPLIED).await;
    cluster.recovers().await?;
    cluster.conditions.end_faults();
    loads.await;
    cluster.check_retained_history().await?;
    cluster.check_identical_state().await?;

    trace::record("FAULT", "", "finally, all machines lose power");
    for machine in cluster.machines() {
        machine.loss.set(DataLoss::Some);
        machine.hold_down();
        machine.allow_start();
    }
    cluster.recovers().await?;
    cluster.check_retained_history().await?;
    cluster.check_identical_state().await?;
    // A fork can have two leaders in one term.
    drop(leaders);
    match (cluster.plan.fork, cluster.plan.drill) {
        (Some(shape), _) => fork::run(&cluster, shape).await,
        (None, Some(drill)) => drill.run(&cluster).await,
        (None, None) => Ok(()),
    }
}

/// Runs a workload, which must complete by itself soon after the last fault (C15).
async fn complete(cluster: Rc<Cluster>, load: &'static Load) -> Verdict {
    let overdue = until(|| cluster.conditions.is_calm()).then(|()| sleep(PROGRESS_TIMEOUT));
    tokio::select! {
        biased;
        verdict = (load.run)(LoadContext::new(cluster.clone(), load.name)) => verdict,
        () = overdue => Err(cluster.stuck("C15", &format!("the workload {} does not complete", load.name))),
    }
}

impl RunResult {
    #[must_use]
    pub fn violation(&self) -> Option<&Violation> {
        self.trace.violation.as_ref()
    }

    /// Formats the trace. Unless `is_whole` is set, calls about keys and names unrelated to the violation are omitted.
    #[must_use]
    pub fn trace(&self, is_whole: bool) -> String {
        let subject = self.violation().map_or("", |violation| &violation.subject);
        let is_needed = |line: &&TraceLine| is_whole || line.subject.is_empty() || line.subject == subject;
        let mut text = String::new();
        for line in self.trace.lines.iter().flatten().filter(is_needed) {
            let _ = writeln!(text, "{line}");
        }
        let _ = match self.violation() {
            Some(violation) => write!(text, "BROKEN {violation}"),
            None => {
                write!(text, "all checks passed after {:?}; digest {:016x}", self.lasted, self.trace.digest)
            }
        };
        text
    }
}
