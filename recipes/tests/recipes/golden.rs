//! Runs the golden tests in `testdata`. `REWRITE=1` replaces the expected output with the actual one; review the diff.

pub(crate) mod script;

use crate::golden::script::Script;

/// Runs every golden file. Each recipe has one folder.
#[test]
fn golden_files() {
    datadriven::walk("testdata", |file| {
        let mut script = Script::new();
        file.run(|case| script.answer(case));
    });
}
