//! Runs the golden tests in `testdata`. With `REWRITE=1` it writes the current output to the files; review the diff.

use crate::script::Script;

fn replay(topic: &str) {
    datadriven::walk(&format!("testdata/{topic}"), |file| {
        let mut script = Script::new();
        file.run(|case| script.answer(case));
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
