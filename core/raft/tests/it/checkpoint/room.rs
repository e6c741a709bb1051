//! Tests how much disk space the checkpoint uses.

use std::os::unix::fs::MetadataExt;
use std::sync::mpsc;

use super::*;

/// Returns the disk space that a directory's files occupy, in bytes.
fn allocated_bytes(dir: &Path) -> u64 {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().metadata().unwrap().blocks() * 512).sum()
}

fn large(count: u8) -> Vec<Row> {
    (0..count).map(|i| put(Table::Keys, &format!("large/{i:03}"), &vec![i; 1 << 20])).collect()
}

/// Regression test: 300 MB that were written and deleted stayed allocated until a clean shutdown.
#[test]
#[ignore = "slow tier: needs a large state"]
fn a_file_that_is_mostly_empty_gets_smaller() {
    let dir = TempDir::new().unwrap();
    let (checkpoint, _) = open(dir.path()).unwrap();
    checkpoint.write(&large(40), &at(1)).unwrap();
    assert!(!checkpoint.shrink().unwrap(), "it is full of rows");
    let deleted: Vec<_> = (2..40).map(|i| remove(Table::Keys, &format!("large/{i:03}"))).collect();
    checkpoint.write(&deleted, &at(2)).unwrap();
    let before = allocated_bytes(dir.path());
    assert!(before > 30 << 20, "{before}");

    // A concurrent reader continues in the old file.
    let began = mpsc::channel();
    let go_on = mpsc::channel();
    std::thread::scope(|scope| {
        let checkpoint = &checkpoint;
        let reader = scope.spawn(move || {
            let mut rows = Rows::new();
            let position = checkpoint.load(|table, key, value| {
                if rows.is_empty() {
                    began.0.send(()).unwrap();
                    go_on.1.recv().unwrap();
                }
                rows.insert((table, key.to_vec()), value.to_vec());
                Ok::<_, std::convert::Infallible>(())
            });
            (position.unwrap(), rows)
        });
        began.1.recv().unwrap();
        assert!(checkpoint.shrink().unwrap());
        checkpoint.write(&sample(5), &at(3)).unwrap();
        go_on.0.send(()).unwrap();
        assert_eq!(reader.join().unwrap(), (at(2), rows_of(&large(2))));
    });
    assert!(!checkpoint.shrink().unwrap(), "once is enough");
    let after = allocated_bytes(dir.path());
    assert!(after < 10 << 20, "{after} of {before}");
    assert_eq!(names(dir.path()), ["CURRENT", "state-2.redb"]);
    drop(checkpoint);
    let (checkpoint, position) = open(dir.path()).unwrap();
    let mut expected = rows_of(&large(2));
    apply(&mut expected, &sample(5));
    assert_eq!((position, load(&checkpoint).unwrap()), (at(3), expected));
}
