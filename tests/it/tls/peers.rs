//! Tests the procedures in `docs/operations/peer-authentication.md` while clients write.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use coracle_test_support::{skip, wait};
use coracle_tests::certificates::{TestCa, TestCertificate};
use coracle_tests::cluster::Cluster;
use coracle_tests::load::{Workload, WorkloadConfig};
use coracle_tests::node::Node;
use coracle_tests::{check, program};

use super::{RELOADED, causes, flag, install, run, wait_for_log};

const ALLOW_PLAIN: &str = "--peer-allow-plain";

fn load(cluster: &Cluster) -> Workload {
    Workload::start(cluster.clients(), WorkloadConfig { clients: 2, lockers: 1, ..WorkloadConfig::default() })
}

/// Restarts a node while writes continue, which renews all of its connections.
async fn restart(cluster: &mut Cluster, load: &Workload, index: usize, change: impl FnOnce(&mut Node)) {
    let node = &mut cluster.nodes[index];
    node.terminate().await;
    load.wait_for_writes(10).await;
    change(node);
    node.restart().await;
    all_meet(cluster).await;
}

async fn all_meet(cluster: &Cluster) {
    for node in &cluster.nodes {
        wait::until(&format!("{} reaches all its peers", node.name), || async {
            let metrics = node.http().get("/metrics").send().await?.text();
            let up = metrics.lines().filter(|line| line.starts_with("coracle_member_up{"));
            let up: Vec<_> = up.collect();
            anyhow::ensure!(up.len() == 3 && up.iter().all(|line| line.ends_with(" 1")), "{up:?}");
            Ok(())
        })
        .await;
    }
}

async fn roll(cluster: &mut Cluster, load: &Workload, change: impl Fn(&mut Node)) {
    for index in 0..3 {
        restart(cluster, load, index, &change).await;
    }
}

async fn end(cluster: &mut Cluster, load: Workload) {
    load.wait_for_writes(10).await;
    let history = load.stop().await;
    check::assert_valid(&history, &cluster.agreed_event_log().await);
}

/// Restarts the last node with `change`, and checks that it receives nothing from the others.
async fn is_shut_out(cluster: &mut Cluster, reason: &str, change: impl FnOnce(&mut Node)) {
    cluster.nodes[2].kill9();
    let written = wait::until("a write", || async {
        let reply = cluster.nodes[0].http().put("/v1/kv/unheard", "x").send().await?;
        anyhow::ensure!(reply.status < 300, "{reply:?}");
        Ok(reply.revision())
    })
    .await;
    let node = &mut cluster.nodes[2];
    change(node);
    let since = node.log().len();
    node.start();
    wait_for_log(node, since, &["cannot be reached", reason]).await;
    let status = node.status().await.expect("a status");
    assert!(status["revision"].as_u64() < Some(written), "{status}");
}

fn own(node: &Node, ending: &str) -> PathBuf {
    node.data().with_extension(ending)
}

fn secret(cluster: &Cluster, name: &str) -> PathBuf {
    run(cluster.folder(), &format!("cert secret {name}"));
    cluster.folder().join(name)
}

fn give_secret(node: &mut Node, secret: &Path) {
    install(&own(node, "secret"), &[secret]);
    node.add_args(&[flag("peer-secret-file", &own(node, "secret"))]);
}

fn install_identity(node: &Node, identity: &TestCertificate) {
    install(&own(node, "pem"), &[&identity.certificate, &identity.key]);
}

fn give_certificate(node: &mut Node, ca: &TestCa) -> TestCertificate {
    let identity = ca.issue(&node.name);
    install_identity(node, &identity);
    install(&own(node, "ca"), &[&ca.file()]);
    let files = [("peer-tls-cert", "pem"), ("peer-tls-key", "pem"), ("peer-tls-ca", "ca")];
    node.add_args(&files.map(|(name, ending)| flag(name, &own(node, ending))));
    identity
}

async fn started(give: impl FnMut(&mut Node), mut cluster: Cluster) -> Cluster {
    cluster.nodes.iter_mut().for_each(give);
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.ready().await;
    cluster
}

