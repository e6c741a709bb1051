//! Tests `--lines`, a worker's error output and session, and the list of a topic's subscriptions.

use std::io::Write;
use std::process::Stdio;

use coracle_test_support::wait;
use rustix::process::{Pid, Signal, kill_process};

use crate::shell::Shell;

#[test]
fn each_line_becomes_a_message() {
    let shell = Shell::start();
    assert_eq!(
        shell.run(r"printf '\357\273\277a\r\n\nb' | c queue send q - --lines --header Via=cli -o raw"),
        "2\n"
    );
    shell.assert_prints("c queue peek q -o ndjson", &[r#""via":"cli""#]);
    assert_eq!(shell.run("c queue receive q --max 9 -o raw"), "a\nb\n");

    assert_eq!(shell.run("seq 2500 >in; c topic pub t --lines -f in --header Via=cli -o raw"), "2500\n");
    shell.assert_prints("c topic show t -o ndjson", &[r#""last_seq":2500"#]);
}

#[test]
fn a_failure_reports_which_lines_were_sent() {
    let shell = Shell::start();
    shell.run("c topic config t --max-messages 7 --reject");
    shell.assert_prints(
        "(echo; seq 20) | c topic pub t --lines || echo failed",
        &["from line 9 on sent=7", "topic_full", "failed"],
    );

    let too_long = r"printf 'a\n%01048576d\n%01048577d\nb\n' 0 0 | c queue send q --lines || echo failed";
    shell.assert_prints(too_long, &["from line 3 on sent=2", "too long", "failed"]);
}

#[test]
fn an_open_pipe_is_not_held_back_and_a_signal_reports_what_was_sent() {
    let shell = Shell::start();
    let mut command = shell.command(r#"exec "$BIN" queue send q --lines"#);
    let mut sender = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut input = sender.stdin.take().unwrap();
    input.write_all(b"a\nincomplete").unwrap();
    assert_eq!(shell.run("c queue receive q --wait 1m -o raw"), "a");

    kill_process(Pid::from_child(&sender), Signal::TERM).unwrap();
    let output = sender.wait_with_output().unwrap();
    assert!(!output.status.success());
    assert!(String::from_utf8_lossy(&output.stdout).contains("from line 2 on sent=1"), "{output:?}");
}

#[test]
fn a_dead_letter_keeps_the_last_line_of_error_output() {
    let shell = Shell::start();
    shell.run(r#"c queue config q '{"max_deliveries":1}'; c queue send q job"#);

    let work =
        "c queue work q --once -- sh -c 'seq 30000 >&2; echo no disk >&2; echo out; exit 3' >/dev/null";
    shell.assert_prints(work, &["1\n2\n", "30000\nno disk\n"]);
    shell.assert_prints("c queue peek q --state dead", &["exit code 3: no disk\""]);
}

#[test]
fn a_background_process_keeps_its_error_output_after_the_worker_exits() {
    let shell = Shell::start();
    shell.run("mkfifo gate; c queue send q job");
    shell.run(
        "c queue work q --once -- setsid -f sh -c 'read line <gate; echo late >&2' >log 2>&1; echo >gate",
    );
    wait::blocking("the line is logged", || shell.run("cat log").contains("late"));
}

#[test]
fn sessions_are_named_after_program_and_host() {
    let shell = Shell::start();
    let process = format!("coracle@{}/", shell.run("uname -n").trim());
    let sessions = shell.run(r#"c lock deploy -- "$BIN" session ls"#);
    assert!(sessions.contains(&process), "{sessions}");
    assert!(!sessions.contains(" locks/deploy"), "{sessions}");

    shell.assert_prints(r#"c lock deploy --owner ann -- "$BIN" session ls -o ndjson"#, &[r#""name":"ann""#]);
    shell.assert_prints("c session new; c session ls", &[&process]);
}

#[test]
fn a_topic_lists_the_subscriptions_of_matching_patterns() {
    let shell = Shell::start();
    for subscription in
        ["'pay.*' billing --forward-to invoices", "'>' audit", "'*.us' other", "'pay.*.>' other"]
    {
        shell.run(&format!("c topic subscription set {subscription}"));
    }

    shell
        .assert_prints("c topic subscription ls pay.eu -o table", &["billing", "pay.*", "invoices", "audit"]);
    assert_eq!(shell.run("c topic subscription ls pay.eu -o ndjson").lines().count(), 2);
    assert_eq!(shell.run("c topic subscription ls 'pay.*' -o ndjson").lines().count(), 1);
    assert_eq!(shell.run("c topic subscription ls pay.eu --exact"), "[]\n");
}

#[test]
fn a_running_job_names_its_worker() {
    let shell = Shell::start();
    let process = format!("coracle@{}/", shell.run("uname -n").trim());
    shell.run("c queue send q 1; c queue send q 2");

    shell.assert_prints(r#"c queue work q --once -- "$BIN" queue peek q"#, &[&process]);
    shell.assert_prints(
        r#"c queue work q --once -- "$BIN" queue show q -o table | grep ^busy"#,
        &[&process, "with 1 since"],
    );
}

#[test]
fn a_list_of_subscriptions_reads_each_queue_once_and_only_to_show_it() {
    let shell = Shell::start();
    shell
        .run("c queue send q 1; for name in a b c; do c topic subscription set t $name --forward-to q; done");
    let before = shell.requests("/v1/queues/{name}");

    assert_eq!(shell.run("c topic subscription ls t -o raw"), "a\nb\nc\n");
    assert_eq!(shell.requests("/v1/queues/{name}"), before);

    assert_eq!(shell.run("c topic subscription ls t -o ndjson").matches(r#""queued":1"#).count(), 3);
    assert_eq!(shell.requests("/v1/queues/{name}"), before + 1);
}

#[test]
fn a_queue_and_its_forwarding_subscriptions_show_each_other() {
    let shell = Shell::start();
    shell.run("c topic subscription set 'o.*' bill --forward-to q --filter 'eu.>'");
    shell.run("c topic subscription set o.paid mail --forward-to other; c queue send q 1");
    shell.run("c queue nack q --fatal $(c queue receive q -o table | grep -o 'r1:[^ ]*')");

    // The queue is empty and not configured, so only its dead letters exist.
    let row = "c topic subscription ls 'o.*' -o table | tail -n 1 | xargs";
    assert_eq!(shell.run(row), "bill shared 0 0 0 1 q 0\n");
    shell.assert_prints("! c queue show q 2>&1", &["has a source: o.* bill, only eu.>", "queue_not_found"]);

    shell.run("c queue send q 2; c queue send q 3");
    let state = r#""queue":{"queued":2,"in_flight":0,"dead":1}"#;
    shell.assert_prints("c topic subscription show 'o.*' bill -o ndjson", &[state]);
    assert_eq!(shell.run("c queue show q -o table | grep ^source | xargs"), "source o.* bill, only eu.>\n");
}

#[test]
fn the_list_of_queues_counts_blocked_messages_apart() {
    let shell = Shell::start();
    shell.run("seq 3 | c queue send q --lines --group g");
    assert_eq!(shell.run("c queue ls -o table | awk 'NR > 1 { print $3, $(NF - 1) }'"), "1 2\n");
}
