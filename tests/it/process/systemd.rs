//! Tests a node's notifications to a service manager, through a socket like systemd's.

use std::os::unix::net::UnixDatagram;
use std::process::{Command, Stdio};

use coracle_test_support::ports;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::cluster::Cluster;
use coracle_tests::node::Node;
use coracle_tests::program;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

const READY: &str = "READY=1\n";
const MORE_TIME: &str = "EXTEND_TIMEOUT_USEC=60000000\n";

struct Systemd {
    socket: UnixDatagram,
    name: String,
    heard: Vec<String>,
    _folder: TempDir,
}

impl Systemd {
    fn new() -> Self {
        let folder = TempDir::new().unwrap();
        let name = folder.path().join("notify").display().to_string();
        Self { socket: UnixDatagram::bind(&name).unwrap(), name, heard: Vec::new(), _folder: folder }
    }

    fn start(&mut self, node: &mut Node) {
        self.heard.clear();
        node.set_variable("NOTIFY_SOCKET", &self.name);
        node.start();
    }

    /// Waits for the next message that contains `words`.
    fn hears(&mut self, words: &str) -> String {
        self.socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let end = std::time::Instant::now() + TIMEOUT;
        let mut bytes = [0; 4096];
        loop {
            let length = match self.socket.recv(&mut bytes) {
                Ok(length) if std::time::Instant::now() < end => length,
                _ => panic!("no {words:?} among {:?}", self.heard),
            };
            let message = String::from_utf8(bytes[..length].to_vec()).unwrap();
            self.heard.push(message.clone());
            if message.contains(words) {
                return message;
            }
        }
    }

    /// Checks that the node repeatedly asks for more time, and has not reported that it is ready.
    fn hears_it_wait(&mut self, status: &str) {
        for _ in 0..3 {
            self.hears(&format!("{MORE_TIME}STATUS={status}"));
        }
        assert!(!self.heard.iter().any(|message| message.contains(READY)), "{:?}", self.heard);
    }
}

