//! The faults that a run injects. Each fault undoes its own effect, so any of them can be removed from a plan.

mod clocks;
pub mod directory;
mod disk;
mod election;
mod lost_disk;
mod members;
mod network;
mod process;
mod recovery;

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;

use crate::cluster::{Cluster, Machine};
use crate::rng::SeededRng;
use crate::trace;
use crate::verdict::Violation;

/// A kind of fault.
#[derive(Debug)]
pub struct FaultKind {
    pub name: &'static str,
    /// The name of its counter in the statistics.
    pub counted: &'static str,
    pub run: for<'a> fn(&'a FaultContext) -> LocalBoxFuture<'a, ()>,
}

macro_rules! kinds {
    ($($room:ident::$name:ident,)*) => {
        &[$(FaultKind {
            name: stringify!($name),
            counted: concat!("faults: ", stringify!($name)),
            run: |blow| $room::$name(blow).boxed_local(),
        }),*]
    };
}

pub const ALL: &[FaultKind] = kinds! {
    network::loss,
    network::delay,
    network::slow_links,
    network::isolation,
    network::one_way_cut,
    network::half_failure,
    network::partition,
    network::unrest,
    network::reset,
    network::refusals,
    network::slow_callers,
    process::kill,
    process::restart,
    process::pause,
    process::oversleep,
    process::power_cut,
    process::blackout,
    process::absence,
    process::clock_jump,
    process::upgrade,
    clocks::corrected_clocks,
    disk::torn_write,
    disk::io_error,
    disk::full_disk,
    disk::damaged_history,
    disk::stalled_disk,
    disk::slow_followers,
    election::slow_takeover,
    election::election_blackout,
    directory::empty_directory,
    directory::older_directory,
    directory::copied_directory,
    lost_disk::lost_disk,
    lost_disk::unmounted_disks,
    recovery::recovery,
    members::join,
    members::leave,
    members::relocate,
    members::transfer,
};

/// The context of one fault while it is being injected.
pub struct FaultContext {
    pub cluster: Rc<Cluster>,
    pub rng: SeededRng,
    pub lasts: Duration,
    /// The machine to affect, or `None` to choose one at random.
    pub target: Option<Rc<Machine>>,
}

impl FaultContext {
    /// Chooses the machine to affect, favoring the leader.
    fn victim(&self) -> Rc<Machine> {
        let hits_leader = self.rng.chance(0.4);
        let anybody = self.rng.pick(&self.cluster.machines());
        self.target.clone().or_else(|| self.cluster.leader().filter(|_| hits_leader)).unwrap_or(anybody)
    }

    fn others(&self, than: &Rc<Machine>) -> Vec<Rc<Machine>> {
        self.cluster.machines().into_iter().filter(|other| !Rc::ptr_eq(other, than)).collect()
    }

    /// A part of this fault that lasts for some milliseconds.
    fn part(&self, lasts: RangeInclusive<u64>) -> Self {
        Self {
            cluster: self.cluster.clone(),
            rng: SeededRng::new(self.rng.any()),
            lasts: self.rng.millis(lasts),
            target: None,
        }
    }

    /// Like [`Self::announce_and_wait`], for a fault that must not cause an election. That is checked if no other fault
    /// has started.
    async fn wait_without_election(&self, what: impl Display) {
        let weather = &self.cluster.conditions;
        let began = trace::now();
        let term = || self.cluster.machines().iter().filter_map(|it| Some(it.status()?.term)).max();
        let before = term();
        self.announce_and_wait(&what).await;
        let just_before = began.saturating_sub(Duration::from_millis(1));
        if weather.faults_begun.get() == 1 && weather.was_quiet(just_before, just_before) && term() != before
        {
            trace::report_violation(Violation::new(
                "C14",
                "",
                format!("an election began only because {what}"),
            ));
        }
    }

    /// Records the fault in the trace and waits for its duration.
    async fn announce_and_wait(&self, what: impl Display) {
        trace_fault(format_args!("{what} for {:?}", self.lasts));
        tokio::time::sleep(self.lasts).await;
    }
}

fn trace_fault(what: impl Display) {
    trace::record("FAULT", "", what);
}
