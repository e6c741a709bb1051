//! Generates the plan of a run from its seed: the cluster, its settings, the workloads and the faults.
//!
//! Each run uses only a few fault kinds and workloads, but uses them heavily. That finds more bugs than a little of
//! everything.

use std::fmt;
use std::time::Duration;

use coracle_raft::Options;
use coracle_store::{FeatureLevel, InjectedBug, Millis};

use crate::drill::Drill;
use crate::fault::{self, FaultKind};
use crate::fork::Fork;
use crate::load::{self, Load};
use crate::rng::SeededRng;
use crate::trace::Time;

/// Faults start within this many milliseconds of the start of the run.
const FAULT_WINDOW_MILLIS: u64 = 14_000;

/// Options that override what the seed would choose.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct PlanOverrides {
    /// Run only these workloads
    #[arg(long, value_delimiter = ',', value_parser = |name: &str| named(load::ALL, name, |it| it.name.into()))]
    pub(crate) loads: Vec<&'static Load>,
    /// Inject only these fault kinds. A cluster that starts on an older build is still upgraded
    #[arg(long, value_delimiter = ',', value_parser = |name: &str| named(fault::ALL, name, |it| it.name.into()))]
    pub(crate) faults: Vec<&'static FaultKind>,
    /// Run only a drill whose description contains all of these words, such as `true,LargePackets`
    #[arg(long, value_parser = Drill::matching, conflicts_with_all = ["loads", "faults"])]
    pub(crate) drills: Option<Box<[Drill]>>,
    /// Inject this bug
    #[arg(long, value_parser = |name: &str| named(InjectedBug::ALL, name, |it| format!("{it:?}")).copied())]
    pub bug: Option<InjectedBug>,
}

