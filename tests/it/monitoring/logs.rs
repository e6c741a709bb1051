//! Tests the node's log messages, and that every line is JSON with `--log-format json`.

use std::process::Command;

use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use coracle_tests::program;
use serde_json::Value;

use super::Samples;

/// Parses each line as a JSON object. Panics if a line is not JSON or lacks a standard field.
fn objects(log: &str) -> Vec<Value> {
    let object = |line: &str| {
        let json: Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        let has = [&json["timestamp"], &json["level"], &json["target"], &json["fields"]["message"]];
        assert!(has.iter().all(|member| member.is_string()), "{line}");
        json
    };
    // The last line may be incomplete.
    log.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(object).collect()
}

fn has(line: &Value, words: &[&str]) -> bool {
    words.iter().all(|word| line["fields"]["message"].as_str().is_some_and(|text| text.contains(word)))
}

/// Waits for the first line since the node's start whose message contains all of `words`.
async fn wait_for_log(node: &Node, words: &[&str]) -> Value {
    wait::until(&format!("{} says {words:?}", node.name), || async {
        objects(&node.log_since_start()).into_iter().find(|line| has(line, words)).ok_or("not yet")
    })
    .await
}

#[tokio::test]
async fn log_reports_membership_changes_and_why_there_is_no_leader() {
    let mut cluster = Cluster::start_with(1, &["--log-format", "json", "--log-level", "debug"]).await;
    let first = &mut cluster.nodes[0];
    let folder = first.data().parent().expect("a folder").to_owned();
    let mut second = Node::new("n2", &folder).with_args(&["--log-format", "json", "--join", &first.url()]);
    // A member that is present at the first membership check, one second after the start, is not logged as joined.
    Samples::wait_for(first.http(), "the roll was called", |it| it.value("uptime_seconds") > 3.0).await;
    second.restart().await;
    wait_for_log(first, &["member n2", &second.peer_address(), "has joined"]).await;
    wait::until("the new member is a voter", || async {
        let output = objects(&first.log_since_start());
        let votes = |line: &Value| has(line, &["n2 is now a voter"]) || line["fields"]["voter"] == true;
        output.iter().any(votes).then_some(()).ok_or("not yet")
    })
    .await;

    second.kill9();
    assert_eq!(wait_for_log(first, &["member n2", "cannot be reached", "refused"]).await["level"], "WARN");
    wait_for_log(first, &["no leader: 1 of 2 voters", "n2 at", "refused"]).await;
    second.restart().await;
    wait_for_log(first, &["member n2", "is back"]).await;

    let id = second.status().await.expect("a status")["member_id"].as_str().expect("an id").to_owned();
    wait::until("the member is removed", || async {
        let reply = first.http().delete(&format!("/v1/members/{id}")).send().await?;
        anyhow::ensure!(reply.status < 300 || reply.status == 404, "{reply:?}");
        Ok(())
    })
    .await;
    wait_for_log(first, &["member n2 was removed"]).await;
    first.terminate().await;
    wait_for_log(first, &["stopped"]).await;
    assert!(!objects(&second.log()).is_empty());
}

#[test]
fn startup_errors_use_the_json_log_format() {
    let cluster = Cluster::prepare(1);
    let node = &cluster.nodes[0];
    let folder = cluster.folder();
    let _taken = std::net::TcpListener::bind(node.address()).expect("a free port");
    std::fs::write(folder.join("good.toml"), "log_format = 'json'").expect("written");
    std::fs::write(folder.join("bad.toml"), "alisten = 1\nlog_format = 'json'").expect("written");
    std::fs::write(folder.join("broken.toml"), "a = \n[").expect("written");
    let variable = [("CORACLE_LOG_FORMAT", "json"), ("CORACLE_GREETING", "1")];
    let cases: [(&str, &[_], i32, &[&str]); 11] = [
        ("--log-format json", &[], 1, &["cannot listen for clients"]),
        ("--log-format json --log-level off", &[], 1, &["cannot listen for clients"]),
        ("--history-count 0", &variable, 1, &["CORACLE_GREETING", "--history-count 0", "cannot listen"]),
        ("--print-config", &variable, 0, &["CORACLE_GREETING"]),
        ("--log-format json --quota lots", &[], 2, &["bad value for quota"]),
        ("--learner", &variable, 2, &["--learner requires --join"]),
        ("--config bad.toml", &[], 2, &["unknown setting"]),
        ("--config broken.toml", &variable, 2, &["invalid configuration file"]),
        ("--quotta 1 --log-format=json", &[], 2, &["--quotta"]),
        ("--quotta 1 --config good.toml", &[], 2, &["--quotta"]),
        ("--quota", &variable, 2, &["--quota"]),
    ];
    for (flags, variables, code, words) in cases {
        let mut command = Command::new(program::path());
        command.current_dir(folder).env_clear().envs(variables.iter().copied());
        let output = command.args(node.command_line()).args(flags.split(' ')).output().expect("it runs");
        let stderr = String::from_utf8(output.stderr).expect("text");
        assert_eq!(output.status.code(), Some(code), "{flags}: {}\n{stderr}", output.status);
        assert!(stderr.ends_with('\n'), "{flags}: {}\n{stderr}", output.status);
        let lines = objects(&stderr);
        assert!(words.iter().all(|word| lines.iter().any(|line| has(line, &[word]))), "{flags}: {stderr}");
        assert_eq!(lines[lines.len() - 1]["level"], if code == 0 { "WARN" } else { "ERROR" }, "{flags}");
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn slow_fsyncs_are_counted_and_logged_once_a_minute() {
    let mut cluster = Cluster::prepare(1);
    let [source, library, slow, log] =
        ["slow.c", "slow.so", "slow", "log"].map(|it| cluster.folder().join(it));
    std::fs::write(&source, include_str!("slow_disk.c")).expect("written");
    let built = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status();
    assert!(built.expect("cc").success());
    let node = &mut cluster.nodes[0];
    let mut command = tokio::process::Command::new(program::path());
    command.args(node.command_line()).args(["--log-format", "json", "--request-timeout", "1m"]);
    command.env_clear().env("LD_PRELOAD", &library).env("SLOW_WHILE", &slow).kill_on_drop(true);
    let mut running = command.stderr(std::fs::File::create(&log).expect("a file")).spawn().expect("it runs");
    node.ready().await;

    std::fs::write(&slow, "").expect("written");
    for n in 0..4 {
        node.http().put(&format!("/v1/kv/{n}"), "x").timeout(TIMEOUT).expect(201).await;
    }
    let samples = Samples::of(node.http()).await;
    let fast = samples.value(r#"wal_fsync_duration_seconds_bucket{le="0.262144"}"#);
    assert!(samples.value("wal_fsync_duration_seconds_count") - fast >= 4.0, "{samples:?}");
    let lines = wait::until("the log line appears", || async {
        let mut lines = objects(&std::fs::read_to_string(&log).expect("the log"));
        lines.retain(|line| has(line, &["an fsync of the log was slow"]));
        if lines.is_empty() { Err("not yet") } else { Ok(lines) }
    })
    .await;
    assert!(lines.len() < 3, "{lines:?}");
    assert!(lines[0]["fields"]["seconds"].as_f64() >= Some(0.25), "{lines:?}");
    running.kill().await.expect("the process can be waited for");
}
