//! Tests `coracle dev --fixture` as a test suite uses it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use coracle_test_support::wait;
use rustix::process::{Pid, Signal, kill_process};

/// Starts a fixture with its data in `temporary`. Returns it with its address, once it has served a write.
pub fn start(temporary: &Path) -> (Child, String) {
    let mut child = Command::new(env!("CARGO_BIN_EXE_coracle"))
        .args(["dev", "--fixture"])
        .env("TMPDIR", temporary)
        .env("CORACLE_MAX_VALUE", "not a size")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    let address = line.strip_prefix(r#"{"url":"http://"#).and_then(|rest| rest.strip_suffix("\"}\n"));
    let address = address.unwrap_or_else(|| panic!("{line}")).to_owned();
    assert!(address.starts_with("127.0.0.1:"), "{address}");

    let mut connection = TcpStream::connect(&address).unwrap();
    let mut response = String::new();
    write!(connection, "PUT /v1/kv/a HTTP/1.0\r\nContent-Length: 1\r\n\r\n1").unwrap();
    connection.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.0 201"), "{response}");
    (child, address)
}

/// Checks that the fixture exits successfully without printing another line.
fn assert_stops(mut child: Child) {
    // `Child::wait` would close standard input.
    wait::blocking("the fixture exits", || child.try_wait().unwrap());
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(output.stdout.is_empty(), "{output:?}");
}

#[test]
fn a_fixture_stops_and_removes_its_data_at_the_end_of_input_or_on_sigterm() {
    let temporary = tempfile::tempdir().unwrap();
    let (mut first, first_address) = start(temporary.path());
    let (second, second_address) = start(temporary.path());
    assert_ne!(first_address, second_address);
    drop(first.stdin.take());
    assert_stops(first);
    assert_eq!(temporary.path().read_dir().unwrap().count(), 1);
    kill_process(Pid::from_child(&second), Signal::TERM).unwrap();
    assert_stops(second);
    assert_eq!(temporary.path().read_dir().unwrap().count(), 0);
}

#[test]
fn the_next_fixture_removes_the_data_of_one_that_was_killed() {
    let temporary = tempfile::tempdir().unwrap();
    let (mut killed, _) = start(temporary.path());
    killed.kill().unwrap();
    killed.wait().unwrap();
    let (mut next, _) = start(temporary.path());
    drop(next.stdin.take());
    assert_stops(next);
    assert_eq!(temporary.path().read_dir().unwrap().count(), 0);
}
