//! Runs the golden tests in `testdata`. `REWRITE=1` replaces the expected output with the actual one; review the diff.

use crate::script::Script;

/// Runs every golden file. Each recipe has one folder.
#[test]
fn conversations() {
    datadriven::walk("testdata", |file| {
        let mut script = Script::new();
        file.run(|case| script.answer(case));
    });
}
