//! Checks what the state hash does not cover: replies, and the rows of snapshots and backups.
//!
//! From level 7, `level-N.digests` has a line for each run that the level added to the recording.

use coracle_recipes::Recipes;
use coracle_store::{FeatureLevel, Store};

use super::recording::{added_entries, file, runs};

/// One step of FNV-1a for each byte.
fn digest(start: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(start, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}

/// Returns the lines of a level's file, according to this build.
pub fn lines(level: FeatureLevel) -> Vec<String> {
    let mut lines = Vec::new();
    for run in runs(&added_entries(level)) {
        let mut store = Store::new(Box::new(Recipes), level);
        let replies = run.iter().fold(1, |sum, entry| {
            digest(sum, &minicbor::to_vec(store.apply(entry.time, &entry.command)).unwrap())
        });
        let rows =
            store.rows().into_iter().fold(1, |sum, row| digest(digest(sum, &row.key), &row.value.unwrap()));
        lines.push(format!("run={} replies={replies:016x} rows={rows:016x}", run[0].run));
    }
    lines
}

/// Asserts that the replies and rows are those of the release, if the level has digests.
pub fn check(level: FeatureLevel) {
    if level.0 >= FeatureLevel::WAITER_EVICTION.0 {
        let actual = lines(level);
        let recorded = std::fs::read_to_string(file(level, "digests")).unwrap();
        assert_eq!(actual.len(), recorded.lines().count());
        for (actual, recorded) in actual.iter().zip(recorded.lines()) {
            assert_eq!(actual, recorded, "level {}", level.0);
        }
    }
}
