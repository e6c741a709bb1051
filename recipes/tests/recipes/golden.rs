//! Runs the golden tests in `testdata`. `CORACLE_REWRITE=1` replaces the expected output with the actual one; review the diff.

pub(crate) mod script;

use coracle_test_support::golden;

use crate::golden::script::Script;

/// Runs every golden file. Each recipe has one folder.
#[test]
fn golden_files() {
    golden::isolated(|| {
        datadriven::walk("testdata", |file| {
            let mut script = Script::new();
            file.run(|case| script.answer(case));
        });
    });
}
