//! Tests long-running commands when their permission is revoked, their login expires or their token is replaced.

use super::{allow, closed, run};
use crate::supervisor::fixture::gone;

#[tokio::test]
async fn commands_exit_with_a_reason_when_the_token_is_revoked() {
    let fixture = closed().await;
    allow(&fixture, "t", &["admin */a"]);
    run(&fixture, "admin queue send a 1; admin kv put a 1");
    let start = |line: &str| fixture.start(&format!("coracle --token-file t --timeout 3s {line}"));
    let (mut holder, step) =
        fixture.start_job("coracle --token-file t lock a --ttl 6s -- ./job 2>holder").await;
    let mut others = [
        (start("kv watch a >watch"), "watch", "\"a\"", 6),
        (start("group join a w --ttl 3s 2>group"), "group", "joined the group", 125),
        (start("service register a --port 80 --ttl 3s 2>service"), "service", "registered", 125),
        (
            start("queue work a --visibility 3s -- sh -c 'echo at work; sleep 600' >worker 2>&1"),
            "worker",
            "at work",
            6,
        ),
        (start("lock a 2>waiter"), "waiter", "waiting", 6),
    ];
    for (_, file, text, _) in &others {
        fixture.has(file, text).await;
    }
    run(&fixture, "admin token revoke t");
    assert_eq!(holder.code().await, Some(125));
    gone(step).await;
    for (process, file, _, code) in &mut others {
        assert_eq!(process.code().await, Some(*code), "{file}: {}", fixture.read(file));
    }
    for file in ["holder", "group", "service", "worker"] {
        assert!(fixture.read(file).contains("no longer accepted"), "{file}: {}", fixture.read(file));
    }
    let log = fixture.cluster.nodes[0].log();
    let renewals = log.lines().filter(|line| line.contains("unauthenticated") && line.contains("/renew"));
    assert!((1..=60).contains(&renewals.count()), "rejected renewals are paced:\n{log}");
}

#[tokio::test]
async fn holder_is_notified_when_its_permission_is_revoked() {
    let fixture = closed().await;
    allow(&fixture, "t", &["write locks/a"]);
    let mut holder = fixture.start("coracle --token-file t lock a --ttl 3s");
    fixture.has("said", "held").await;
    run(&fixture, "admin role set t --reset");
    assert_eq!(holder.code().await, Some(125));
    assert!(
        fixture.read("said").contains(
            "the session renewal was rejected: no role of the caller allows it any more valid_for="
        )
    );
}

#[tokio::test]
async fn holders_and_watches_outlive_a_login_and_a_token() {
    let fixture = closed().await;
    run(
        &fixture,
        "admin role set r --allow 'admin */a*'; echo secret >pw; admin user add ann --role r --new-password-file pw",
    );
    run(&fixture, "admin token new old --for ann --save t; admin kv put a before");
    let mut processes = Vec::new();
    for (name, who) in [("a1", "--user ann --password-file pw"), ("a2", "--token-file t")] {
        processes.push(fixture.start(&format!("coracle {who} kv watch a >{name}.watch")));
        processes.push(fixture.start(&format!("coracle {who} lock {name} --ttl 6s -- sh -c 'echo held; until [ -e go ]; do sleep 0.1; done' >{name}")));
        fixture.has(name, "held").await;
        fixture.has(&format!("{name}.watch"), "before").await;
    }
    // Setting the password ends the user's logins, even if the password is unchanged.
    run(&fixture, "admin user password ann --new-password-file pw");
    run(
        &fixture,
        "admin token new new --for ann --save t2; mv t2 t; admin token revoke old; admin kv put a after",
    );
    for name in ["a1.watch", "a2.watch"] {
        fixture.has(name, "after").await;
    }
    run(&fixture, "touch go");
    for holder in processes.iter_mut().skip(1).step_by(2) {
        assert_eq!(holder.code().await, Some(0));
    }
    assert_eq!(run(&fixture, "admin lock ls -o raw"), "");
}

#[tokio::test]
async fn rate_limited_command_waits_and_retries() {
    let fixture = closed().await;
    allow(&fixture, "t", &["read,write kv/a/*"]);
    run(&fixture, "admin role set t --rate 1; for n in 1 2 3; do c --token-file t kv put a/$n x; done");
    assert_eq!(run(&fixture, "admin kv ls a/ --count -o raw"), "3\n");
}
