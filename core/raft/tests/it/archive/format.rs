//! Tests that the format of the files does not change, and that their parsers accept any bytes without a panic.
//!
//! The frames are read and written here as `docs/internals/history-archive.md` describes them.

use std::fmt::Write as _;
use std::ops::Bound;
use std::path::Path;

use coracle_raft::storage::archive::Excess;
use coracle_store::checkpoint::chunk::encode_changes;
use coracle_store::{Order, Revision, Selection, Timestamp};
use coracle_test_support::variables;
use proptest::prelude::*;
use proptest::sample::Index;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::fixture::{Fixture, OWNER, path};
use super::history::key;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/archive/format.golden");
const HEADER_BYTES: usize = 24;

/// Returns a frame for this offset in a file of segment 1.
fn frame(extension: &str, offset: usize, payload: &[u8]) -> Vec<u8> {
    let packed = lz4_flex::block::compress(payload);
    let size = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap().to_le_bytes();
    let fields = [*b"CHA1", size(payload), size(&packed), crc32c::crc32c(&packed).to_le_bytes()].concat();
    let seed = xxh3_64_with_seed(&(2 + u64::from(extension == "idx")).to_le_bytes(), OWNER);
    let checksum = xxh3_64_with_seed(&fields, seed.wrapping_add(offset as u64));
    [&fields[..], &checksum.to_le_bytes(), &packed].concat()
}

/// Returns the offset and the payload of each frame of a file.
fn frames(file: &[u8]) -> Vec<(usize, Vec<u8>)> {
    let mut frames = Vec::new();
    let mut offset = 0;
    while file.len() - offset > HEADER_BYTES {
        let field = |at: usize| u32::from_le_bytes(*file[offset + at..].first_chunk().unwrap()) as usize;
        let packed = &file[offset + HEADER_BYTES..][..field(8)];
        frames.push((offset, lz4_flex::block::decompress(packed, field(4)).unwrap()));
        offset += HEADER_BYTES + packed.len();
    }
    frames
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").unwrap();
        text
    })
}

#[tokio::test]
async fn the_files_match_the_golden_ones() {
    let fixture = Fixture::small();
    let mut text = String::new();
    for extension in ["seg", "idx"] {
        let file = fixture.disk.contents(&path(1, extension)).unwrap();
        let mut end = 0;
        for (offset, payload) in frames(&file) {
            let expected = frame(extension, offset, &payload);
            end = offset + expected.len();
            assert_eq!(file[offset..end], expected);
            writeln!(text, "# payload {}\n{extension} {}", hex(&payload), hex(&expected)).unwrap();
        }
        if end < file.len() {
            writeln!(text, "# trailer\n{extension} {}", hex(&file[end..])).unwrap();
        }
    }
    if variables::should_rewrite() {
        std::fs::write(GOLDEN, &text).unwrap();
    }
    assert_eq!(text, std::fs::read_to_string(Path::new(GOLDEN)).unwrap());
    fixture.assert_complete().await;
}

/// Opens the archive and runs every reader. With valid checksums on arbitrary contents, the results are arbitrary too.
async fn read_everything(fixture: &mut Fixture) {
    fixture.reopen().unwrap();
    for _ in 0..2 {
        let archive = &fixture.archive;
        let start = Revision(0);
        let end = Revision(4);
        for selection in [Selection::All, Selection::Key(key("a"))] {
            let _ = archive.changes_after(start, end, std::slice::from_ref(&selection), usize::MAX).await;
            let _ = archive.changes_up_to(start, end, &[selection], usize::MAX).await;
        }
        let _ = archive.last_event(&key("c"), start, end).await;
        let _ = archive
            .records_before(&(Bound::Unbounded, Bound::Unbounded), Revision(2), end, Order::Descending, 9)
            .await;
        let _ = archive.revision_at(start, end, Timestamp(1001)).await;
        archive.cut(start, Excess { bytes: 300, ..Excess::default() }).await;
        let _ = (archive.stats(), archive.extents());
        fixture.compact(1);
        assert!(fixture.settle());
    }
}

/// Replaces one frame's payload, with valid checksums, and reads the archive.
fn read_with_payload(extension: &str, which: Index, keeps_index: bool, edit: impl FnOnce(&mut Vec<u8>)) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        let mut fixture = Fixture::small();
        let mut file = fixture.disk.contents(&path(1, extension)).unwrap();
        let mut frames = frames(&file);
        let position = which.index(frames.len());
        let (offset, mut payload) = frames.remove(position);
        edit(&mut payload);
        let mut bytes = frame(extension, offset, &payload);
        if position == frames.len() && extension == "idx" {
            file.truncate(offset);
            bytes.extend((offset as u64).to_le_bytes());
        }
        file.splice(offset..file.len().min(offset + bytes.len()), bytes);
        fixture.disk.set_contents(&path(1, extension), &file);
        if !keeps_index && extension == "seg" {
            fixture.disk.force_remove(&path(1, "idx"));
        }
        read_everything(&mut fixture).await;
    });
}

fn extension() -> impl Strategy<Value = &'static str> {
    prop_oneof![Just("seg"), Just("idx")]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn random_files_are_holes(bytes in prop::collection::vec(any::<u8>(), 0..200), has_magic: bool) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let _context = runtime.enter();
        let mut fixture = Fixture::small();
        let bytes = [if has_magic { &b"CHA1"[..] } else { &[] }, &bytes].concat();
        for extension in ["seg", "idx"] {
            fixture.disk.set_contents(&path(1, extension), &bytes);
        }
        fixture.reopen().unwrap();
        prop_assert_eq!(fixture.holes(), [(0, 4)]);
    }

    #[test]
    fn random_payloads_never_panic(
        extension in extension(), which: Index, keeps_index: bool, bytes in prop::collection::vec(any::<u8>(), 0..100),
    ) {
        read_with_payload(extension, which, keeps_index, |payload| *payload = bytes);
    }

    #[test]
    fn edited_payloads_never_panic(
        extension in extension(), which: Index, keeps_index: bool, edits in prop::collection::vec(any::<(Index, u8)>(), 1..3),
    ) {
        read_with_payload(extension, which, keeps_index, |payload| {
            for (at, byte) in edits {
                *at.get_mut(payload) = byte;
            }
        });
    }

    /// The encoded changes have a checksum of their own, which an edit of the payload does not get past.
    #[test]
    fn blocks_with_other_changes_never_panic(
        which: Index, keeps_index: bool, after in 0u64..4, count in 0u64..3,
        events_before in 0u32..3, events_after in 0u32..3, change_bytes in prop_oneof![Just(0), Just(u64::MAX), 0u64..500],
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let history = { let _context = runtime.enter(); Fixture::small().history };
        read_with_payload("seg", which, keeps_index, |payload| {
            payload.clear();
            encode_changes(history.range(after, (after + count).min(4)), payload);
            payload.extend([events_before.to_le_bytes(), events_after.to_le_bytes()].concat());
            payload.extend(change_bytes.to_le_bytes());
        });
    }
}
