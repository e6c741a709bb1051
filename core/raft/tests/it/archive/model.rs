//! Runs random evictions, checkpoints, compactions, snapshots, backfills, crashes and disk faults, and compares all
//! readers with the model after each. `CORACLE_SEED` selects other runs, and `CORACLE_LONG` multiplies their number.

use std::collections::BTreeSet;
use std::io::ErrorKind;

use coracle_raft::runtime::files::sim::{DataLoss, Operation};
use coracle_raft::storage::archive::Excess;
use coracle_store::Timestamp;
use coracle_test_support::variables;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::fixture::Fixture;
use super::history::History;
use super::readers::Reads;

const RUNS: u64 = 18;
const FAST_RUNS: u64 = 3;
const STEPS: usize = 70;

struct Run {
    fixture: Fixture,
    random: SmallRng,
    /// The revisions that a snapshot has skipped or a compaction has removed. The archive must have all others.
    may_lack: BTreeSet<u64>,
}

impl Run {
    fn new(seed: u64) -> Self {
        let (segment_bytes, padding) = [(2 << 10, 0), (24 << 10, 300), (512 << 10, 500)][(seed % 3) as usize];
        let fixture = Fixture::new(seed, segment_bytes, History::new(seed, padding));
        Self { fixture, random: SmallRng::seed_from_u64(!seed), may_lack: BTreeSet::new() }
    }

    fn act(&mut self) {
        let Self { fixture, random, may_lack } = self;
        let bounds = fixture.bounds;
        match random.random_range(0..24) {
            0..7 => fixture.evict_to(bounds.end + random.random_range(1..40)),
            7..10 => (0..random.random_range(1..8)).for_each(|_| drop(fixture.writer.step())),
            10..14 => _ = fixture.checkpoint(),
            14 => {
                let upto = random.random_range(bounds.compacted..=bounds.end);
                may_lack.extend(bounds.compacted + 1..=upto);
                fixture.compact(upto);
            }
            15 => {
                let end = bounds.end + random.random_range(1..30);
                may_lack.extend(fixture.durable.end + 1..=end);
                fixture.install_snapshot(end);
            }
            16..19 => self.backfill(),
            19 => fixture.disk.crash_after(random.random_range(0..12)),
            20 => fixture.disk.crash(),
            21 => fixture.disk.set_capacity(Some(fixture.disk.used() + random.random_range(0..8192))),
            22 => {
                let operations = [
                    Operation::Create,
                    Operation::Write,
                    Operation::Rename,
                    Operation::Remove,
                    Operation::SyncDir,
                ];
                fixture.disk.fail(
                    operations[random.random_range(0..5)],
                    random.random_range(0..3),
                    ErrorKind::Other,
                );
            }
            _ => fixture.disk.set_capacity(None),
        }
        if self.fixture.disk.has_crashed() {
            self.recover();
        }
    }

    fn backfill(&mut self) {
        self.fixture.disk.set_capacity(None);
        let Some((after, upto)) = self.fixture.holes().pop() else { return };
        let after = self.random.random_range(after..upto);
        if self.fixture.fill(after, upto) {
            assert!(self.fixture.holes().iter().all(|hole| hole.1 <= after || hole.0 >= upto));
            self.may_lack.retain(|revision| *revision <= after || *revision > upto);
        }
    }

    /// Restarts, and sometimes crashes again during the recovery.
    fn recover(&mut self) {
        loop {
            let loss = [DataLoss::Nothing, DataLoss::Some, DataLoss::Some, DataLoss::All];
            self.fixture.disk.restart(loss[self.random.random_range(0..4)]);
            if self.random.random_ratio(1, 3) {
                self.fixture.disk.crash_after(self.random.random_range(0..8));
            }
            let opened = self.fixture.reopen();
            if !self.fixture.disk.has_crashed() {
                opened.unwrap();
                break;
            }
        }
        // Replaying the log evicts the later ones again.
        self.may_lack.retain(|revision| *revision <= self.fixture.bounds.end);
    }

    async fn check(&mut self) {
        let Self { fixture, random, may_lack } = self;
        let bounds = fixture.bounds;
        let holes = fixture.holes();
        let lost = holes.iter().flat_map(|(after, upto)| after + 1..=*upto).find(|it| !may_lack.contains(it));
        assert_eq!(lost, None, "holes={holes:?} {bounds:?}");
        let after = random.random_range(bounds.compacted..=bounds.end);
        let reads = Reads { fixture, after, upto: random.random_range(after..=bounds.end) };
        let has_hole = holes.iter().any(|hole| hole.0.max(after) < hole.1.min(reads.upto));
        assert_eq!(reads.random(random).await > 0, has_hole, "holes={holes:?} ({after}, {}]", reads.upto);
        assert_eq!(fixture.archive.stats().damaged_blocks, 0);
        if holes.last().is_none_or(|hole| hole.1 <= after) {
            let time = fixture.history.range(0, reads.upto).last().map_or(Timestamp(0), |change| change.time);
            let changes = random.random_range(0..20);
            let bytes = random.random_range(0..10_000);
            let before = if random.random() { time } else { Timestamp(0) };
            reads.cut(Excess { changes, bytes, before }).await;
        }
    }

    /// Ends all faults, and checks that the archive becomes complete and that a compaction removes all of its files.
    async fn finish(&mut self) {
        let fixture = &mut self.fixture;
        fixture.disk.cancel_faults();
        fixture.disk.set_capacity(None);
        fixture.fill_holes();
        assert!(fixture.checkpoint());
        assert!(fixture.settle());
        fixture.assert_complete().await;
        fixture.restart(DataLoss::All);
        fixture.assert_complete().await;
        fixture.compact(fixture.bounds.end);
        assert!(fixture.settle());
        assert_eq!((fixture.disk.paths(), fixture.disk.used()), (Vec::new(), 0));
    }
}

#[tokio::test(start_paused = true)]
async fn all_readers_agree_with_the_model_across_crashes_and_faults() {
    check_runs(FAST_RUNS).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow tier: repeats the model test with more seeds"]
async fn all_readers_agree_with_the_model_in_many_runs() {
    check_runs(RUNS).await;
}

async fn check_runs(count: u64) {
    let runs = count * variables::long().unwrap_or(1);
    let first = variables::read::<u64>("CORACLE_SEED").unwrap_or(0) * runs;
    for seed in first..first + runs {
        println!("run {seed}");
        let mut run = Run::new(seed);
        for _ in 0..STEPS {
            run.act();
            run.check().await;
        }
        run.finish().await;
    }
}
