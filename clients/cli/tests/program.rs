//! Tests the binary as a script uses it: what it prints to which stream, and its exit codes.

#[path = "../build/commit.rs"]
mod commit;
#[path = "program/fixture.rs"]
mod fixture;
#[path = "program/messaging.rs"]
mod messaging;
#[path = "program/services.rs"]
mod services;
#[path = "program/shell.rs"]
mod shell;

use std::process::{Command, Output};
use std::sync::LazyLock;

use coracle_test_support::openapi;

/// The discard port on loopback, where nothing listens.
const UNREACHABLE_URL: &str = "http://127.0.0.1:9";

fn coracle(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
    command.args(arguments).env("CORACLE_URL", UNREACHABLE_URL).output().expect("the program starts")
}

fn code(output: &Output) -> Option<i32> {
    output.status.code()
}

/// `deploy/debian/build` takes the second word as the version of the package.
#[test]
fn version_shows_the_commit_and_the_feature_level() {
    let version = env!("CARGO_PKG_VERSION");
    let commit = env!("BUILD_COMMIT");
    let level = coracle_server::FEATURE_LEVEL;
    let printed = String::from_utf8(coracle(&["--version"]).stdout).unwrap();
    assert_eq!(printed, format!("coracle {version} (commit {commit}, feature level {level})\n"));
}

#[test]
fn usage_errors_exit_with_2_and_print_to_stderr() {
    for arguments in [&["kv", "fly"][..], &["serve", "--what", "1"], &["serve", "--quota", "much"]] {
        let output = coracle(arguments);
        assert_eq!(code(&output), Some(2), "{arguments:?}");
        assert!(output.stdout.is_empty(), "{arguments:?}");
        assert!(!output.stderr.is_empty(), "{arguments:?}");
    }
}

