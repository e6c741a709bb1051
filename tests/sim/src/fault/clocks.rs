//! Sets the wall clocks of all machines wrong, and corrects them.

use std::time::Duration;

use coracle_raft::Node;

use super::{FaultContext, process, trace_fault};
use crate::cluster::until;
use crate::trace;
use crate::verdict::Violation;
use crate::world::START_TIME;

/// The time in which a cluster must follow its clocks, and how closely.
const FOLLOWS_AFTER: Duration = Duration::from_secs(10);
const TOLERANCE_MILLIS: u64 = 1_500;

/// Calendar time must follow (T2), and log time must not (T1). A cluster that restarts as a whole cannot tell such a
/// change from a downtime, so this waits for all other faults, and then adds those that leave a majority running.
pub async fn corrected_clocks(injection: &FaultContext) {
    let cluster = &injection.cluster;
    let rng = &injection.rng;
    let conditions = &cluster.conditions;
    if conditions.sets_clocks.replace(true) {
        return;
    }

    until(|| {
        conditions.faults.get() == 1 && conditions.faults_begun.get() as usize == cluster.plan.faults.len()
    })
    .await;
    if cluster.recovers().await.is_err() {
        return;
    }

    rng.sleep_millis(1_000..=2_000).await;
    for ahead in [1_000 * rng.pick(&[-3 * 3_600, -4, 4, 3 * 3_600]), 0] {
        trace_fault(format_args!("all wall clocks are {ahead:+} ms off"));
        cluster.machines().iter().for_each(|machine| machine.host.clock_ahead.set(ahead));
        if cluster.machines().len() >= 3 && rng.chance(0.5) {
            process::restart(&injection.part(10..=1_000)).await;
            rng.sleep_millis(1_000..=2_000).await;
            injection.let_lead(&injection.victim()).await;
        }

        tokio::time::sleep(FOLLOWS_AFTER).await;
        let now = START_TIME.0 + u64::try_from(trace::now().as_millis()).expect("runs are short");
        let shown = cluster.leader().and_then(|leader| leader.inspect(Node::calendar_time));
        let off = shown.map(|shown| shown.0.abs_diff(now.saturating_add_signed(ahead)));
        if off.is_none_or(|off| off > TOLERANCE_MILLIS) {
            trace::report_violation(Violation::new(
                "T2",
                "",
                format!("calendar time is {off:?} ms off the clocks"),
            ));
        }
    }
}
