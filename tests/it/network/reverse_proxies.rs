//! Tests the manual's configurations of nginx and `HAProxy`. Only their addresses and file names are replaced.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use coracle_test_support::ports;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::certificates::TestCa;
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use coracle_tests::program::installed;
use futures::FutureExt;
use tokio::process::{Child, Command};

use super::{Protocol, becomes};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operations/reverse-proxy.md");

#[tokio::test(flavor = "multi_thread")]
async fn nginx_works_as_the_manual_configures_it() {
    check("nginx").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn haproxy_works_as_the_manual_configures_it() {
    check("haproxy").await;
}

async fn check(name: &str) {
    let Some(program) = installed(name) else { return };
    let mut cluster = Cluster::start(3).await;
    let proxy = Proxy::start(name, &program, &cluster);
    for (number, http) in proxy.both_http_versions().iter().enumerate() {
        becomes(http, "/readyz", 200).await;
        names_values_and_streams_pass_unchanged(http, &format!("key-{number}")).await;
        a_client_that_left_is_granted_nothing(&cluster, http, &format!("object-{number}")).await;
    }
    a_rolling_restart_leaves_a_node_in_use(&mut cluster, &proxy).await;
}

struct Proxy {
    /// The host, the port and the path prefix.
    address: String,
    protocol: Protocol,
    _process: Child,
}

impl Proxy {
    fn start(name: &str, program: &Path, cluster: &Cluster) -> Self {
        let folder = cluster.folder().join("proxy");
        let authority = TestCa::new(&folder, "ours");
        let identity = authority.issue("proxy");
        let pem = [identity.certificate, identity.key].map(|file| fs::read_to_string(file).unwrap());
        fs::write(folder.join("both.pem"), pem.concat()).unwrap();

        let address = format!("127.0.0.1:{}", ports::reserve());
        let page = fs::read_to_string(PAGE).unwrap();
        let (_, block) = page.split_once(&format!("```{name}\n")).unwrap();
        let (block, _) = block.split_once("```").unwrap();
        let mut configuration = block
            .replace("listen 443", &format!("listen {address}"))
            .replace("bind :443", &format!("bind {address}"))
            .replace(&format!("/etc/{name}/ops.example.pem"), "both.pem")
            .replace(&format!("/etc/{name}/ops.example.key"), "both.pem");
        for (number, node) in (1..).zip(&cluster.nodes) {
            configuration = configuration.replace(&format!("10.0.0.{number}:7070"), &node.address());
        }

        let mut command = Command::new(program);
        if name == "nginx" {
            let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
                .map(|it| format!("{it}_temp_path temp;"))
                .concat();
            configuration = format!(
                "daemon off; master_process off; pid nginx.pid; events {{}}
                 http {{ access_log off; {temporary} {configuration} }}"
            );
            command.args(["-e", "stderr", "-p", ".", "-c"]);
        } else {
            command.args(["-db", "-f"]);
        }
        fs::write(folder.join("proxy.conf"), configuration).unwrap();
        let log = fs::File::create(folder.join("proxy.log")).unwrap();
        command.arg("proxy.conf").current_dir(&folder).stdin(Stdio::null()).stderr(log).kill_on_drop(true);
        Self {
            address: format!("{address}/coracle"),
            protocol: Protocol::Http2OverTls(Box::new(authority)),
            _process: command.spawn().unwrap(),
        }
    }

    fn both_http_versions(&self) -> [HttpClient; 2] {
        let Protocol::Http2OverTls(authority) = &self.protocol else { unreachable!() };
        let root = reqwest::Certificate::from_pem(&fs::read(authority.file()).unwrap()).unwrap();
        let url = format!("https://{}", self.address);
        let http1 = HttpClient::with(&url, |builder| builder.tls_certs_only([root]).http1_only());
        [http1, self.protocol.http(&self.address)]
    }
}

async fn names_values_and_streams_pass_unchanged(http: &HttpClient, key: &str) {
    let path = format!("/v1/kv/a//{key}");
    let mut frames = http.watch(&format!("{path}?watch=true")).await;
    frames.until("synced", TIMEOUT).await;
    http.put(&path, "small").expect(201).await;
    assert_eq!(frames.until("change", TIMEOUT).await["events"][0]["key"], format!("a//{key}"));

    let largest = "v".repeat(1 << 20);
    http.put(&format!("/v1/kv/{key}"), largest.clone()).expect(201).await;
    assert!(http.get(&format!("/v1/kv/{key}")).expect(200).await.text() == largest);

    http.post(&format!("/v1/locks/a%2F{key}/acquire?ttl=1m"), "").expect(200).await;
    assert_eq!(
        http.get(&format!("/v1/locks/a%2F{key}")).expect(200).await.string("name"),
        format!("a/{key}")
    );
}

async fn a_client_that_left_is_granted_nothing(cluster: &Cluster, http: &HttpClient, name: &str) {
    let lock = format!("/v1/locks/{name}");
    let queue = format!("/v1/queues/{name}");
    let holder = http.post(&format!("{lock}/acquire?ttl=5m"), "").expect(200).await.string("session");
    for path in [format!("{lock}/acquire?ttl=5m&wait=5m"), format!("{queue}/receive?wait=5m&ack=true")] {
        tokio::select! {
            reply = http.post(&path, "").timeout(Duration::from_mins(5)).send() => panic!("{path}: {reply:?}"),
            () = requests_wait(cluster, 1) => {}
        }
        requests_wait(cluster, 0).await;
    }
    http.post(&format!("{lock}/release?session={holder}"), "").expect(200).await;
    // The withdrawal is a write, which may still be under way.
    http.post(&format!("{lock}/acquire?ttl=1m&wait=5s"), "").expect(200).await;
    http.post(&format!("{queue}/messages"), "job").expect(201).await;
    let received = http.post(&format!("{queue}/receive?wait=5s"), "").expect(200).await;
    assert!(received.text().contains("job"), "{received:?}");
}

async fn requests_wait(cluster: &Cluster, expected: u64) {
    wait::until(&format!("{expected} requests wait"), || async {
        let mut waiting = 0;
        for node in &cluster.nodes {
            waiting += node.metric("parked_requests").await;
        }
        anyhow::ensure!(waiting == expected, "{waiting}");
        Ok(())
    })
    .await;
}

/// The proxy meets each node while it is down, and must use it again before the last one stops.
async fn a_rolling_restart_leaves_a_node_in_use(cluster: &mut Cluster, proxy: &Proxy) {
    let client = proxy.protocol.client(&proxy.address);
    let guard = client.lock("held").ttl(Duration::from_secs(10)).acquire().await.unwrap();
    let http = proxy.protocol.http(&proxy.address);
    for node in &mut cluster.nodes {
        node.terminate().await;
        for _ in 0..6 {
            http.get("/v1/locks/held").expect(200).await;
        }
        node.restart().await;
    }
    assert!(guard.lost().now_or_never().is_none());
    guard.release().await.unwrap();
}
