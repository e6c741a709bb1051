//! Tests that known tokens and passwords do not leak into logs, output, stored data or process arguments.

use std::path::Path;

use super::{closed, prints, run};
use crate::supervisor::fixture::{Scene, children};
use crate::supervisor::shell::{CTRL_C, Shell};

const TOKEN: &str = "cor_plantedplantedplantedplantedplantedplanted1";
const PASSWORD: &str = "planted password";

fn search(path: &Path) {
    assert!(!path.to_string_lossy().contains("planted"), "{}", path.display());
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().for_each(|entry| search(&entry.path())),
        Err(_) => assert_clean(&String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()), path),
    }
}

fn assert_clean(text: &str, place: impl std::fmt::Debug) {
    assert_eq!(text.lines().find(|line| line.contains("planted")), None, "{place:?}");
}

#[tokio::test]
async fn secrets_stay_out_of_logs_output_storage_and_arguments() {
    let mut fixture = Scene::new().await;
    std::fs::write(fixture.path("admin.token"), TOKEN).unwrap();
    std::fs::write(fixture.path("pw"), PASSWORD).unwrap();
    let file = format!("--admin-token-file={}", fixture.path("admin.token").display());
    let node = &mut fixture.cluster.nodes[0];
    node.kill9();
    std::fs::remove_dir_all(node.data()).unwrap();
    node.add_args(&[&file, "--log-level=debug"]);
    node.restart().await;
    run(
        &fixture,
        "admin user add ann --role admin --new-password-file pw; c token rescue --data n1 - >rescued --timeout 1m",
    );
    run(
        &fixture,
        "c --token-file rescued token new t --role admin; mv admin.token old; mv rescued admin.token",
    );
    for line in [
        "c --token-file old whoami",
        "CORACLE_TOKEN=$(cat old) c kv put a b --curl",
        "CORACLE_TOKEN=$(cat old) c --help",
        "CORACLE_TOKEN=\"$(cat old; echo; cat old)\" c whoami",
        "c --token $(cat old) whoami",
        "c --token-file $(cat old) whoami",
        "admin token revoke $(cat old)",
        "admin token revoke OLD --curl | sed s,OLD,$(cat old), | sh",
        "c init $(cat old)",
        "admin token new more --role admin --save $(cat old)",
        "c --user ann --password-file $(cat old) whoami",
        "c serve --data other --admin-token-file $(cat old) --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0",
        "c --token-file old cluster health --curl",
        "c --token-file pw whoami",
        "cat old | c --token-file - whoami --curl",
        "c --user ann:planted whoami",
        "c -u http://ann:planted@127.0.0.1:1 whoami",
        "CORACLE_PASSWORD=planted c --user ann --password-file old whoami",
        "c --user ann --password-file pw user password --new-password-file pw --curl",
        "c init old",
        "c init pw",
        "c init old --curl",
        "CORACLE_TOKEN=$(cat old) c serve --print-config --admin-token-file old",
        "c serve --data new --listen 0 --peer-listen 0 --admin-token-file pw",
        "admin snapshot save backup",
        "admin cluster status --curl | sed s,/v1/cluster,/metrics, | sh",
    ] {
        assert_clean(&run(&fixture, &format!("{line} 2>&1 || true")), line);
    }
    let line = "env CORACLE_TOKEN=$(cat old) coracle --user ann --password-file pw lock a -- sh -c 'env >env; coracle whoami -o raw >me; exec ./job'";
    let (mut holder, _) = fixture.start_job(line).await;
    assert_eq!(fixture.read("me"), "user:ann\n");
    assert_clean(&fixture.read("env"), "the command's environment");
    let node = &fixture.cluster.nodes[0];
    for pid in children(holder.pid()).into_iter().chain([holder.pid(), node.pid().cast_signed()]) {
        search(format!("/proc/{pid}/cmdline").as_ref());
    }
    run(&fixture, "touch go");
    assert_eq!(holder.code().await, Some(0));
    search(node.data());
    search(&fixture.path("backup"));
    assert!(node.log().contains("/v1/auth/login"));
    assert_clean(&node.log(), "the log");
}

#[tokio::test]
async fn command_inherits_the_supervisors_identity() {
    prints(
        &closed().await,
        &[
            (
                "admin lock a -- sh -c 'cd /; coracle whoami -o raw; env | grep -c cor_ || true'",
                "token:admin\n0\n",
            ),
            ("CORACLE_TOKEN=$(cat admin.token) c lock a -- coracle whoami -o raw", "token:admin\n"),
            ("CORACLE_ADMIN_TOKEN_FILE=admin.token fails c whoami", "6\n…"),
            ("fails setsid -w coracle --user ann whoami", "2\n…without a terminal…--password-file\n"),
        ],
    );
}

#[tokio::test]
async fn a_typed_password_is_not_shown() {
    let fixture = closed().await;
    let Some(mut shell) = Shell::open(&fixture).await else { return };
    shell.keys("coracle --token-file admin.token user add ann -o raw; coracle --user ann whoami -o raw\n");
    for question in ["New password for ann: ", "\r\nRepeat the password: ", "\r\nann\r\nPassword for ann: "] {
        shell.shows(question).await;
        shell.keys(&format!("{PASSWORD}\n"));
    }
    shell.shows("\r\nuser:ann\r\nprompt:").await;
    shell.keys("coracle --user ann whoami; echo code $?\n");
    shell.shows("Password for ann: ").await;
    shell.keys(&format!("planted{CTRL_C}"));
    shell.shows("code 130").await;
    shell.keys(": echo is back\n");
    shell.shows("echo is back").await;
    assert_clean(shell.screen(), "the screen");
}
