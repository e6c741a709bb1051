//! Tests `--admin-token-file`, `--default-peer-secret-file`, `--join-token-file` and `token rescue`.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use coracle_client::draw_token;
use coracle_raft::types::Member;
use coracle_raft::{EmptyNode, Options, StartMode};
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use coracle_tests::program;

/// Prepares initial members, each with its own token file, without starting them.
fn founders(count: usize) -> Cluster {
    let mut cluster = Cluster::prepare(count);
    for node in &mut cluster.nodes {
        node.add_args(&[format!("--admin-token-file={}", file(node).display())]);
    }
    cluster
}

/// Lets the running members bootstrap, and leaves n1 as if it had stopped after it reported its empty directory.
async fn bootstrap_before_n1(cluster: &Cluster) {
    let members: Vec<_> =
        cluster.nodes.iter().map(|it| Member::new(&*it.name, it.peer_address(), "")).collect();
    let own = members[0].clone();
    let listen = own.peer.parse().unwrap();
    let start = StartMode::Bootstrap { members, token: "coracle".into() };
    let n1 = EmptyNode::new(Options::new(cluster.nodes[0].data().into(), own, listen, start), false).unwrap();

    let has_bootstrapped = async || cluster.nodes[1..].iter().all(|it| it.data().join("IDENTITY").exists());
    let stay_empty = async {
        loop {
            n1.wait_to_bootstrap().await.unwrap();
        }
    };
    tokio::select! {
        () = wait::until("the others have bootstrapped", has_bootstrapped) => {}
        never = stay_empty => never,
    }
}

fn file(node: &Node) -> PathBuf {
    node.data().with_extension("token")
}

/// Returns the status of a write that uses the token in `file`, or no token.
async fn write(node: &Node, file: Option<&Path>) -> u16 {
    let token = file.map_or_default(|file| fs::read_to_string(file).expect("a token"));
    let call = node.http().put("/v1/kv/c", "1");
    let call = if token.is_empty() {
        call
    } else {
        call.header("authorization", &format!("Bearer {}", token.trim()))
    };
    call.send().await.map_or(0, |reply| if reply.status == 201 { 200 } else { reply.status })
}

async fn is_closed_by(node: &Node, file: &Path) {
    assert_eq!((write(node, None).await, write(node, Some(file)).await), (401, 200), "{}", node.log());
    wait::until("its request is done", async || !node.data().join("ADMIN").exists()).await;
}

