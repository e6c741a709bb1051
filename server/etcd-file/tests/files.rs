//! Reads files written by etcd and by this crate, both intact and damaged. `tests/etcd/moving` tests that etcd accepts
//! the files that this crate writes.

use std::io::Cursor;

use coracle_etcd_file::{Error, KeyEntry, Lease, SnapshotChunks, SnapshotContents, read};
use coracle_test_support::variables;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// Made by `make-snapshot`.
const ETCD_SNAPSHOT: &[u8] = include_bytes!("etcd.db");
const PAGE: usize = 4096;

fn all(file: &[u8]) -> Result<SnapshotContents, Error> {
    read(&mut Cursor::new(file), b"")
}

fn without_checksum(file: &[u8]) -> Vec<u8> {
    file[..file.len() - 32].to_vec()
}

fn written(contents: SnapshotContents) -> Vec<u8> {
    let mut snapshot = SnapshotChunks::new(contents, KeyEntry::borrowed);
    let mut file = Vec::new();
    let bytes = snapshot.remaining();
    while snapshot.remaining() > 0 {
        let piece = snapshot.next().unwrap();
        assert!(piece.len() <= 1 << 20, "clients of gRPC take no large messages");
        file.extend(piece);
        assert_eq!(file.len() as u64 + snapshot.remaining(), bytes);
    }
    let rest: Vec<_> = snapshot.collect();
    assert!(matches!(&rest[..], [checksum] if checksum.len() == 32));
    [file, rest.concat()].concat()
}

fn entry(key: &[u8], value: &[u8], [create_revision, mod_revision, version, lease]: [i64; 4]) -> KeyEntry {
    KeyEntry { key: key.to_vec(), value: value.to_vec(), create_revision, mod_revision, version, lease }
}

#[test]
fn reads_current_keys_from_etcd_snapshot_and_database() {
    let mut keys = vec![
        entry(b"again", b"2", [8, 8, 1, 0]),
        entry(b"empty", b"", [9, 9, 1, 0]),
        entry(b"large", &[b'x'; 10_000], [11, 11, 1, 0]),
        entry(b"leased/a", b"a", [12, 12, 1, 1]),
        entry(b"leased/b", b"b", [13, 13, 1, 1]),
    ];
    let numbered = |n| entry(format!("n/{n}").as_bytes(), format!("value-{n}").as_bytes(), [16, 16, 1, 0]);
    keys.extend((100..220).map(numbered));
    keys.extend([entry(b"thrice", b"3", [2, 7, 3, 0]), entry(b"\xff\xfe", b"\x01\xff", [10, 10, 1, 0])]);
    let leases = vec![Lease { id: 1, ttl: 3600 }, Lease { id: 2, ttl: 7200 }];
    let expected = SnapshotContents {
        revision: 17,
        keys,
        deleted: vec![b"gone".to_vec()],
        leases,
        ..Default::default()
    };
    assert_eq!(all(ETCD_SNAPSHOT).unwrap(), expected);

    let mut database = without_checksum(ETCD_SNAPSHOT);
    database.resize(database.len() + 9 * PAGE, 0);
    assert_eq!(all(&database).unwrap(), expected);

    let some = read(&mut Cursor::new(ETCD_SNAPSHOT), b"le").unwrap();
    assert_eq!((some.revision, &some.keys[..]), (17, &expected.keys[3..5]));
}

#[test]
fn written_snapshots_round_trip() {
    let mut random = SmallRng::seed_from_u64(1);
    // Cover sizes around the first page boundaries, large values, and a tree with three levels.
    let small = (0..200).map(|count| (count, 40)).chain((1..30).map(|count| (count, 3 * PAGE)));
    for (count, bytes) in small.chain([(4, 1_500_000), (12_000, 40)]) {
        let revision = random.random_range(1..1_i64 << 53);
        let keys = (0..count).map(|n| {
            let changed = (revision - random.random_range(0..50)).max(1);
            let numbers = [random.random_range(1..=changed), changed, n + 1, random.random_range(-1..3)];
            entry(&n.to_be_bytes(), &vec![random.random(); random.random_range(0..bytes)], numbers)
        });
        let leases = (1..=count).chain([-1]).map(|id| Lease { id, ttl: 5 + id }).collect();
        let deleted = (0..count % 3).map(|n| format!("deleted/{n}").into_bytes()).collect();
        let contents =
            SnapshotContents { revision, keys: keys.collect(), deleted, leases, ..Default::default() };
        assert!(all(&written(contents.clone())).unwrap() == contents, "count={count} bytes={bytes}");
    }
}

