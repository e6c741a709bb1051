//! Reports a test that cannot run because the machine lacks a tool or a privilege.
//!
//! Only tests of the slow tier may have such prerequisites. `tests/slow` counts the lines printed here and repeats them at
//! its end.

use std::io::Write as _;

/// Call this before a test returns early. `prerequisite` completes the sentence "the test needs …".
///
/// # Panics
/// If `CORACLE_NO_SKIPS` is set, as it is in CI.
pub fn missing(prerequisite: &str) {
    let forbidden = std::env::var_os("CORACLE_NO_SKIPS").is_some_and(|value| !value.is_empty());
    assert!(!forbidden, "this test needs {prerequisite}, and CORACLE_NO_SKIPS forbids skipping it");
    // The test harness names each test's thread after the test.
    let thread = std::thread::current();
    let line = format!("\nSKIPPED: {} needs {prerequisite}\n", thread.name().unwrap_or("a test"));
    // The harness would hide `eprintln!` of a test that passes.
    std::io::stderr().write_all(line.as_bytes()).expect("standard error is writable");
}
