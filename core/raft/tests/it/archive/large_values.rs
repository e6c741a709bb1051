//! Tests that a segment has a large value once, although two events show it.

use coracle_raft::runtime::files::sim::DataLoss;
use coracle_store::{FeatureLevel, HistoryError, Selection};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::fixture::{Fixture, path};
use super::history::{History, delete, put};

const VALUE_BYTES: usize = 5000;

fn replaced_values(level: FeatureLevel) -> Fixture {
    replaced_values_of(VALUE_BYTES, level)
}

/// Returns a sealed segment in which three values replace each other, and the last is deleted.
fn replaced_values_of(bytes: usize, level: FeatureLevel) -> Fixture {
    let mut random = SmallRng::seed_from_u64(1);
    let mut history = History::new(0, 0);
    for _ in 0..3 {
        let value: Vec<u8> = (0..bytes).map(|_| random.random()).collect();
        history.push(vec![put("a", value)], 1, false);
    }
    history.push(vec![put("b", "small"), delete("a")], 1, true);

    let mut fixture = Fixture::new(0, 16 << 20, history);
    fixture.archive.use_format_of(level);
    fixture.evict_to(4);
    assert!(fixture.checkpoint());
    fixture.restart(DataLoss::All);
    fixture
}

#[tokio::test(start_paused = true)]
async fn a_value_is_repeated_only_while_an_older_release_could_read_the_archive() {
    for (level, copies) in [(FeatureLevel::FORWARDING, 6), (FeatureLevel::NEWEST, 3)] {
        let fixture = replaced_values(level);

        assert_eq!(fixture.disk.contents(&path(1, "seg")).unwrap().len() / VALUE_BYTES, copies);
        fixture.assert_complete().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_that_shares_its_block_is_repeated_so_that_a_read_needs_no_other_block() {
    let bytes = 2000;
    let fixture = replaced_values_of(bytes, FeatureLevel::NEWEST);

    assert_eq!(fixture.disk.contents(&path(1, "seg")).unwrap().len() / bytes, 6);
}

#[tokio::test(start_paused = true)]
async fn a_compacted_value_is_still_the_previous_value_of_a_retained_event() {
    let mut fixture = replaced_values(FeatureLevel::NEWEST);
    fixture.compact(3);

    assert!(fixture.settle());
    fixture.assert_complete().await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_value_loses_only_the_two_changes_that_show_it() {
    let mut fixture = replaced_values(FeatureLevel::NEWEST);
    fixture.disk.flip_bit(&path(1, "seg"), VALUE_BYTES / 2 * 8);

    assert_eq!(fixture.reads().forward(&[Selection::All], usize::MAX).await, Err(HistoryError::Missing));
    assert!(fixture.settle());
    assert_eq!(fixture.holes(), [(0, 2)]);

    fixture.fill_holes();
    fixture.restart(DataLoss::All);
    fixture.assert_complete().await;
}