#[test]
fn a_guessed_command_names_the_right_one() {
    for (line, exit, expected) in [
        ("lock list --curl", 0, "`coracle lock ls`"),
        ("semaphore status --curl", 0, "`coracle semaphore show NAME`"),
        ("elect ls --curl", 0, "`coracle election ls`"),
        ("lock acquire deploy", 2, "`coracle lock NAME -- CMD`"),
        ("lock release deploy", 2, "`coracle lock break NAME`"),
        ("kv watch app/ --curl", 0, "--prefix app/"),
    ] {
        let output = coracle(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(code(&output), Some(exit), "{line}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(expected), "{line}: {output:?}");
    }
    let released = coracle(&["lock", "list", "--curl"]);
    assert!(String::from_utf8_lossy(&released.stdout).contains("/v1/locks/list/acquire"));
    assert!(coracle(&["lock", "hold", "list", "--curl"]).stderr.is_empty());
}

/// URL normalization would remove `..` and the segment before it, which turns this into removing a cluster member.
#[test]
fn dot_segment_names_are_rejected() {
    let output = coracle(&["group", "rm", "..", "3"]);
    assert_eq!(code(&output), Some(2), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(String::from_utf8_lossy(&output.stderr).contains("relative path segments"));
}

#[test]
fn client_variables_do_not_affect_serve_and_empty_ones_are_ignored() {
    let run = |arguments: &[&str], variable, value| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
        let output = command.args(arguments).env(format!("CORACLE_{variable}"), value).output().unwrap();
        assert!(output.status.success(), "{variable}={value}: {output:?}");
    };
    for variable in ["URL", "CACERT", "CERT", "KEY", "TOKEN", "TIMEOUT"] {
        run(&["serve", "--print-config"], variable, "");
        run(&["serve", "--print-config"], variable, "stray");
        run(&["kv", "get", "a", "--curl"], variable, "");
    }
}

#[test]
fn unreachable_cluster_exits_with_5() {
    let output = coracle(&["kv", "get", "a", "--timeout", "500ms"]);
    assert_eq!(code(&output), Some(5), "{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.stdout.is_empty());
}

#[test]
fn curl_is_shown_and_not_run() {
    let output = coracle(&["kv", "put", "app/color", "blue", "--curl"]);
    let printed = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success());
    assert!(printed.starts_with("curl -X PUT http://127.0.0.1:9/v1/kv/app"), "{printed}");
    assert!(printed.contains("blue"), "{printed}");
}

#[test]
fn queue_open_releases_only_with_now() {
    let printed = |flags: &[&str]| {
        let output = coracle(&[&["queue", "open", "gather", "--curl"], flags].concat());
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert!(!printed(&[]).contains("now="));
    assert!(printed(&["--now", "--held", "locks/boss", "--fence", "7"]).contains("/open?token=7&now=true"));
}

#[test]
fn the_settings_show_where_they_come_from() {
    let output = coracle(&["serve", "--quota", "1GiB", "--print-config"]);
    let printed = String::from_utf8(output.stdout).unwrap();
    let quota = printed.lines().find(|line| line.contains("quota")).expect("the quota is shown");
    assert!(quota.contains("1GiB"), "{quota}");
    assert!(quota.contains("flag"), "{quota}");
}

/// Collects the command at `path` and all its subcommands, each with its help text.
fn commands(path: &[String], found: &mut Vec<(Vec<String>, String)>) {
    let arguments: Vec<&str> = path.iter().map(String::as_str).chain(["--help"]).collect();
    let help = String::from_utf8(coracle(&arguments).stdout).unwrap();
    // The top level has several headings, which end at its options.
    let (first, end) = if path.is_empty() { ("Server:", "Options:") } else { ("Commands:", "") };
    let listed = help.lines().skip_while(|line| *line != first).skip(1).take_while(|line| *line != end);
    let names = listed.filter_map(|line| line.strip_prefix("  ")).filter(|line| !line.starts_with(' '));
    for name in names.filter_map(|line| line.split(' ').next()).filter(|name| *name != "help") {
        commands(&[path, &[name.to_owned()]].concat(), found);
    }
    found.push((path.to_vec(), help));
}

/// The path and the help of every command. The tests share them, because each takes a process to read.
static COMMANDS: LazyLock<Vec<(Vec<String>, String)>> = LazyLock::new(|| {
    let mut all = Vec::new();
    commands(&[], &mut all);
    all
});

/// Splits an example into words. Returns `None` if it needs a shell.
fn words(line: &str) -> Option<Vec<String>> {
    // Text after two spaces is a comment.
    let line = line.split("  ").next().unwrap();
    if line.contains(['<', '|', '$', '>', ';', '"']) || line.contains("&&") {
        return None;
    }
    let parts = line.split('\'').enumerate();
    let quoted = |(i, part): (usize, &str)| match i % 2 {
        0 => part.split_whitespace().map(str::to_owned).collect(),
        _ => vec![part.to_owned()],
    };
    Some(parts.flat_map(quoted).collect())
}

/// The method and the target of a curl command.
fn method_and_target(line: &str) -> (&str, &str) {
    let method = line.split_once("-X ").map_or("GET", |(_, rest)| rest.split(' ').next().unwrap());
    let from = line.find(UNREACHABLE_URL).expect("the address") + UNREACHABLE_URL.len();
    let target = line[from..].split(['\'', ' ', '\n']).next().unwrap();
    (method, target)
}

#[test]
#[ignore = "slow tier: starts a process for each example in the help"]
fn every_command_prints_its_curl_or_reports_that_it_has_none() {
    let mut tried = 0;
    let folder = tempfile::tempdir().unwrap();
    let txn = folder.path().join("txn.json");
    std::fs::write(&txn, r#"{"then":[{"op":"get","key":"a"}]}"#).unwrap();
    for (path, help) in &*COMMANDS {
        let is_many_calls =
            ["kv edit", "kv export", "queue work", "bench", "cluster health", "cluster replace", "role set"];
        let is_by_name = ["cluster delete", "cluster promote", "cluster transfer"];
        let is_local = [
            "serve",
            "etcd",
            "dev",
            "completion",
            "recover",
            "reset",
            "apply",
            "cluster scale-down",
            "snapshot verify",
            "snapshot restore",
            "import-etcd",
            "token generate",
            "token rescue",
            "schedule run",
        ];
        let has_none = is_local.contains(&&*path.join(" ")) || path.first().is_some_and(|it| it == "cert");
        let has_script = [&is_many_calls[..], &is_by_name].concat().contains(&&*path.join(" "));
        let before = tried;
        let examples =
            help.lines().map(str::trim).filter(|line| line.starts_with("coracle ") && !path.is_empty());
        // The examples of these commands need a shell or files, or would open connections if they were run by mistake.
        let own = match &*path.join(" ") {
            "txn" => Some(format!("coracle txn '{}'", txn.display())),
            "kv import" => Some(format!("coracle kv import '{}'", folder.path().display())),
            "fence check" => Some("coracle fence check printer 7".to_owned()),
            "rate take" => {
                Some("coracle rate take mail --rate 100/1m --burst 20 --tokens 2 --wait 5s".to_owned())
            }
            "completion" => Some("coracle completion bash".to_owned()),
            "serve" => Some("coracle serve --print-config".to_owned()),
            "etcd" => Some("coracle etcd --print-config".to_owned()),
            "dev" => Some(format!("coracle dev --data '{}'", txn.display())),
            "recover" => Some(format!("coracle recover --from '{0}' --data '{0}'", txn.display())),
            "reset" => Some(format!("coracle reset --data '{}'", txn.display())),
            "snapshot restore" => {
                Some(format!("coracle snapshot restore --trial '{0}' --data '{0}'", txn.display()))
            }
            "import-etcd" => Some(format!("coracle import-etcd '{}'", txn.display())),
            "token generate" => Some("coracle token generate".to_owned()),
            "token rescue" => Some(format!("coracle token rescue - --data '{}'", txn.display())),
            "auth login" => Some("coracle auth login --user ann".to_owned()),
            "auth logout" => Some("coracle auth logout".to_owned()),
            "bench" => Some("coracle bench".to_owned()),
            "kv diff" => Some("coracle kv diff --prefix a/ --from 1 --to 2".to_owned()),
            "kv edit" => Some("coracle kv edit a".to_owned()),
            "kv export" => Some("coracle kv export out --prefix a/".to_owned()),
            _ => None,
        };
        for example in examples.filter(|_| own.is_none()).chain(own.as_deref()).filter_map(words) {
            let arguments: Vec<&str> =
                ["--curl"].into_iter().chain(example.iter().skip(1).map(String::as_str)).collect();
            let output = coracle(&arguments);
            let out = String::from_utf8_lossy(&output.stdout);
            let err = String::from_utf8_lossy(&output.stderr);
            // A body with a secret is piped in, from a variable.
            let curl = out.split_once(r#":?}" | "#).map_or(&*out, |(_, curl)| curl);
            let printed =
                code(&output) == Some(0) && curl.starts_with("curl ") && out.contains(UNREACHABLE_URL);
            let refused = code(&output) == Some(2) && err.contains("no curl command");
            if has_script {
                assert!(out.contains(UNREACHABLE_URL), "{example:?}: {output:?}");
                assert_eq!(out.lines().count(), 1, "{example:?}: {output:?}");
                assert!(Command::new("sh").arg("-nc").arg(&*out).status().unwrap().success(), "{out}");
            } else {
                assert!(if has_none { refused } else { printed }, "{example:?}: {output:?}");
            }
            if printed {
                let (method, target) = method_and_target(&out);
                assert_eq!(openapi::mismatch(method, target), None, "{example:?}: {out}");
            }
            tried += 1;
        }
        let has_commands = path.is_empty() || help.contains("Commands:");
        assert!(tried > before || has_commands, "no example of {path:?} was tried");
    }
    assert!(tried > 30, "examples are no longer found in the help: tried={tried}");
}

#[test]
fn every_command_can_be_completed() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = String::from_utf8(coracle(&["completion", shell]).stdout).unwrap();
        for word in COMMANDS.iter().flat_map(|(path, _)| path) {
            assert!(script.contains(word.as_str()), "{shell} does not know {word}");
        }
    }
}

/// Regression test: with these flags, a node used to serve plain HTTP to all clients without a warning.
#[test]
fn serve_rejects_client_security_flags() {
    for (flag, instead) in
        [("--cert", "--tls-cert"), ("--key", "--tls-key"), ("--token", "--tls-client-auth")]
    {
        let output = coracle(&["serve", "--print-config", flag, "x"]);
        assert_eq!(code(&output), Some(2), "{flag}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(instead), "{output:?}");
    }
    let output = coracle(&["serve", "--print-config", "--tls-cert=c", "--tls-key=k", "--tls-client-ca=a"]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("add --tls-client-auth required"), "{output:?}");
}

/// Regression test: with a misspelled variable, the command used to go silently to the node on this machine.
#[test]
fn a_misspelt_variable_of_the_connection_is_named() {
    let printed = |name: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
        let output = command.args(["kv", "get", "a", "--curl"]).env_clear().env(name, "x").output().unwrap();
        String::from_utf8(output.stderr).unwrap()
    };
    for (name, meant) in [("ULR", "URL"), ("ADDR", "URL"), ("CA_CERT", "CACERT"), ("TIMOUT", "TIMEOUT")] {
        assert!(
            printed(&format!("CORACLE_{name}")).ends_with(&format!("the nearest is CORACLE_{meant}\n")),
            "{name}"
        );
    }
    for name in ["CORACLE_TOKEN", "CORACLE_TLS_CERT", "CORACLE_KV_KEY", "CORACLE_DATA"] {
        assert_eq!(printed(name), "");
    }
}

#[test]
fn a_repeated_list_flag_adds_to_the_list() {
    let output = coracle(&[
        "serve",
        "--trusted-proxy",
        "10.0.0.0/8",
        "--trusted-proxy=::1,192.0.2.1",
        "--print-config",
    ]);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains("10.0.0.0/8,::1/128,192.0.2.1/32"), "{output:?}");
}
