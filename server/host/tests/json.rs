//! Checks that panics and dropped-line warnings are valid JSON in a JSON log. The test runs itself as the logging
//! process.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use coracle_host::config::{Config, LogFormat};
use coracle_host::logging;
use serde_json::Value;

const NAME: &str = "panics_and_dropped_lines_are_logged_as_json_objects";
/// Set in the child process that writes the log.
const IS_CHILD: &str = "CORACLE_TEST_IS_CHILD";
const FLOODED: &str = "flooded";

fn log() {
    let mut config = Config::default();
    config.log_format = LogFormat::Json;
    logging::start(&config).expect("a filter");
    assert!(std::thread::spawn(|| panic!("two\n\"lines\"")).join().is_err());
    while logging::dropped() == 0 {
        tracing::info!("{}", "nobody reads this ".repeat(100));
    }
    println!("{FLOODED}");
    // Wait until the parent has read enough.
    let _ = std::io::stdin().read_line(&mut String::new());
}

#[test]
fn panics_and_dropped_lines_are_logged_as_json_objects() {
    if std::env::var_os(IS_CHILD).is_some() {
        return log();
    }
    let mut command = Command::new(std::env::current_exe().expect("a path"));
    command.args([NAME, "--nocapture"]).env(IS_CHILD, "").env("RUST_BACKTRACE", "1");
    let piped = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = piped.spawn().expect("this test");
    let mut out = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    assert!(out.any(|line| line.expect("text").ends_with(FLOODED)));

    let mut lines = BufReader::new(child.stderr.take().expect("a pipe")).lines().map(|line| {
        let line = line.expect("text");
        serde_json::from_str::<Value>(&line).unwrap_or_else(|error| panic!("{error}: {line}"))
    });
    let panic = lines.next().expect("a line");
    let message = panic["fields"]["message"].as_str().expect("a message");
    assert_eq!(panic["level"], "ERROR", "{panic}");
    assert!(message.contains("panicked at"), "{panic}");
    assert!(message.contains("two\n\"lines\""), "no backtrace: {message}");
    assert!(message.lines().count() > 3, "no backtrace: {message}");
    let dropped = lines.find(|line| line["level"] == "WARN").expect("a line");
    assert_eq!(dropped["fields"]["lines"], 1, "{dropped}");
    drop(child.stdin.take());
    assert!(child.wait().expect("a process of ours").success());
}
