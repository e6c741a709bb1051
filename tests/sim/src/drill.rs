//! The last step of some runs: one lasting fault in a healthy cluster, with progress required while it lasts.
//!
//! The random faults overlap, so the rest of a run can require progress only after all of them have ended.

mod clients;
mod common_fault;
pub mod half_failure;
mod outages;
mod rejected_directory;
mod slowness;

use std::rc::Rc;
use std::time::Duration;

use tokio::time::sleep;

use self::common_fault::CommonFault;
use self::half_failure::HalfFailure;
use crate::cluster::{Cluster, Machine};
use crate::rng::SeededRng;
use crate::trace;
use crate::verdict::Verdict;

/// A lasting fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Drill {
    HalfFailure {
        hits_leader: bool,
        failure: HalfFailure,
    },
    Common(CommonFault),
    /// A majority is away for longer than the TTL.
    QuorumOutage {
        are_killed: bool,
    },
    /// No follower can call the leader, and too few are left to replace it.
    NoSuccessor,
    /// A majority is away again and again, and back for less than the TTL.
    FlappingQuorum,
    /// No leader stays for a whole TTL.
    ChangingLeaders,
    /// All disks are equally slow, and then the leader is killed.
    SlowDisks,
    /// All links are equally slow, and the writes are large.
    SlowLinks,
    /// A member is restarted on a directory that the leader has rejected, while the leader is down.
    RejectedDirectory,
}

impl Drill {
    const OF_WHOLE_CLUSTER: [Self; 8] = [
        Self::QuorumOutage { are_killed: true },
        Self::QuorumOutage { are_killed: false },
        Self::NoSuccessor,
        Self::FlappingQuorum,
        Self::ChangingLeaders,
        Self::SlowDisks,
        Self::SlowLinks,
        Self::RejectedDirectory,
    ];

    pub fn all() -> Vec<Self> {
        let of_one_node = [true, false].into_iter().flat_map(|hits_leader| {
            HalfFailure::all().into_iter().map(move |failure| Self::HalfFailure { hits_leader, failure })
        });
        of_one_node.chain(CommonFault::ALL.map(Self::Common)).chain(Self::OF_WHOLE_CLUSTER).collect()
    }

    /// Returns the drills whose description in a trace contains all of these comma-separated words.
    pub fn matching(words: &str) -> Result<Box<[Self]>, String> {
        let mut drills = Self::all();
        drills.retain(|drill| words.split(',').all(|word| format!("{drill:?}").contains(word)));
        if drills.is_empty() {
            return Err(format!("no drill matches; the drills are: {:?}", Self::all()));
        }
        Ok(drills.into())
    }

    /// Favors the few drills that are not part of the matrix.
    pub fn pick(rng: &SeededRng) -> Self {
        if rng.chance(0.25) { rng.pick(&Self::OF_WHOLE_CLUSTER) } else { rng.pick(&Self::all()) }
    }

    /// Most drills need a cluster that can lose a member.
    pub fn applies_to(self, members: usize) -> bool {
        members >= 3 || matches!(self, Self::Common(_))
    }

    /// Does nothing unless it [applies](Self::applies_to).
    pub async fn run(self, cluster: &Rc<Cluster>) -> Verdict {
        if !self.applies_to(cluster.machines().len()) {
            return Ok(());
        }

        // All connections open, and the nodes forget the delays of earlier faults.
        sleep(Duration::from_secs(4)).await;
        let leader =
            cluster.leader().ok_or_else(|| cluster.stuck("C14", "a healthy cluster has no leader"))?;
        let mut followers = cluster.machines();
        followers.retain(|machine| !Rc::ptr_eq(machine, &leader));

        trace::record("FAULT", "", format_args!("{self:?} begins, and {} leads", leader.name));
        trace::count("drills", 1);
        let roles = Roles { leader, followers };
        match self {
            Self::HalfFailure { hits_leader, failure } => {
                half_failure::run(cluster, &roles, hits_leader, failure).await
            }
            Self::Common(fault) => common_fault::run(cluster, &roles, fault).await,
            Self::QuorumOutage { are_killed } => outages::quorum_outage(cluster, &roles, are_killed).await,
            Self::NoSuccessor => outages::no_successor(cluster, &roles).await,
            Self::FlappingQuorum => outages::flapping_quorum(cluster).await,
            Self::ChangingLeaders => outages::changing_leaders(cluster).await,
            Self::SlowDisks => slowness::slow_disks(cluster, &roles).await,
            Self::SlowLinks => slowness::slow_links(cluster, &roles).await,
            Self::RejectedDirectory => rejected_directory::run(cluster, &roles).await,
        }
    }
}

/// The members at the start of a drill.
struct Roles {
    leader: Rc<Machine>,
    followers: Vec<Rc<Machine>>,
}

/// Runs `steps` until they end, or until one of the checks beside them fails.
async fn with_checks(steps: impl Future<Output = Verdict>, checks: impl Future<Output = Verdict>) -> Verdict {
    tokio::select! {
        biased;
        Err(violation) = checks => Err(violation),
        verdict = steps => verdict,
    }
}

/// The highest term of any node.
fn term(cluster: &Cluster) -> Option<u64> {
    cluster.machines().iter().filter_map(|machine| Some(machine.status()?.term)).max()
}
