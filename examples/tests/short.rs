//! Runs the short form of every example, as its README describes.

use std::process::Command;

use coracle_examples::{coracle_binary, installed};
use coracle_test_support::skip;

fn passes(program: &str, arguments: &[&str]) {
    let coracle = coracle_binary().expect("the program under test is built");
    let output =
        Command::new(program).args(arguments).env("CORACLE_BIN", coracle).output().expect("it starts");
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{out}\n{err}");
    assert!(out.lines().any(|line| line.starts_with("PASS")), "{out}\n{err}");
}

#[test]
fn a_tree_is_mirrored_while_the_leader_dies() {
    passes(env!("CARGO_BIN_EXE_config_mirror"), &["--short"]);
}

#[test]
fn coordination_example_passes() {
    passes(env!("CARGO_BIN_EXE_coordination"), &["--short"]);
}

#[test]
fn a_contended_file_stays_whole() {
    passes(env!("CARGO_BIN_EXE_distributed_lock"), &["--short"]);
}

#[test]
fn one_group_redrives_without_affecting_the_other() {
    passes(env!("CARGO_BIN_EXE_fan_out"), &["--short"]);
}

/// Runs an example that needs the third-party program `peer`, or reports a skipped test.
fn passes_with(peer: &str, program: &str) {
    match installed(peer) {
        Ok(_) => passes(program, &["--short"]),
        Err(error) => skip::missing(&format!("{peer} ({error:#})")),
    }
}

#[test]
fn prometheus_discovers_its_targets() {
    passes_with("prometheus", env!("CARGO_BIN_EXE_service_prometheus"));
}

#[test]
fn haproxy_follows_a_service() {
    passes_with("haproxy", env!("CARGO_BIN_EXE_service_haproxy"));
}

#[test]
fn haproxy_follows_a_service_by_dns() {
    passes_with("haproxy", env!("CARGO_BIN_EXE_service_dns"));
}

#[test]
fn curl_examples_pass() {
    passes(concat!(env!("CARGO_MANIFEST_DIR"), "/curl/run"), &[]);
}

#[test]
fn a_bad_configuration_is_rolled_back() {
    passes(concat!(env!("CARGO_MANIFEST_DIR"), "/config_rollback/run"), &[]);
}

#[test]
fn a_misspelt_option_runs_nothing() {
    let output = Command::new(env!("CARGO_BIN_EXE_coordination")).arg("--shrot").output().unwrap();
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stderr).contains("unknown argument --shrot"));
}