fn named<T>(all: &'static [T], name: &str, name_of: impl Fn(&T) -> String) -> Result<&'static T, String> {
    let names = || all.iter().map(&name_of).collect::<Vec<_>>().join(", ");
    all.iter().find(|it| name_of(it) == name).ok_or_else(|| format!("expected one of: {}", names()))
}

/// Everything that determines a run.
#[derive(Debug, Clone)]
pub struct Plan {
    pub(crate) seed: u64,
    /// The seed for latencies, task order and the nodes' own random numbers.
    pub(crate) timing_seed: u64,
    pub(crate) initial_members: usize,
    /// Whether the initial members also have `--join`.
    pub(crate) may_join: bool,
    /// The highest feature level that the initial members' build supports.
    pub(crate) build: FeatureLevel,
    pub(crate) setup: Setup,
    pub(crate) loads: Vec<&'static Load>,
    pub(crate) has_few_callers: bool,
    /// Sorted by start time.
    pub(crate) faults: Vec<PlannedFault>,
    /// If set, the run ends with a forked log.
    pub(crate) fork: Option<Fork>,
    /// If set, and there is no fork, the run ends with this lasting fault.
    pub(crate) drill: Option<Drill>,
    pub(crate) bug: Option<InjectedBug>,
}

/// A scheduled fault.
#[derive(Debug, Clone)]
pub struct PlannedFault {
    pub kind: &'static FaultKind,
    pub at: Time,
    pub lasts: Duration,
    pub seed: u64,
}

/// Hardware and node settings. Sizes are small so that checkpoints, snapshots and compactions occur within seconds.
#[derive(Debug, Clone)]
pub struct Setup {
    pub network_millis: u64,
    pub disk_millis: u64,
    checkpoint_interval: Duration,
    pub segment_bytes: u64,
    pub keep_entries: u64,
    history_count: Option<u64>,
    history_bytes: Option<u64>,
    history_age: Option<Millis>,
    history_memory: Option<u64>,
    quota_bytes: Option<u64>,
    max_state_beside_snapshot: u64,
}

impl Setup {
    pub fn of(&self, mut options: Options) -> Options {
        options.checkpoint_interval = self.checkpoint_interval;
        options.segment_bytes = Some(self.segment_bytes);
        options.keep_entries = self.keep_entries;
        options.settings_flags.history_count = self.history_count;
        options.settings_flags.history_bytes = self.history_bytes;
        options.settings_flags.history_age = self.history_age;
        options.settings_flags.history_memory = self.history_memory;
        options.settings_flags.quota_bytes = self.quota_bytes;
        options.max_state_beside_snapshot = self.max_state_beside_snapshot;
        options
    }
}

impl Plan {
    #[must_use]
    pub fn generate(seed: u64, overrides: &PlanOverrides) -> Self {
        let rng = SeededRng::new(seed).derive("plan");
        let is_upgrade = |kind: &&FaultKind| kind.name == "upgrade";
        let is_older = rng.chance(0.2) || overrides.faults.iter().any(is_upgrade);
        let build = if is_older { FeatureLevel::OLDEST_SERVED } else { FeatureLevel::NEWEST };

        let kinds = some(
            &rng,
            fault::ALL.iter().filter(|kind| !is_upgrade(kind)),
            rng.draw(2..=8),
            &overrides.faults,
        );
        let upgrade = fault::ALL.iter().find(is_upgrade).filter(|_| build < FeatureLevel::NEWEST);

        // Some clusters get faults during bootstrap; others have a quiet period first.
        let first = rng.pick(&[0, 2000, 2000, 6000]);
        let mut at = Time::ZERO;
        let kinds = (0..rng.draw(3..=12)).map(|_| rng.pick(&kinds)).chain(upgrade);
        let plan = |kind| {
            let follows = !at.is_zero() && rng.chance(0.4);
            at = if follows { at + rng.millis(0..=1200) } else { rng.millis(first..=FAULT_WINDOW_MILLIS) };
            PlannedFault {
                kind,
                at,
                lasts: rng.millis(10..=rng.pick(&[300, 2000, 3000, 6000])),
                seed: rng.any(),
            }
        };
        let mut faults: Vec<PlannedFault> = kinds.map(plan).collect();
        faults.sort_by_key(|fault| fault.at);

        let loads = some(&rng, load::ALL.iter(), rng.draw(1..=3), &overrides.loads);
        let plan = Self {
            seed,
            timing_seed: rng.any(),
            initial_members: rng.pick(&[1, 2, 3, 3, 3, 3, 3, 3, 3, 4, 5]),
            may_join: faults.iter().any(|fault| matches!(fault.kind.name, "lost_disk" | "unmounted_disks")),
            build,
            setup: Setup {
                network_millis: rng.pick(&[0, 1, 3, 15]),
                disk_millis: rng.pick(&[1, 4, 20]),
                checkpoint_interval: Duration::from_millis(rng.pick(&[400, 1000, 1500, 4000, 30_000])),
                segment_bytes: rng.pick(&[8 << 10, 32 << 10, 256 << 10]),
                keep_entries: rng.pick(&[1, 1, 10, 50, 100_000]),
                history_count: rng.pick(&[Some(10), Some(100), None, None]),
                history_bytes: rng.chance(0.15).then_some(32 << 10),
                history_age: rng.chance(0.15).then_some(Millis(5000)),
                history_memory: rng.pick(&[Some(0), Some(0), Some(2 << 10), Some(16 << 10), None]),
                quota_bytes: loads.iter().any(|load| load.name == "backlog").then_some(256 << 10),
                max_state_beside_snapshot: SeededRng::new(seed).derive("memory").pick(&[0, u64::MAX]),
            },
            loads,
            has_few_callers: false,
            faults,
            fork: rng
                .chance(0.2)
                .then(|| Fork { new_entries: rng.draw(1..=10), has_election: rng.chance(0.5) }),
            drill: rng.chance(0.5).then(|| Drill::pick(&rng)),
            bug: overrides.bug,
        };

        match &overrides.drills {
            Some(drills) => plan.with_only(rng.pick(drills), rng.pick(&[3, 3, 4, 5, 5])),
            None => plan,
        }
    }

    /// A cluster on fast hardware that keeps its history, and to which nothing happens. The seed determines the timing.
    pub(crate) fn quiet(seed: u64, members: usize) -> Self {
        let plan = Self::generate(seed, &PlanOverrides::default());
        let setup = Setup {
            network_millis: 1,
            disk_millis: 2,
            segment_bytes: 256 << 10,
            history_count: None,
            history_bytes: None,
            history_age: None,
            quota_bytes: None,
            ..plan.setup
        };
        Self {
            initial_members: members,
            may_join: false,
            build: FeatureLevel::NEWEST,
            setup,
            loads: Vec::new(),
            faults: Vec::new(),
            fork: None,
            drill: None,
            ..plan
        }
    }

    /// Keeps the hardware and the settings, and replaces everything that happens with one drill.
    pub(crate) fn with_only(self, drill: Drill, members: usize) -> Self {
        Self {
            initial_members: members,
            may_join: false,
            build: FeatureLevel::NEWEST,
            loads: Vec::new(),
            faults: Vec::new(),
            fork: None,
            drill: Some(drill),
            ..self
        }
    }
}

/// Picks `count` random items, or returns `wished` if it is not empty.
fn some<T: Clone>(rng: &SeededRng, all: impl Iterator<Item = T>, count: usize, wished: &[T]) -> Vec<T> {
    let mut all: Vec<T> = all.collect();
    while all.len() > count {
        all.remove(rng.draw(0..all.len()));
    }
    if wished.is_empty() { all } else { wished.to_vec() }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, initial_members: member_count, build, setup, .. } = self;
        let loads: Vec<_> = self.loads.iter().map(|load| load.name).collect();
        let faults: Vec<_> = self.faults.iter().map(|fault| fault.kind.name).collect();
        writeln!(f, "seed {seed}: {member_count} initial members at feature level {}, {setup:?}", build.0)?;
        write!(f, "loads: [{}], faults: [{}]", loads.join(" "), faults.join(" "))
    }
}
