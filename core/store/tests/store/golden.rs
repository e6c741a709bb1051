//! Runs the golden tests in `testdata`. With `CORACLE_REWRITE=1` it writes the current output to the files; review the diff.

use coracle_test_support::golden;

use crate::script::Script;

fn replay(topic: &str) {
    golden::isolated(|| {
        datadriven::walk(&format!("testdata/{topic}"), |file| {
            let mut script = Script::new();
            file.run(|case| script.answer(case));
        });
    });
}

#[test]
fn mvcc() {
    replay("mvcc");
}

#[test]
fn txn() {
    replay("txn");
}

#[test]
fn session() {
    replay("session");
}

#[test]
fn watch() {
    replay("watch");
}

#[test]
fn idempotency() {
    replay("idempotency");
}

#[test]
fn quota() {
    replay("quota");
}

#[test]
fn compaction() {
    replay("compaction");
}

#[test]
fn versions() {
    replay("versions");
}
