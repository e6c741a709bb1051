//! Shields golden tests from the variables that the `datadriven` library reads by itself.
//!
//! With `RUN` set, that library silently runs no file, and with `REWRITE` set, it accepts any output. A test cannot change
//! its own environment safely, so it runs again in a child process if the environment is not the one that it needs.

use std::process::Command;

use crate::variables;

const FILTER: &str = "RUN";
const REWRITE: &str = "REWRITE";

/// Calls `test` in a process where `datadriven` runs all files, and rewrites them only if `CORACLE_REWRITE=1`.
///
/// This must be the only statement of the test, because the whole test may be repeated.
pub fn isolated(test: impl FnOnce()) {
    let is_set = |name| std::env::var_os(name).is_some();
    let should_rewrite = variables::should_rewrite();
    if !is_set(FILTER) && is_set(REWRITE) == should_rewrite {
        return test();
    }

    // The test harness names each test's thread after the test.
    let thread = std::thread::current();
    let name = thread.name().expect("the test's thread has a name");
    let mut child = Command::new(std::env::current_exe().expect("the test program has a path"));
    child.args(["--exact", name]).env_remove(FILTER).env_remove(REWRITE);
    if should_rewrite {
        child.env(REWRITE, "1");
    }

    let output = child.output().expect("the test program starts");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("test result: ok. 1 passed"), "{report}");
}