fn asked_if_ready(urls: &str, arguments: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(program::path()).args(["ready", "-u", urls]).args(arguments).output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn node_notifies_readiness_and_its_stop_timeout() {
    let mut cluster = Cluster::prepare(1);
    let mut systemd = Systemd::new();
    let node = &mut cluster.nodes[0];
    node.add_args(&["--shutdown-grace", "1h", "--shutdown-delay", "1s"]);
    systemd.start(node);
    assert_eq!(systemd.hears(READY), "READY=1\nSTATUS=leading\n");
    assert_eq!(systemd.heard[0], format!("{MORE_TIME}STATUS=starting\n"));
    node.http().get("/readyz").expect(200).await;
    node.terminate().await;
    assert_eq!(systemd.hears("STOPPING"), "STOPPING=1\nEXTEND_TIMEOUT_USEC=3661000000\nSTATUS=stopping\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn first_initial_member_is_ready_alone_but_restarted_member_needs_a_majority() {
    let mut cluster = Cluster::prepare(3);
    let mut systemd = Systemd::new();
    systemd.start(&mut cluster.nodes[0]);
    assert!(systemd.hears(READY).contains("STATUS=waiting to bootstrap"), "{:?}", systemd.heard);
    cluster.nodes[1..].iter_mut().for_each(Node::start);
    cluster.ready().await;
    cluster.nodes[1..].iter_mut().for_each(Node::kill9);
    systemd.hears("STATUS=no leader");
    let (code, output) = asked_if_ready(&cluster.nodes[0].url(), &[]);
    assert_eq!(code, Some(5), "{output}");
    // Regression: the cause was truncated at 200 characters, or the command gave up just before the node reported it.
    wait::until("the complete cause is printed", || async {
        let (_, output) = asked_if_ready(&cluster.nodes[0].url(), &[]);
        let is_whole =
            output.contains(&cluster.nodes[2].peer_address()) && output.contains("`coracle recover`");
        anyhow::ensure!(output.contains("not_ready: read failed: no leader") && is_whole, "{output}");
        Ok(())
    })
    .await;

    cluster.nodes[1].restart().await;
    while !["STATUS=leading\n", "STATUS=following n2\n"].contains(&&*systemd.hears("STATUS=")) {}
    let urls: Vec<String> = cluster.nodes.iter().map(Node::url).collect();
    let (code, output) = asked_if_ready(&urls[..2].join(","), &["--timeout", "1m", "-o", "raw"]);
    assert_eq!((code, &*output), (Some(0), "true\n"));
    assert_eq!(asked_if_ready(&urls.join(","), &[]).0, Some(5));

    cluster.nodes[1].kill9();
    systemd.hears("STATUS=no leader");
    cluster.nodes[0].kill9();
    let mut systemd = Systemd::new();
    systemd.start(&mut cluster.nodes[0]);
    systemd.hears_it_wait("no leader");
    cluster.nodes[1].start();
    systemd.hears(READY);
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_node_extends_its_timeout_and_reports_removal() {
    let mut cluster = Cluster::prepare(1);
    let mut systemd = Systemd::new();
    let url = cluster.nodes[0].url();
    let mut newcomer = Node::new("n2", cluster.folder()).with_args(&["--join", &url, "--learner"]);
    systemd.start(&mut newcomer);
    systemd.hears_it_wait("starting");
    cluster.nodes[0].start();
    assert_eq!(systemd.hears(READY), "READY=1\nSTATUS=following n1\n");
    for change in ["promote", "remove"] {
        let done =
            Command::new(program::path()).args(["cluster", change, "n2", "-u", &url]).output().unwrap();
        assert!(done.status.success(), "{done:?}");
    }
    systemd.hears("removed from the cluster");
    assert!(newcomer.wait_for_exit(TIMEOUT).await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_start_reports_its_reason() {
    let mut cluster = Cluster::prepare(1);
    let mut systemd = Systemd::new();
    let _taken = std::net::TcpListener::bind(cluster.nodes[0].address()).unwrap();
    systemd.start(&mut cluster.nodes[0]);
    systemd.hears("STATUS=cannot listen for clients");
    assert!(!systemd.heard.concat().contains(READY));
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn notify_socket_may_be_abstract_or_temporarily_full() {
    use std::os::linux::net::SocketAddrExt;

    let mut cluster = Cluster::prepare(1);
    let mut systemd = Systemd::new();
    let address = std::os::unix::net::SocketAddr::from_abstract_name(&systemd.name).unwrap();
    systemd.socket = UnixDatagram::bind_addr(&address).unwrap();
    systemd.name.insert(0, '@');
    let takes_one = || {
        let other = UnixDatagram::unbound().unwrap();
        other.set_nonblocking(true).and_then(|()| other.send_to_addr(b"other", &address)).is_ok()
    };
    while takes_one() {}
    systemd.start(&mut cluster.nodes[0]);
    cluster.nodes[0].ready().await;
    systemd.hears(READY);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_notify_socket_causes_only_a_warning() {
    let mut cluster = Cluster::prepare(1);
    let absent = cluster.folder().join("absent").display().to_string();
    let node = &mut cluster.nodes[0];
    for (name, cause) in [("notify", "neither an absolute path"), (&absent, "No such file")] {
        node.set_variable("NOTIFY_SOCKET", name);
        node.restart().await;
        node.terminate().await;
        let is_warning = |line: &str| {
            line.contains("cannot reach a service manager at NOTIFY_SOCKET") && line.contains(cause)
        };
        assert!(node.log_since_start().lines().any(is_warning), "{}", node.log_since_start());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_nodes_do_not_notify_the_service_manager() {
    let systemd = Systemd::new();
    let port = ports::reserve_consecutive(2);
    let mut dev = Command::new(program::path())
        .args(["dev", "--ephemeral", "--nodes", "1", "--base-port", &port.to_string()])
        .env("NOTIFY_SOCKET", &systemd.name)
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let (code, output) = asked_if_ready(&format!("http://127.0.0.1:{port}"), &["--timeout", "1m"]);
    kill_process(Pid::from_child(&dev), Signal::TERM).unwrap();
    wait::until_mut("dev ends", async || dev.try_wait().unwrap()).await;
    assert_eq!(code, Some(0), "{output}");
    systemd.socket.set_nonblocking(true).unwrap();
    assert_eq!(systemd.socket.recv(&mut [0; 64]).unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}
