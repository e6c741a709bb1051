//! Tests `--join`. The node discovers omitted settings, retries after transient errors, and exits on permanent ones.

use std::fs;
use std::path::Path;

use coracle_test_support::{ports, wait};
use coracle_tests::cluster::{Cluster, STABLE_TIMEOUTS};
use coracle_tests::http::HttpClient;
use coracle_tests::node::Node;
use coracle_tests::program;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Waits until the node's log contains `words`.
pub async fn wait_for_log(node: &mut Node, words: &str) {
    wait::until(&format!("{} says {words:?}", node.name), || async {
        anyhow::ensure!(node.log().contains(words), "{}", node.log());
        anyhow::Ok(())
    })
    .await;
}

async fn members(cluster: &Cluster) -> Vec<Value> {
    cluster.nodes[0].http().get("/v1/members").expect(200).await.array("items")
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_node_waits_for_the_cluster_and_logs_why() {
    let mut cluster = Cluster::prepare(1);
    cluster.nodes[0].add_args(STABLE_TIMEOUTS);
    let nobody = format!("http://127.0.0.1:{}", ports::reserve());
    let urls = format!("{nobody},{}", cluster.nodes[0].url());
    let mut node = Node::new("n2", cluster.folder()).with_args(&["--join", &urls]).with_args(STABLE_TIMEOUTS);
    node.start();
    wait_for_log(&mut node, "connection refused at").await;
    assert!(node.log().contains(&nobody), "{}", node.log());
    // A node that is waiting to join can be stopped.
    node.terminate().await;
    node.start();
    cluster.nodes[0].restart().await;
    node.ready().await;
    assert_eq!(members(&cluster).await.len(), 2);
}

/// Regression test: the node kept running, and reported that a leader would be elected.
#[tokio::test(flavor = "multi_thread")]
async fn removed_learner_exits() {
    let cluster = Cluster::start_stable(1).await;
    let url = cluster.nodes[0].url();
    let mut learner = Node::new("n2", cluster.folder())
        .with_args(&["--join", &url, "--learner"])
        .with_args(STABLE_TIMEOUTS);
    learner.restart().await;
    assert_eq!(coracle(&url, "cluster remove n2").0, Some(0));
    assert!(learner.wait_for_exit(wait::TIMEOUT).await.success(), "{}", learner.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_join_url_is_explained() {
    let cluster = Cluster::start_stable(1).await;
    let peers = format!("http://{}", cluster.nodes[0].peer_address());
    let mut node = Node::new("n2", cluster.folder()).with_args(&["--join", &peers]);
    assert!(node.expect_start_failure().await.contains("peer port"));
    node.clear_arguments();
    node.add_args(&["--join", &format!("http://localhost:{}", node.listen)]);
    assert!(node.expect_start_failure().await.contains("points to the joining node itself"));
    assert_eq!(members(&cluster).await.len(), 1);

    // Simulate a node that was first run standalone.
    node.clear_arguments();
    node.restart().await;
    node.terminate().await;
    node.add_args(&["--join", &cluster.nodes[0].url()]);
    assert!(node.expect_start_failure().await.contains("holds its own cluster"));
    fs::remove_dir_all(node.data()).expect("ours");
    node.restart().await;
}

/// The proxy first has no backend, and then routes only by host name.
#[tokio::test(flavor = "multi_thread")]
async fn node_joins_through_a_sidecar_proxy() {
    let cluster = Cluster::start_stable(1).await;
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://localhost:{}", proxy.local_addr().unwrap().port());
    let backend = cluster.nodes[0].address();
    tokio::spawn(async move {
        for connection in 0..=u32::MAX {
            let mut near = proxy.accept().await.unwrap().0;
            let mut head = Vec::with_capacity(4096);
            near.read_buf(&mut head).await.unwrap();
            if connection < 3 {
                continue;
            }
            if String::from_utf8_lossy(&head).contains("host: localhost") {
                let mut far = TcpStream::connect(&backend).await.unwrap();
                far.write_all(&head).await.unwrap();
                drop(tokio::io::copy_bidirectional(&mut near, &mut far).await);
            } else {
                near.write_all(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n").await.unwrap();
            }
        }
    });
    Node::new("n2", cluster.folder()).with_args(&["--join", &url]).with_args(STABLE_TIMEOUTS).restart().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_with_peer_port_zero_advertise_the_ports_that_they_get() {
    let mut cluster = Cluster::prepare(1);
    let joining = Node::new("n2", cluster.folder()).with_args(&["--join", &cluster.nodes[0].url()]);
    cluster.nodes.push(joining);
    // Each node gets another port when it restarts.
    for _ in 0..2 {
        for node in &mut cluster.nodes {
            node.peer = 0;
            node.kill9();
            node.restart().await;
        }
    }
    assert!(members(&cluster).await.iter().all(|it| !it["peer"].as_str().unwrap().ends_with(":0")));
}

/// A child process that is killed on drop.
struct Process(std::process::Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts a node without `--name`.
fn nameless(data: &Path, join: Option<&str>) -> (Process, HttpClient) {
    let listen = ports::reserve();
    let peers = ports::reserve();
    let mut command = std::process::Command::new(program::path());
    command.arg("serve").arg("--data").arg(data).args(STABLE_TIMEOUTS);
    command.args(["--listen", &format!("127.0.0.1:{listen}")]);
    command.args(["--peer-listen", &format!("127.0.0.1:{peers}")]);
    if let Some(join) = join {
        command.args(["--join", join]);
    }
    let process = Process(command.spawn().expect("it runs"));
    (process, HttpClient::new(&format!("http://127.0.0.1:{listen}")))
}

async fn name(http: &HttpClient) -> String {
    wait::until("it is a member", || async {
        let status = http.get("/v1/cluster").send().await?.json();
        anyhow::ensure!(status["leader"].is_string() && status["role"] == "voter", "{status}");
        Ok::<_, anyhow::Error>(status["name"].as_str().unwrap_or_default().to_owned())
    })
    .await
}

/// A node without a name is assigned one, even when several join at once, and keeps it wherever it is started.
#[tokio::test(flavor = "multi_thread")]
async fn new_members_take_the_first_free_names() {
    let cluster = Cluster::start_stable(1).await;
    let data = ["a", "b"].map(|name| cluster.folder().join(name));
    let url = cluster.nodes[0].url();
    let nodes = data.each_ref().map(|data| nameless(data, Some(&url)));
    let names = [name(&nodes[0].1).await, name(&nodes[1].1).await];
    let mut sorted = names.clone();
    sorted.sort();
    assert_eq!(sorted, ["n2", "n3"]);
    drop(nodes);
    let again = data.each_ref().map(|data| nameless(data, None));
    assert_eq!([name(&again[0].1).await, name(&again[1].1).await], names);
}

fn coracle(url: &str, line: &str) -> (Option<i32>, String) {
    let output = std::process::Command::new(program::path())
        .args(line.split(' '))
        .env("CORACLE_URL", url)
        .output()
        .expect("the program starts");
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    (output.status.code(), format!("{out}{err}"))
}

/// Runs `cluster replace` for a live member, then for a dead one. The joining node takes its place and becomes a voter.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow tier: waits for real deadlines"]
async fn a_dead_member_is_replaced_by_one_command() {
    let mut cluster = Cluster::start_stable(3).await;
    let gone = cluster.follower().await;
    let url = cluster.nodes[(gone + 1) % 3].url();
    let name = cluster.nodes[gone].name.clone();
    let (code, output) = coracle(&url, &format!("cluster replace {name}"));
    assert_eq!(code, Some(4), "{output}");
    assert!(output.contains("it is still running"), "{output}");

    cluster.nodes[gone].kill9();
    // The new node has the dead member's name, and waits until that member is replaced.
    let folder = cluster.folder().join("new");
    let mut new = Node::new(&name, &folder).with_args(&["--join", &url]).with_args(STABLE_TIMEOUTS);
    new.start();
    wait_for_log(&mut new, "cluster replace").await;
    let line = format!("cluster replace {name} -o json");
    // With the raised election timeout, the leader notices the failure later than the command waits for it.
    let (code, output) = wait::within("the member is reported as down", 2 * wait::TIMEOUT, || async {
        let url = url.clone();
        let line = line.clone();
        let (code, output) =
            tokio::task::spawn_blocking(move || coracle(&url, &line)).await.expect("no panic");
        let is_too_early = code == Some(4) && output.contains("run this command again");
        if is_too_early { Err(output) } else { Ok((code, output)) }
    })
    .await;
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("\"role\": \"voter\""), "{output}");
    new.ready().await;
    cluster.nodes[gone] = new;
    let http = cluster.nodes[gone].http();
    let members = http.get("/v1/members").expect(200).await.json();
    let voters = members["items"].as_array().into_iter().flatten().filter(|member| member["role"] == "voter");
    assert_eq!(voters.count(), 3, "{members}");
}

/// A member admitted by `cluster join` can be started, and repeating the command returns the same member.
#[tokio::test(flavor = "multi_thread")]
async fn previously_admitted_member_can_start() {
    let cluster = Cluster::start_stable(1).await;
    let url = cluster.nodes[0].url();
    let mut node = Node::new("n2", cluster.folder()).with_args(&["--join", &url]).with_args(STABLE_TIMEOUTS);
    let peer = node.peer_address();
    let client = node.url();
    let (code, output) =
        coracle(&url, &format!("cluster join n2 --peer {peer} --client-url {client} -o table"));
    assert_eq!(code, Some(0), "{output}");
    assert!(
        output.contains(&format!("coracle serve --join {url} --name n2 --listen {}", node.address())),
        "{output}"
    );
    node.restart().await;
    assert_eq!(members(&cluster).await.len(), 2);
}

/// Guards apply to membership changes too, and a retry has no second effect.
#[tokio::test(flavor = "multi_thread")]
async fn membership_changes_are_guarded_and_idempotent() {
    let cluster = Cluster::start_stable(1).await;
    let http = cluster.nodes[0].http();
    let admit =
        || http.post("/v1/members", r#"{"name":"n2","peer":"127.0.0.1:9"}"#).header("idempotency-key", "k1");
    let first = admit().expect(201).await;
    let again = admit().expect(201).await;
    assert_eq!((again.string("id"), again.header("idempotency-replayed")), (first.string("id"), "true"));
    let path = format!("/v1/members/{}", first.string("id"));
    http.delete(&path).header("if-held", "locks/nobody; token=1").expect_error(412, "fence_stale").await;
    http.delete(&path).header("idempotency-key", "k2").expect(200).await;
    http.delete(&path).header("idempotency-key", "k2").expect(200).await;
    http.delete(&path).expect_error(404, "member_not_found").await;
}

/// One node's response is never mistaken for the health of another.
#[tokio::test(flavor = "multi_thread")]
async fn dead_member_is_unhealthy_when_another_node_has_its_address() {
    let mut cluster = Cluster::prepare(3);
    let first = cluster.nodes[0].url();
    cluster.nodes[2].add_args(&["--advertise-url", &first]);
    for node in &mut cluster.nodes {
        node.add_args(STABLE_TIMEOUTS);
        node.start();
    }
    cluster.ready().await;
    wait::until("n3 has announced its URL", || async {
        let members = members(&cluster).await;
        anyhow::ensure!(members.iter().all(|member| member["client_url"] != ""), "{members:?}");
        anyhow::Ok(())
    })
    .await;
    cluster.nodes[2].kill9();
    let (code, output) = coracle(&first, "cluster health -o table");
    assert_eq!(code, Some(5), "{output}");
    assert!(output.contains("reaches member n1 instead"), "{output}");
}
