//! Performs a few simulation runs and the whole message matrix. `tests/slow` does so with debug assertions.
//! `.ci/run simulation injected_bugs` performs more runs, and the mutation check.

use std::ops::ControlFlow;
use std::process::Command;

use coracle_sim::{OLD_FAULTS, PlanOverrides, Search};

/// The exit code and the output of `cargo sim`.
fn sim(arguments: &str) -> (Option<i32>, String) {
    let ran = Command::new(env!("CARGO_BIN_EXE_coracle-sim")).args(arguments.split(' ')).output().unwrap();
    (ran.status.code(), String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap())
}

#[test]
fn first_seeds_violate_no_rule() {
    let search = Search { seeds: 3..7, overrides: PlanOverrides::default(), threads: 2, is_twice: false };
    let totals = search.run(|_, _| ControlFlow::Continue(()));
    assert!(totals.violations.is_empty(), "`cargo sim tell SEED` prints the trace: {:#?}", totals.violations);
    assert_eq!(totals.runs, 4, "{totals:?}");
    assert!(totals.counts["entries"] > 300, "{totals:?}");
    assert!(totals.counts["archive: blocks read"] > 0, "{totals:?}");
}

#[test]
fn seed_is_deterministic_across_processes() {
    let (code, story) = sim("tell 13 --whole");
    assert_eq!(code, Some(0), "{story}");
    assert!(story.contains(" receives "), "{story}");
    assert!(story.contains("digest"), "{story}");
    assert!(sim("tell 13 --whole").1 == story);
}

#[test]
fn failing_run_is_minimized() {
    let (code, story) =
        sim("run --from 1 --runs 20 --threads 1 --bug GuardTakesOldToken --loads locks,counters");
    assert_eq!(code, Some(1), "{story}");
    assert!(story.contains("\nBROKEN L5 "), "{story}");
    assert!(story.contains("loads: [locks], faults: []"), "{story}");
}

#[test]
fn unknown_fault_name_lists_valid_names() {
    let (code, output) = sim("run --faults kil");
    assert_eq!(code, Some(2), "{output}");
    assert!(output.contains("kill, restart"), "{output}");
}

#[test]
fn matrix_accounts_for_every_message() {
    let (code, output) = sim("matrix");
    assert_eq!(code, Some(0), "`cargo sim matrix --trace CELL` prints a trace:\n{output}");
}

#[test]
fn matrix_accounts_for_every_message_in_pairs_of_disturbances() {
    let (code, output) = sim("matrix --pairs --sample 2000");
    assert_eq!(code, Some(0), "`cargo sim matrix --pairs --trace CELL` prints a trace:\n{output}");
}

#[test]
fn matrix_detects_old_faults() {
    let (code, output) = sim("matrix --old-faults");
    assert_eq!(code, Some(0), "{output}");
    assert_eq!(output.lines().count(), OLD_FAULTS.len(), "{output}");
}
