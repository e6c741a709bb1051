//! Minimizes a failing run.
//!
//! Removing anything shifts the timing of later events, which can change the outcome of a race. Each smaller plan is
//! therefore tried with several timing seeds.

use crate::plan::Plan;
use crate::run::simulate;
use crate::trace::Time;

const TRIES: u64 = 4;

/// Returns the smallest plan found, in workloads, clients and faults, that still violates the same rule.
#[must_use]
pub fn minimize(mut plan: Plan) -> Plan {
    let broken = |plan: &Plan| simulate(plan).violation().map(|violation| violation.rule);
    let Some(rule) = broken(&plan) else { return plan };

    let mut attempt = |change: &dyn Fn(&mut Plan)| {
        let mut shorter = plan.clone();
        change(&mut shorter);
        let mut tries =
            (0..TRIES).map(|n| Plan { timing_seed: shorter.timing_seed.wrapping_add(n), ..shorter.clone() });
        if let Some(shorter) = tries.find(|shorter| broken(shorter) == Some(rule)) {
            plan = shorter;
        }
        (plan.loads.len(), plan.faults.len())
    };

    attempt(&|plan| plan.drill = None);
    let mut size = attempt(&|plan| plan.has_few_callers = true);
    loop {
        let before = size;
        for fault in (0..size.1).rev() {
            size = attempt(&|plan| _ = plan.faults.remove(fault));
        }
        for load in (0..size.0).rev() {
            size = attempt(&|plan| _ = plan.loads.remove(load));
        }
        if size == before {
            break;
        }
    }

    attempt(&|plan| {
        let idle =
            plan.faults.first().map_or(Time::ZERO, |first| first.at.saturating_sub(Time::from_secs(3)));
        plan.faults.iter_mut().for_each(|fault| fault.at -= idle);
    });
    plan
}
