//! Long-running commands while their credentials are replaced, in the worst order: the old ones are revoked first.

use coracle_test_support::{ports, wait};

use super::{allow, closed, run};
use crate::supervisor::fixture::{Process, Scene, gone, is_gone};

const REJECTED: &str = "authentication failed";

/// One of each kind of long-running command, on objects that are all named `a`.
struct Commands {
    processes: Vec<Process>,
    holder: Process,
    blocker: Process,
}

impl Commands {
    async fn start(fixture: &Scene, admin: &str, credentials: &str, ttl: &str) -> Self {
        let start = |line: &str| fixture.start(&format!("coracle {credentials} {line}"));
        run(fixture, &format!("{admin} kv put a before"));
        let blocker = fixture.start(&format!("{admin} elect a --ttl 5m 2>blocker"));
        fixture.has("blocker", "held").await;
        let holder = start(&format!("lock a --ttl {ttl} 2>holder"));
        let processes = vec![
            start("kv watch a >watch 2>watcher"),
            start("service register a --port 80 --ttl 6s -- sleep 600 2>service"),
            start("group join a w --ttl 6s 2>group"),
            start("queue work a -- cat >worker 2>&1"),
            start("elect a --ttl 1m 2>candidate"),
        ];
        run(fixture, &format!("{admin} queue send a before"));
        for (file, text) in [
            ("holder", "held"),
            ("watch", "before"),
            ("service", "registered"),
            ("group", "joined the group"),
            ("worker", "before"),
        ] {
            fixture.has(file, text).await;
        }
        let line = format!("{admin} election show a -o json");
        wait::until("the candidate waits", async || run(fixture, &line).matches("\"session\"").count() > 1)
            .await;
        Self { processes, holder, blocker }
    }

    /// Checks that all but the lock holder work.
    async fn check(&mut self, fixture: &Scene, admin: &str) {
        run(fixture, &format!("{admin} kv put a after; {admin} queue send a after"));
        self.blocker.signal(rustix::process::Signal::TERM);
        for (file, text) in [("watch", "after"), ("worker", "after"), ("candidate", "held")] {
            fixture.has(file, text).await;
        }
        wait::until("it is registered again", async || {
            fixture.read("service").ends_with("coracle: registered\n")
        })
        .await;
        let line = format!("{admin} group show a -o raw || true");
        wait::until("it is a member", async || run(fixture, &line) == "1\n").await;
        for process in &mut self.processes {
            assert_eq!(process.0.try_wait().unwrap(), None);
        }
    }
}

async fn all_were_rejected(fixture: &Scene) {
    for file in ["watcher", "service", "group", "worker", "candidate", "holder"] {
        let output = || {
            std::future::ready(
                Some(fixture.read(file)).filter(|it| !it.contains(REJECTED)).map_or(Ok(()), Err),
            )
        };
        wait::until(&format!("{file} is rejected"), output).await;
    }
}

#[tokio::test]
async fn commands_switch_to_the_token_of_another_principal_but_ownership_ends() {
    const ADMIN: &str = "coracle --token-file admin.token";
    let fixture = closed().await;
    allow(&fixture, "t", &["admin */a"]);
    let mut commands = Commands::start(&fixture, ADMIN, "--token-file t", "15s").await;
    run(&fixture, "admin token new other --role t --save other; : >t; admin token revoke t");
    all_were_rejected(&fixture).await;
    run(&fixture, "head -c 20 other >t; sleep 0.3; cat other >t");
    commands.check(&fixture, ADMIN).await;
    assert_eq!(commands.holder.code().await, Some(125));
    assert!(fixture.read("holder").contains("claim lost: the token or password is no longer accepted"));
}

#[tokio::test]
async fn commands_reread_their_password_file() {
    let fixture = closed().await;
    run(
        &fixture,
        "admin role set r --allow 'admin */a'; echo old >pw; admin user add ann --role r --new-password-file pw",
    );
    let mut holder = fixture.start("coracle --user ann --password-file pw lock a --ttl 1m 2>holder");
    let _watch = fixture.start("coracle --user ann --password-file pw kv watch a >watch 2>watcher");
    run(&fixture, "admin kv put a before");
    fixture.has("holder", "held").await;
    fixture.has("watch", "before").await;
    run(&fixture, "echo new >pw2; admin user password ann --new-password-file pw2");
    fixture.has("holder", REJECTED).await;
    fixture.has("watcher", REJECTED).await;
    run(&fixture, "mv pw2 pw; admin kv put a after");
    fixture.has("watch", "after").await;
    holder.signal(rustix::process::Signal::TERM);
    assert_eq!(holder.code().await, Some(0), "the lock was held to the end: {}", fixture.read("holder"));
}

#[tokio::test]
async fn commands_reload_their_certificate_and_key() {
    let fixture = Scene::new().await;
    run(&fixture, "c cert authority --dir .; c cert node n1 127.0.0.1 --dir .; c cert client ann --dir .; c cert client root --dir .
        cp ann.pem my.pem; cp ann.key my.key; c cert client ann --force --dir .");
    let [port, peer_port] = [(); 2].map(|()| ports::reserve());
    let _node = fixture.start(&format!(
        "coracle serve --data tls --listen {port} --peer-listen {peer_port} --tls-cert n1.pem --tls-key n1.key \
         --tls-client-auth required --tls-client-ca clients-ca.pem --tls-client-crl clients-ca.crl 2>node"
    ));
    let to = format!("-u https://127.0.0.1:{port} --cacert nodes-ca.pem");
    let admin = format!("coracle {to} --timeout 1m --cert root.pem --key root.key");
    let mut commands =
        Commands::start(&fixture, &admin, &format!("{to} --cert my.pem --key my.key"), "5m").await;
    run(&fixture, "c cert revoke my.pem --dir .");
    all_were_rejected(&fixture).await;
    assert!(fixture.read("holder").contains("which is revoked"));
    run(&fixture, "cp ann.pem my.pem; sleep 0.3; cp ann.key my.key");
    commands.check(&fixture, &admin).await;
    commands.holder.signal(rustix::process::Signal::TERM);
    assert_eq!(commands.holder.code().await, Some(0));
}

#[tokio::test]
async fn a_registered_command_outlives_a_rejection_only_if_its_token_can_be_replaced() {
    let fixture = closed().await;
    allow(&fixture, "t", &["write services/*"]);
    let register = "service register a --port 80 --ttl 3s --timeout 1s -- ./job";
    let (_reloading, kept) = fixture.start_job(&format!("coracle --token-file t {register} 2>service")).await;
    let fixed = format!("env CORACLE_TOKEN=$(cat t) coracle {}", register.replace(" a ", " b "));
    let (mut fixed, stopped) = fixture.start_job(&fixed).await;
    run(&fixture, "admin token revoke t");
    assert_eq!(fixed.code().await, Some(6));
    gone(stopped).await;
    wait::until("the instance expires", async || !run(&fixture, "fails admin service pick a").is_empty())
        .await;
    run(&fixture, "admin token new later --role t >t");
    wait::until("it is registered again", async || run(&fixture, "fails admin service pick a").is_empty())
        .await;
    assert!(!is_gone(kept));
}
