//! Tests that the simulated disk behaves like the real one without faults, and fails as documented with them.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use coracle_raft::runtime::files::sim::{DataLoss, Operation, SimDisk};
use coracle_raft::runtime::files::{DiskSpace, File, FileSystem, NativeFileSystem, OpenMode};
use coracle_raft::storage::checkpoint::{Checkpoint, DatabaseOpener, Options};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

const FILE: &str = "/d/f";

fn disk_with_file() -> (SimDisk, Box<dyn File>) {
    let disk = SimDisk::new(1);
    disk.create_dir("/d".as_ref()).unwrap();
    let file = disk.create(FILE.as_ref()).unwrap();
    disk.sync_dir("/d".as_ref()).unwrap();
    (disk, file)
}

/// Runs one file system operation, chosen by the seed.
fn step(files: &dyn FileSystem, root: &Path, seed: u64) -> std::io::Result<()> {
    let mut random = SmallRng::seed_from_u64(seed);
    let [path, other] = [(); 2].map(|()| root.join(["a", "b", "d/c"][random.random_range(0..3)]));
    let how = [
        OpenMode::Write,
        OpenMode::CreateNew,
        OpenMode::OpenOrCreate,
        OpenMode::OpenOrCreate,
        OpenMode::Truncate,
    ][random.random_range(0..5)];
    let at = random.random_range(0..20_000);
    let bytes = vec![random.random_range(0..3); random.random_range(0..9000)];
    match random.random_range(0..20) {
        0 => files.remove(&path),
        1 => files.rename(&other, &root.join("a")),
        2 => files.create_dir(&root.join("d")),
        3 => files.remove_dir(&root.join("d")),
        4..6 => files.open_as(&path, how)?.allocate(at),
        6..9 => Ok(files.open_as(&path, how)?.into_database()?.set_len(at)?),
        _ => files.open_as(&path, how)?.write_at(&[&bytes], at),
    }
}

#[test]
fn simulated_disk_matches_the_real_one_and_keeps_synced_data() {
    let dir = tempfile::tempdir().unwrap();
    let disk = SimDisk::new(1);
    let root = dir.path();
    disk.create_dir(root).unwrap();
    for seed in 0..2000 {
        let outcome = |files| step(files, root, seed).map_err(|error| error.kind());
        assert_eq!(outcome(&disk), outcome(&NativeFileSystem), "step {seed}");
        assert_eq!(disk.list(root).unwrap(), NativeFileSystem.list(root).unwrap(), "step {seed}");
        if seed % 10 == 0 {
            for (path, _) in disk.image() {
                disk.open(&path).unwrap().sync().unwrap();
            }
            disk.sync_dir(root).unwrap();
            disk.restart(DataLoss::Some);
        }
        assert!(
            disk.image().iter().all(|(path, bytes)| *bytes == std::fs::read(path).unwrap()),
            "step {seed}"
        );
    }
}

#[test]
fn holes_use_no_space_and_a_removed_file_uses_space_until_closed() {
    let (disk, file) = disk_with_file();
    assert_eq!(disk.space("/d".as_ref()), None);
    let size = (1 << 30) + 4096;
    disk.set_capacity(Some(size));
    file.allocate(1 << 30).unwrap();
    file.write_at(&[b"far"], 3 << 30).unwrap();
    assert_eq!(file.write_at(&[b"hole"], 2 << 30).unwrap_err().kind(), ErrorKind::StorageFull);
    file.write_at(&[b"reserved"], 0).unwrap();
    disk.remove(FILE.as_ref()).unwrap();
    assert_eq!(disk.space("/d".as_ref()), Some(DiskSpace { size, free: 0 }));
    drop(file);
    assert_eq!(disk.used(), 0);
}

#[test]
fn data_lost_by_a_failed_sync_survives_only_in_a_disk_copy() {
    let (disk, file) = disk_with_file();
    file.write_at(&[b"ab"], 0).unwrap();
    disk.fail(Operation::Sync, 0, ErrorKind::Other);
    file.sync().unwrap_err();
    let copy = disk.copy();
    file.write_at(&[b"c"], 1).unwrap();
    file.sync().unwrap();
    for (disk, found) in [(disk, b"\0c"), (copy, b"ab")] {
        disk.restart(DataLoss::All);
        assert_eq!(disk.contents(FILE.as_ref()).unwrap(), found);
    }
}

#[test]
fn redb_works_on_the_simulated_disk_unless_reads_fail() {
    let (disk, _) = disk_with_file();
    let real = tempfile::tempdir().unwrap();
    let open =
        || Checkpoint::open_on(Arc::new(Inside(disk.clone())), real.path(), Options::default()).map(drop);
    open().unwrap();
    disk.restart(DataLoss::All);
    disk.fail(Operation::Read, 0, ErrorKind::Other);
    open().unwrap_err();
    disk.fail(Operation::Read, 0, ErrorKind::Other);
    disk.crash_after(0);
    disk.cancel_faults();
    open().unwrap();
}

/// Opens every database path as the same simulated file, while directory operations use the real file system.
#[derive(Debug)]
struct Inside(SimDisk);

impl DatabaseOpener for Inside {
    fn open(&self, path: &Path, _: bool) -> std::io::Result<Box<dyn redb::StorageBackend>> {
        NativeFileSystem.create(path)?;
        self.0.open(FILE.as_ref())?.into_database()
    }
}
