//! Generates the plan of a run from its seed: the cluster, its settings, the workloads and the faults.
//!
//! Each run uses only a few fault kinds and workloads, but uses them heavily. That finds more bugs than a little of
//! everything.

use std::fmt;
use std::time::Duration;

use coracle_raft::Options;
use coracle_store::{Flaw, Level};

use crate::dice::Dice;
use crate::fault::{self, Kind};
use crate::load::{self, Load};
use crate::story::Time;

/// Faults start within this many milliseconds of the start of the run.
const STORM: u64 = 14_000;

/// Options that override what the seed would choose.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Wishes {
    /// Run only these workloads
    #[arg(long, value_delimiter = ',', value_parser = |name: &str| named(load::ALL, name, |it| it.name.into()))]
    pub(crate) loads: Vec<&'static Load>,
    /// Inject only these fault kinds. A cluster that starts on an older build is still upgraded
    #[arg(long, value_delimiter = ',', value_parser = |name: &str| named(fault::ALL, name, |it| it.name.into()))]
    pub(crate) faults: Vec<&'static Kind>,
    /// Inject this bug
    #[arg(long, value_parser = |name: &str| named(Flaw::ALL, name, |it| format!("{it:?}")).copied())]
    pub flaw: Option<Flaw>,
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
    pub(crate) luck: u64,
    pub(crate) founders: usize,
    /// The highest feature level that the initial members' build supports.
    pub(crate) build: Level,
    pub(crate) setup: Setup,
    pub(crate) loads: Vec<&'static Load>,
    pub(crate) has_few_callers: bool,
    /// Sorted by start time.
    pub(crate) faults: Vec<Fault>,
    pub(crate) flaw: Option<Flaw>,
}

/// A scheduled fault.
#[derive(Debug, Clone)]
pub struct Fault {
    pub kind: &'static Kind,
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
    segment_bytes: u64,
    keep_entries: u64,
    history_count: Option<u64>,
}

impl Setup {
    pub fn of(&self, mut options: Options) -> Options {
        options.checkpoint_interval = self.checkpoint_interval;
        options.segment_bytes = Some(self.segment_bytes);
        options.keep_entries = self.keep_entries;
        options.wishes.history_count = self.history_count;
        options
    }
}

impl Plan {
    #[must_use]
    pub fn draw(seed: u64, wishes: &Wishes) -> Self {
        let dice = Dice::new(seed).of("plan");
        let is_upgrade = |kind: &&Kind| kind.name == "upgrade";
        let is_older = dice.chance(0.2) || wishes.faults.iter().any(is_upgrade);
        let build = if is_older { Level(dice.draw(1..Level::NEWEST.0)) } else { Level::NEWEST };
        let kinds =
            some(&dice, fault::ALL.iter().filter(|kind| !is_upgrade(kind)), dice.draw(2..=8), &wishes.faults);
        let upgrade = fault::ALL.iter().find(is_upgrade).filter(|_| build < Level::NEWEST);
        // Some clusters get faults during bootstrap; others have a quiet period first.
        let first = dice.pick(&[0, 2000, 2000, 6000]);
        let mut at = Time::ZERO;
        let kinds = (0..dice.draw(3..=12)).map(|_| dice.pick(&kinds)).chain(upgrade);
        let plan = |kind| {
            let follows = !at.is_zero() && dice.chance(0.4);
            at = if follows { at + dice.millis(0..=1200) } else { dice.millis(first..=STORM) };
            Fault { kind, at, lasts: dice.millis(10..=dice.pick(&[300, 2000, 3000, 6000])), seed: dice.any() }
        };
        let mut faults: Vec<Fault> = kinds.map(plan).collect();
        faults.sort_by_key(|fault| fault.at);
        Self {
            seed,
            luck: dice.any(),
            founders: dice.pick(&[1, 2, 3, 3, 3, 3, 3, 3, 3, 4, 5]),
            build,
            setup: Setup {
                network_millis: dice.pick(&[0, 1, 3, 15]),
                disk_millis: dice.pick(&[1, 4, 20]),
                checkpoint_interval: Duration::from_millis(dice.pick(&[400, 1000, 1500, 4000, 30_000])),
                segment_bytes: dice.pick(&[8 << 10, 32 << 10, 256 << 10]),
                keep_entries: dice.pick(&[1, 1, 10, 50, 100_000]),
                history_count: dice.pick(&[Some(10), Some(100), None]),
            },
            loads: some(&dice, load::ALL.iter(), dice.draw(1..=3), &wishes.loads),
            has_few_callers: false,
            faults,
            flaw: wishes.flaw,
        }
    }
}

/// Picks `count` random items, or returns `wished` if it is not empty.
fn some<T: Clone>(dice: &Dice, all: impl Iterator<Item = T>, count: usize, wished: &[T]) -> Vec<T> {
    let mut all: Vec<T> = all.collect();
    while all.len() > count {
        all.remove(dice.draw(0..all.len()));
    }
    if wished.is_empty() { all } else { wished.to_vec() }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, founders, build, setup, .. } = self;
        let loads: Vec<_> = self.loads.iter().map(|load| load.name).collect();
        let faults: Vec<_> = self.faults.iter().map(|fault| fault.kind.name).collect();
        writeln!(f, "seed {seed}: {founders} initial members at feature level {}, {setup:?}", build.0)?;
        write!(f, "loads: [{}], faults: [{}]", loads.join(" "), faults.join(" "))
    }
}