/// Applies one step of a file rotation, node by node, and forces new connections between nodes whose files differ.
async fn step(cluster: &mut Cluster, load: &Workload, change: impl Fn(&Node)) {
    for index in 0..3 {
        let node = &cluster.nodes[index];
        causes(node, &["for peers", RELOADED], || change(node)).await;
        if index == 0 {
            restart(cluster, load, 1, |_| {}).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn running_cluster_adopts_a_peer_secret_then_certificates() {
    let mut cluster = Cluster::start(3).await;
    let load = load(&cluster);
    let secret = secret(&cluster, "first");
    roll(&mut cluster, &load, |node| {
        give_secret(node, &secret);
        node.add_args(&[ALLOW_PLAIN]);
    })
    .await;
    roll(&mut cluster, &load, |node| node.remove_flag(ALLOW_PLAIN)).await;
    let ca = TestCa::new(&cluster.folder().join("ca"), "ours");
    roll(&mut cluster, &load, |node| drop(give_certificate(node, &ca))).await;
    roll(&mut cluster, &load, |node| node.remove_flag(&flag("peer-secret-file", &own(node, "secret")))).await;
    end(&mut cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn running_cluster_adopts_peer_certificates() {
    let mut cluster = Cluster::start(3).await;
    let load = load(&cluster);
    let ca = TestCa::new(&cluster.folder().join("ca"), "ours");
    roll(&mut cluster, &load, |node| {
        give_certificate(node, &ca);
        node.add_args(&[ALLOW_PLAIN]);
    })
    .await;
    roll(&mut cluster, &load, |node| node.remove_flag(ALLOW_PLAIN)).await;
    end(&mut cluster, load).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_secret_is_rotated_and_never_printed() {
    let cluster = Cluster::prepare(3);
    let old = secret(&cluster, "old");
    let new = secret(&cluster, "new");
    let give = |node: &mut Node| {
        give_secret(node, &old);
        node.add_args(&[
            "--log-level",
            "info,coracle_server=debug,coracle_raft::transport=debug,rustls=debug",
        ]);
    };
    let mut cluster = started(give, cluster).await;
    let load = load(&cluster);
    step(&mut cluster, &load, |node| install(&own(node, "secret"), &[&old, &new])).await;
    step(&mut cluster, &load, |node| install(&own(node, "secret"), &[&new])).await;
    end(&mut cluster, load).await;

    let node = &cluster.nodes[0];
    let cut = &fs::read_to_string(&new).unwrap()[..20];
    let expected_lines = ["the old ones stay in use", "shorter than 32", "coracle cert secret"];
    causes(node, &expected_lines, || fs::write(own(node, "secret"), cut).unwrap()).await;
    cluster.nodes[1].terminate().await;
    cluster.nodes[1].restart().await;
    all_meet(&cluster).await;

    is_shut_out(&mut cluster, "none of this node's secrets", |node| install(&own(node, "secret"), &[&old]))
        .await;
    wait_for_log(
        &cluster.nodes[0],
        0,
        &["rejected a connection", "a peer secret that this node does not have"],
    )
    .await;
    is_shut_out(&mut cluster, "speaks TLS and this one does not", |node| {
        node.remove_flag(&flag("peer-secret-file", &own(node, "secret")));
        node.add_args(&[ALLOW_PLAIN]);
    })
    .await;

    let node = &cluster.nodes[0];
    let mut all: String = cluster.nodes.iter().map(Node::log).collect();
    for path in ["/", "/metrics", "/v1/cluster", "/readyz?verbose"] {
        all += &node.http().get(path).send().await.expect("an answer").text();
    }
    let settings =
        super::coracle(cluster.folder(), [node.command_line(), vec!["--print-config".into()]].concat());
    all += &String::from_utf8_lossy(&settings.stdout);
    assert!(all.contains("peer_secret_file = "));
    for file in [old, new] {
        assert!(!all.contains(&fs::read_to_string(file).unwrap()[..20]));
    }
    cluster.nodes[0].kill9();
    assert!(cluster.nodes[0].expect_start_failure().await.contains("`coracle cert secret FILE`"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_joins_with_the_secret() {
    let cluster = Cluster::prepare(1);
    let secret = secret(&cluster, "first");
    let mut cluster = started(|node| give_secret(node, &secret), cluster).await;
    let mut second = Node::new("n2", cluster.folder()).with_args(&["--join", &cluster.nodes[0].url()]);
    give_secret(&mut second, &secret);
    second.restart().await;
    cluster.nodes.push(second);
    cluster.converged().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_ca_is_rotated() {
    let cluster = Cluster::prepare(3);
    let [old, new] = ["old", "new"].map(|name| TestCa::new(&cluster.folder().join(name), "ours"));
    let mut cluster = started(|node| drop(give_certificate(node, &old)), cluster).await;
    let load = load(&cluster);
    step(&mut cluster, &load, |node| install(&own(node, "ca"), &[&old.file(), &new.file()])).await;

    // Performing the last step too early would cut this node off.
    let node = &cluster.nodes[0];
    let expected_lines = ["the old ones stay in use", "will reject this node"];
    causes(node, &expected_lines, || install(&own(node, "ca"), &[&new.file()])).await;
    causes(node, &[RELOADED], || install(&own(node, "ca"), &[&old.file(), &new.file()])).await;

    step(&mut cluster, &load, |node| install_identity(node, &new.issue(&node.name))).await;
    step(&mut cluster, &load, |node| install(&own(node, "ca"), &[&new.file()])).await;
    end(&mut cluster, load).await;
    is_shut_out(&mut cluster, "rejects our certificate", |node| install_identity(node, &old.issue("old")))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_member_is_cut_off_while_it_runs() {
    let cluster = Cluster::prepare(3);
    let ca = TestCa::new(&cluster.folder().join("ca"), "ours");
    let mut identities = Vec::new();
    let give = |node: &mut Node| {
        identities.push(give_certificate(node, &ca));
        install(&own(node, "crl"), &[&ca.revoke(&[])]);
        node.add_args(&[flag("peer-tls-crl", &own(node, "crl"))]);
    };
    let mut cluster = started(give, cluster).await;
    all_meet(&cluster).await;
    let list = ca.revoke(&[&identities[2]]);
    for node in &cluster.nodes[..2] {
        causes(node, &["closing a connection", "revoked"], || install(&own(node, "crl"), &[&list])).await;
        wait_for_log(node, 0, &["n3", "cannot be reached", "its certificate is revoked"]).await;
    }
    let node = &cluster.nodes[2];
    wait_for_log(node, 0, &["cannot be reached", "our certificate, which is revoked"]).await;
    wait::until("the other nodes keep serving", || async {
        let reply = cluster.nodes[0].http().put("/v1/kv/unheard", "x").send().await?;
        anyhow::ensure!(reply.status < 300, "{reply:?}");
        Ok(())
    })
    .await;
    node.http().get("/v1/kv/unheard?consistency=stale").expect(404).await;

    causes(node, &[RELOADED], || install_identity(node, &ca.issue("again"))).await;
    all_meet(&cluster).await;
    cluster.converged().await;
}

/// Runs in its own network namespace, where a wildcard address means only loopback.
#[test]
fn unauthenticated_peer_port_is_reported_in_four_places() {
    const SCRIPT: &str = r#"ip link set lo up || exit
        "$0" serve --peer-listen 0.0.0.0:7071 --advertise-peer 127.0.0.1:7071 "$@" 2>log &
        trap "kill $!; wait" EXIT
        curl -sf --retry 60 --retry-delay 1 --retry-all-errors 127.0.0.1:7070/readyz || exit
        for path in readyz?verbose metrics ''; do curl -sf "127.0.0.1:7070/$path"; done"#;
    let folder = tempfile::tempdir().unwrap();
    let apart = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net"]).current_dir(&folder);
        command
    };
    if !apart().args(["ip", "link", "set", "lo", "up"]).output().is_ok_and(|it| it.status.success()) {
        skip::missing("network namespaces and `ip` (iproute2)");
        return;
    }
    run(folder.path(), "cert secret s");
    for (flags, remedy) in [
        (&[ALLOW_PLAIN][..], Some("coracle cert secret FILE")),
        (&["--peer-secret-file=s", ALLOW_PLAIN], Some("without --peer-allow-plain")),
        (&["--peer-secret-file=s"], None),
    ] {
        let output = apart().args(["sh", "-c", SCRIPT]).arg(program::path()).args(flags).output().unwrap();
        let log = fs::read_to_string(folder.path().join("log")).unwrap();
        let answers = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{output:?} {log}");
        assert!(answers.starts_with("ok\n[+]"), "{output:?} {log}");
        let metric = format!("coracle_open{{door=\"peers\"}} {}", u8::from(remedy.is_some()));
        assert!(answers.contains(&metric), "{answers}");
        for (text, mark) in
            [(&*log, "authentication is disabled"), (&answers, "[!]peers open"), (&answers, "WARNING")]
        {
            let line = text.lines().find(|line| line.contains(mark) && line.contains("peer port"));
            assert_eq!(
                line.map(|line| line.contains(remedy.unwrap_or_default())),
                remedy.map(|_| true),
                "{mark} {text}"
            );
        }
    }
}

async fn refuses_to_open_its_port(node: &mut Node, cause: &str) {
    let output = node.expect_start_failure().await;
    assert!(output.contains(cause), "{output}");
    assert!(output.contains(ALLOW_PLAIN), "{output}");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_its_clusters_secret_does_not_start() {
    let cluster = Cluster::prepare(3);
    let secret = secret(&cluster, "first");
    let fallback = [flag("default-peer-secret-file", &secret)];
    let mut cluster = started(|node| node.add_args(&fallback), cluster).await;
    fs::remove_file(&secret).unwrap();

    let mut joining = Node::new("n4", cluster.folder()).with_args(&["--join", &cluster.nodes[0].url()]);
    refuses_to_open_its_port(&mut joining, "the other members require").await;
    assert!(!cluster.nodes[0].http().get("/v1/members").expect(200).await.text().contains("n4"));

    let node = &mut cluster.nodes[2];
    node.kill9();
    refuses_to_open_its_port(node, "does not exist").await;
    node.remove_flag(&fallback[0]);
    refuses_to_open_its_port(node, "has used peer authentication").await;
    // Releases up to 0.1.3 neither write nor update this line.
    let identity = node.data().join("IDENTITY");
    let recorded = fs::read_to_string(&identity).unwrap();
    for line in ["", "peer-auth false\n"] {
        fs::write(&identity, recorded.replace("peer-auth true\n", line)).unwrap();
        refuses_to_open_its_port(node, "the other members require").await;
    }
    fs::remove_dir_all(node.data()).unwrap();
    refuses_to_open_its_port(node, "the other members require").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recovered_and_restored_nodes_keep_peer_authentication() {
    let mut cluster = Cluster::prepare(1);
    let folder = cluster.folder().to_owned();
    let node = &mut cluster.nodes[0];
    let secret = node.data().join("peer.secret");
    node.add_args(&[flag("default-peer-secret-file", &secret)]);
    node.restart().await;
    run(&folder, &format!("-u {} snapshot save backup", node.url()));
    node.kill9();
    fs::rename(node.data(), folder.join("old")).unwrap();
    run(&folder, "recover --from old --data n1");
    refuses_to_open_its_port(node, "has used peer authentication").await;

    fs::remove_dir_all(node.data()).unwrap();
    run(&folder, "snapshot restore --replace backup --data n1 --name n1");
    node.restart().await;
    assert!(secret.exists());

    node.kill9();
    fs::remove_dir_all(node.data()).unwrap();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let members = format!("--initial-cluster n1={},n2=127.0.0.1:1 --epoch {now}", node.peer_address());
    run(&folder, &format!("snapshot restore --replace backup --data n1 --name n1 {members}"));
    assert!(node.expect_start_failure().await.contains("need a shared peer secret"));
}

#[tokio::test(flavor = "multi_thread")]
async fn running_cluster_turns_peer_authentication_off() {
    let cluster = Cluster::prepare(3);
    let secret = secret(&cluster, "first");
    let mut cluster = started(|node| give_secret(node, &secret), cluster).await;
    let load = load(&cluster);
    roll(&mut cluster, &load, |node| node.add_args(&[ALLOW_PLAIN])).await;
    roll(&mut cluster, &load, |node| {
        node.remove_flag(&flag("peer-secret-file", &own(node, "secret")));
        node.remove_flag(ALLOW_PLAIN);
    })
    .await;
    end(&mut cluster, load).await;
}