async fn wait_for_log(node: &Node, text: &str) {
    wait::until(&format!("{} says {text:?}", node.name), async || node.log().contains(text)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn first_initial_member_generates_the_token_before_any_client_is_admitted() {
    let mut cluster = founders(3);
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    bootstrap_before_n1(&cluster).await;
    wait_for_log(&cluster.nodes[1], "waiting for the initial member n1").await;
    assert_eq!(write(&cluster.nodes[1], None).await, 503);
    cluster.nodes[1].http().get("/readyz").expect(503).await;
    // It keeps waiting, even when restarted with other arguments.
    cluster.nodes[1].kill9();
    cluster.nodes[1].clear_arguments();
    cluster.nodes[..2].iter_mut().for_each(Node::start);
    cluster.ready().await;
    let token = file(&cluster.nodes[0]);
    assert_eq!(token.metadata().unwrap().mode() & 0o777, 0o600);
    for node in &cluster.nodes {
        is_closed_by(node, &token).await;
    }
    wait_for_log(&cluster.nodes[0], &format!("token is in {}", token.display())).await;
    wait_for_log(&cluster.nodes[2], "--admin-token-file of n1").await;
    assert!(cluster.nodes[1..].iter().all(|node| !file(node).exists()));
}

#[tokio::test(flavor = "multi_thread")]
async fn supplied_token_is_used_and_an_unused_generated_one_is_removed() {
    let mut cluster = founders(3);
    let token = draw_token().0;
    for node in &mut cluster.nodes[1..] {
        fs::write(file(node), format!("{token}\r\n")).unwrap();
        node.start();
    }
    bootstrap_before_n1(&cluster).await;
    cluster.ready().await;
    cluster.nodes[0].restart().await;
    is_closed_by(&cluster.nodes[0], &file(&cluster.nodes[1])).await;
    wait_for_log(&cluster.nodes[0], "another initial member enabled authentication").await;
    assert_eq!(cluster.nodes.iter().map(|node| file(node).exists()).collect::<Vec<_>>(), [false, true, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_cluster_keeps_authentication_disabled() {
    let mut cluster = founders(3);
    for node in &mut cluster.nodes[1..] {
        node.remove_flag(&format!("--admin-token-file={}", file(node).display()));
        node.start();
    }
    bootstrap_before_n1(&cluster).await;
    cluster.ready().await;
    assert_eq!(write(&cluster.nodes[1], None).await, 200);
    cluster.nodes[0].restart().await;
    wait_for_log(&cluster.nodes[0], "authentication stays disabled").await;
    for node in &mut cluster.nodes {
        let secret = node.data().with_extension("secret");
        node.terminate().await;
        node.remove_flag(&format!("--admin-token-file={}", file(node).display()));
        node.add_args(&[format!("--admin-token-file={}", file(node).display())]);
        node.add_args(&[format!("--default-peer-secret-file={}", secret.display())]);
        node.restart().await;
        node.http().get("/v1/kv/c").expect(200).await;
        assert!(!file(node).exists());
        assert!(!secret.exists());
        assert!(!node.data().join("ADMIN").exists());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_survives_kill_9_after_each_file() {
    for (step, pause) in [
        ("peer.secret", 0),
        ("ADMIN", 0),
        ("admin.token", 0),
        ("IDENTITY", 0),
        ("IDENTITY", 20),
        ("IDENTITY", 100),
    ] {
        let mut cluster = Cluster::prepare(1);
        let node = &mut cluster.nodes[0];
        let [token, secret, step] = ["admin.token", "peer.secret", step].map(|name| node.data().join(name));
        node.add_args(&[format!("--admin-token-file={}", token.display())]);
        node.add_args(&[format!("--default-peer-secret-file={}", secret.display())]);
        node.start();
        // On a busy machine, a step may finish before this loop sees it.
        while !step.exists() && !node.data().join("IDENTITY").exists() && node.is_running() {
            std::thread::yield_now();
        }
        std::thread::sleep(Duration::from_millis(pause));
        node.kill9();
        let before = fs::read(&token).ok();
        node.restart().await;
        is_closed_by(node, &token).await;
        assert!(before.is_none_or(|before| before == fs::read(&token).unwrap()));
        assert!(secret.exists());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_auth_settings_prevent_bootstrap() {
    let mut cluster = Cluster::prepare(2);
    let folder = cluster.folder().to_owned();
    fs::write(folder.join("weak"), "cor_123").unwrap();
    let node = &mut cluster.nodes[0];
    for (flag, path, why) in [
        ("--admin-token-file", "weak", "token generate"),
        ("--admin-token-file", "no/folder", "cannot write"),
        ("--admin-token-file", "n1/other", "must be named admin.token"),
        ("--default-peer-secret-file", "absent", "the initial members need a shared peer secret"),
    ] {
        let flag = format!("{flag}={}", folder.join(path).display());
        node.add_args(&[&flag]);
        let output = node.expect_start_failure().await;
        assert!(output.contains(why), "{output}");
        assert!(!node.data().join("IDENTITY").exists(), "{output}");
        node.remove_flag(&flag);
    }
    // The interrupted attempts have left no effect.
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.ready().await;
    assert_eq!(write(&cluster.nodes[0], None).await, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_node_needs_the_token() {
    let mut cluster = founders(1);
    cluster.nodes[0].restart().await;
    let token = file(&cluster.nodes[0]);
    let mut newcomer = Node::new("n2", cluster.folder()).with_args(&["--join", &cluster.nodes[0].url()]);
    let output = newcomer.expect_start_failure().await;
    assert!(output.contains("--join-token-file"), "{output}");
    let admin = format!("Bearer {}", fs::read_to_string(&token).unwrap().trim());
    let put = |path: &str, body: &'static str| {
        cluster.nodes[0].http().put(path, body).header("authorization", &admin)
    };
    put("/v1/auth/roles/join", r#"{"allow":["write join"]}"#).expect(201).await;
    let join = cluster.folder().join("join.token");
    fs::write(&join, put("/v1/auth/tokens/join", r#"{"roles":["join"]}"#).expect(201).await.string("token"))
        .unwrap();
    newcomer.add_args(&[format!("--join-token-file={}", join.display())]);
    newcomer.restart().await;
    is_closed_by(&newcomer, &token).await;

    // Clients send credentials to the listed URLs, so only a node that has really joined gets its URL listed.
    let http = cluster.nodes[0].http();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let absent = format!(r#"{{"name":"n3","peer":"{address}","client_url":"http://{address}"}}"#);
    let joiner = format!("Bearer {}", fs::read_to_string(&join).unwrap());
    wait::until("the URL of n2 is listed", || async {
        let members = http.get("/v1/members").header("authorization", &joiner).expect(200).await.json();
        let n2 = &members["items"][1];
        (n2["client_url"] == newcomer.url() && n2["role"] == "voter").then_some(()).ok_or(n2.to_string())
    })
    .await;
    let added = http.post("/v1/members", absent).header("authorization", &joiner).expect(201).await.json();
    assert_eq!(added["members"][2]["name"], "n3");
    assert!(!added.to_string().contains(&format!("http://{address}")), "{added}");

    newcomer.terminate().await;
    fs::remove_file(join).unwrap();
    newcomer.restart().await;
}

fn rescue(data: &Path, file: &Path, time_limit: &str) -> Output {
    let mut command = Command::new(program::path());
    command
        .args(["token", "rescue", "--timeout", time_limit, "--data"])
        .args([data, file])
        .output()
        .expect("it runs")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_token_is_replaced_from_the_disk() {
    let mut cluster = founders(1);
    let [second, third, audit] = ["second", "third", "audit"].map(|name| cluster.folder().join(name));
    assert!(!rescue(cluster.folder(), &second, "0s").status.success());
    assert!(!second.exists());
    let node = &mut cluster.nodes[0];
    node.add_args(&[format!("--audit-log={}", audit.display())]);
    node.restart().await;
    is_closed_by(node, &file(node)).await;
    assert!(!rescue(node.data(), &file(node), "0s").status.success());
    assert!(rescue(node.data(), &second, "1m").status.success());
    is_closed_by(node, &second).await;
    assert_eq!(write(node, Some(&file(node))).await, 401);
    let audited = || fs::read_to_string(&audit).unwrap_or_default();
    wait::until("the request is written to disk", async || {
        audited().contains(r#""who":"node:n1","from":null,"what":"token rescue""#)
    })
    .await;

    node.kill9();
    // Simulate root running the command on a directory that a service user owns.
    let is_given_away = std::os::unix::fs::chown(node.data().join("IDENTITY"), Some(4242), None).is_ok();
    assert!(String::from_utf8_lossy(&rescue(node.data(), &third, "0s").stderr).contains("not valid yet"));
    let request = node.data().join("ADMIN");
    assert_eq!(request.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    if is_given_away {
        assert_eq!(request.metadata().unwrap().uid(), 4242);
        node.restart().await;
        wait_for_log(node, "ignoring the file ADMIN").await;
        std::os::unix::fs::chown(&request, Some(0), None).unwrap();
    } else {
        node.restart().await;
    }
    wait::until("the request is processed", async || !request.exists()).await;
    is_closed_by(node, &third).await;
}

#[tokio::test]
async fn restored_cluster_keeps_authentication_and_tokens_and_reports_it() {
    let mut fixture = super::closed().await;
    super::allow(&fixture, "reader", &["read kv/*"]);
    super::run(&fixture, "admin kv put a b; admin snapshot save backup; admin token revoke reader");
    fixture.cluster.nodes[0].kill9();
    let output =
        super::run(&fixture, "rm -r n1; c snapshot restore --replace backup --data n1 --name n1 2>&1");
    assert!(output.contains("authentication is enabled"), "{output}");
    assert!(output.contains("cert secret"), "{output}");
    fixture.cluster.nodes[0].restart().await;
    super::prints(&fixture, &[("fails c kv get a", "6\n…"), ("c --token-file reader kv get a -o raw", "b…")]);
}