#[test]
fn errors_describe_the_damage() {
    let changed = |mut file: Vec<u8>, at: usize, bytes: &[u8]| {
        file[at..at + bytes.len()].copy_from_slice(bytes);
        file
    };
    let ours = without_checksum(&written(all(ETCD_SNAPSHOT).unwrap()));
    let page_of_kind = |kind| (0..ours.len()).step_by(PAGE).find(|at| ours[at + 8] == kind).unwrap();
    let branch = page_of_kind(1);
    let root = ours.len() - PAGE;
    let named_key = root + ours[root..].windows(3).position(|name| name == b"key").unwrap();
    for (file, expected_text) in [
        (Vec::new(), "it is empty"),
        (b"{\"keys\": []}".repeat(1000), "does not start with a bbolt header"),
        (vec![0x1f, 0x8b, 8, 0], "gzip"),
        (b"\x28\xb5\x2f\xfd".to_vec(), "zstd"),
        (b"\xfd7zXZ\0".to_vec(), "xz"),
        (b"BZh9".to_vec(), "bzip2"),
        (b"PK\x03\x04".to_vec(), "zip archive"),
        (changed(ours.clone(), 16, &[0xed, 0x0c, 0xda, 0xed]), "big-endian"),
        (changed(ours.clone(), named_key, b"kez"), "without etcd's buckets"),
        (ETCD_SNAPSHOT[..40].to_vec(), "truncated"),
        (ETCD_SNAPSHOT[..3 * PAGE].to_vec(), "truncated"),
        (ETCD_SNAPSHOT[..ETCD_SNAPSHOT.len() - 1].to_vec(), "truncated"),
        ([ETCD_SNAPSHOT, b"\n"].concat(), "not a checksum"),
        (changed(ETCD_SNAPSHOT.to_vec(), 3 * PAGE - 1, b"?"), "SHA-256"),
        (changed(ours.clone(), PAGE + 64, b"?"), "does not match its checksum page=1"),
        (changed(ours.clone(), branch, &[0; PAGE]), "wrong page number"),
        (changed(ours.clone(), branch + 12, &[0xff; 4]), "beyond the last"),
        (changed(ours.clone(), branch + 10, &[1]), "invalid offset or length"),
        (changed(ours.clone(), branch + 24, &[0xff; 8]), "does not exist"),
        // A branch that is its own child.
        (changed(ours.clone(), branch + 24, &ours[branch..branch + 8]), "used twice"),
    ] {
        let error_text = all(&file).expect_err(expected_text).to_string();
        assert!(error_text.contains(expected_text), "{expected_text}: {error_text}");
    }
}

#[test]
fn random_damage_never_panics_or_passes_the_checksum() {
    let mut random = SmallRng::seed_from_u64(variables::seed());
    let rounds = 1500 * variables::long().unwrap_or(1);
    for whole in [ETCD_SNAPSHOT.to_vec(), written(all(ETCD_SNAPSHOT).unwrap())] {
        let mut refused = 0;
        for _ in 0..rounds {
            let mut file = whole.clone();
            for _ in 0..random.random_range(1..4) {
                // Most of the structure is at the beginning of a page.
                let within = [16, 64, 512, PAGE][random.random_range(0..4)];
                let at = random.random_range(0..whole.len() / PAGE) * PAGE + random.random_range(0..within);
                file[at] =
                    [0, 1, 0xff, random.random_range(0..16), random.random()][random.random_range(0..5)];
            }
            assert!(file == whole || all(&file).is_err());
            refused += u64::from(all(&without_checksum(&file)).is_err());
            assert!(all(&whole[..random.random_range(0..whole.len() - 32)]).is_err());
        }
        assert!(refused > rounds / 10, "refused={refused}");
        assert!(refused < rounds, "refused={refused}");
    }
}
