//! Every drill, on one, three and five nodes. Random runs pick one each.

use std::panic::catch_unwind;
use std::time::Duration;

use crate::drill::Drill;
use crate::plan::{Plan, PlanOverrides};

fn run_all(members: usize, round_trip: Duration) {
    let fails = |drill: Drill| {
        let mut plan = Plan::generate(0, &PlanOverrides::default()).with_only(drill, members);
        plan.setup.network_millis = 1;
        plan.setup.disk_millis = 4;
        plan.setup.keep_entries = 100_000;
        plan.setup.segment_bytes = 256 << 10;
        let result = crate::run::run(&plan, true, async move |cluster| {
            cluster.world.network.set_round_trip(round_trip);
            cluster.recovers().await?;
            drill.run(&cluster).await
        });
        let trace = result.trace(true);
        assert!(trace.contains(&format!("{drill:?} begins")), "{trace}");
        assert!(result.violation().is_none(), "{trace}");
    };
    let drills = Drill::all().into_iter().filter(|drill| drill.applies_to(members));
    let failed: Vec<_> = drills.filter(|drill| catch_unwind(|| fails(*drill)).is_err()).collect();
    assert_eq!(failed, []);
}

#[test]
fn one_node_passes_the_common_faults() {
    run_all(1, Duration::ZERO);
}

#[test]
fn three_nodes_pass_every_drill() {
    run_all(3, Duration::ZERO);
}

#[test]
fn five_nodes_pass_every_drill() {
    run_all(5, Duration::ZERO);
}

#[test]
fn distant_nodes_pass_every_drill() {
    run_all(3, Duration::from_millis(80));
}
