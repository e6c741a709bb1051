//! Tests the reloading of the client ports' TLS files while a node runs.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use coracle_test_support::ports;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::certificates::{TestCa, TestCertificate};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::{FrameReader, HttpClient};
use coracle_tests::node::Node;
use rustix::process::Signal;

use super::{RELOADED, causes, flag, install, wait_for_log};

const KEPT: &str = "the old ones stay in use";

/// One node that requires client certificates, with its files laid out as Kubernetes mounts them.
struct Scene {
    cluster: Cluster,
    ca: TestCa,
    /// The client port and the additional port.
    ports: [u16; 2],
    probes: HttpClient,
}

impl Scene {
    async fn start() -> Self {
        let mut cluster = Cluster::prepare(1);
        let folder = cluster.folder().to_owned();
        let ca = TestCa::new(&cluster.folder().join("ca"), "ours");
        mount(&folder, "first", &ca.issue("node"), &ca);
        let node = &mut cluster.nodes[0];
        for name in ["tls-cert", "tls-key", "tls-client-ca", "tls-client-crl"] {
            symlink(format!("..data/{name}"), folder.join(name)).unwrap();
            node.add_args(&[flag(name, &folder.join(name))]);
        }
        let further = ports::reserve();
        let probes = ports::reserve();
        node.add_args(&[format!("--etcd-listen={further}"), format!("--metrics-listen={probes}")]);
        node.add_args(&["--tls-client-auth=required"]);
        let probes = HttpClient::new(&format!("http://127.0.0.1:{probes}"));
        node.set_http(probes.clone());
        node.restart().await;
        Self { ports: [node.listen, further], cluster, ca, probes }
    }

    fn node(&self) -> &Node {
        &self.cluster.nodes[0]
    }

    fn file(&self, name: &str) -> PathBuf {
        self.cluster.folder().join("..data").join(name)
    }

    /// Returns whether a new connection is accepted. Both ports must agree.
    async fn admits(&self, believing: &TestCa, presented: &TestCertificate) -> bool {
        let mut admitted = Vec::new();
        for port in self.ports {
            let reply = client(port, believing, presented).get("/livez").timeout(TIMEOUT).send().await;
            admitted.push(reply.is_ok_and(|reply| reply.status == 200));
        }
        assert_eq!(admitted[0], admitted[1]);
        admitted[0]
    }

    async fn shows(&self, sample: &str) {
        let metrics = self.probes.get("/metrics").expect(200).await.text();
        assert!(
            metrics.lines().any(|line| line.strip_prefix("coracle_") == Some(sample)),
            "{sample}: {metrics}"
        );
    }
}

/// Writes all files to a new directory, and switches one symbolic link to it.
fn mount(folder: &Path, version: &str, own: &TestCertificate, ca: &TestCa) {
    fs::create_dir(folder.join(version)).unwrap();
    let files = [
        ("tls-cert", &own.certificate),
        ("tls-key", &own.key),
        ("tls-client-ca", &ca.file()),
        ("tls-client-crl", &ca.revoke(&[])),
    ];
    for (name, source) in files {
        fs::copy(source, folder.join(version).join(name)).unwrap();
    }
    symlink(version, folder.join("..new")).unwrap();
    fs::rename(folder.join("..new"), folder.join("..data")).unwrap();
}

fn client(port: u16, believing: &TestCa, presented: &TestCertificate) -> HttpClient {
    client_with(port, believing, presented, |builder| builder)
}

fn client_with(
    port: u16,
    believing: &TestCa,
    presented: &TestCertificate,
    more: fn(reqwest::ClientBuilder) -> reqwest::ClientBuilder,
) -> HttpClient {
    let root = reqwest::Certificate::from_pem(&fs::read(believing.file()).unwrap()).unwrap();
    let presented = reqwest::Identity::from_pem(&presented.pem()).unwrap();
    HttpClient::with(&format!("https://127.0.0.1:{port}"), |builder| {
        more(builder).identity(presented).tls_certs_only([root])
    })
}

async fn watch(http: &HttpClient) -> FrameReader {
    let mut frames = http.watch("/v1/kv?prefix=a&watch=true").await;
    frames.until("synced", TIMEOUT).await;
    frames
}

#[tokio::test(flavor = "multi_thread")]
async fn symlink_swap_reloads_all_files_without_closing_connections() {
    let fixture = Scene::start().await;
    let folder = fixture.cluster.folder();
    let old = &fixture.ca;
    let [new, foreign] = ["new", "foreign"].map(|name| TestCa::new(&folder.join(name), "ours"));
    let ann = old.issue("ann");
    let bob = new.issue("bob");
    let mut frames = watch(&client(fixture.ports[0], old, &ann)).await;
    assert!(fixture.admits(old, &ann).await);
    assert!(!fixture.admits(old, &bob).await);

    causes(fixture.node(), &["for clients", RELOADED], || mount(folder, "second", &new.issue("node"), &new))
        .await;
    assert!(fixture.admits(&new, &bob).await);
    assert!(!fixture.admits(old, &bob).await);
    for refused in [ann, new.issue_expired("late"), foreign.issue("eve")] {
        assert!(!fixture.admits(&new, &refused).await, "{refused:?}");
    }
    client(fixture.ports[0], &new, &bob).put("/v1/kv/a", "x").expect(201).await;
    frames.until("change", TIMEOUT).await;

    causes(fixture.node(), &[RELOADED], || fixture.node().signal(Signal::HUP)).await;
    client(fixture.ports[0], &new, &bob).put("/v1/kv/a", "y").expect(200).await;
    frames.until("change", TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_files_raise_an_alarm_and_keep_the_old_credentials() {
    let fixture = Scene::start().await;
    let node = fixture.node();
    let ca = &fixture.ca;
    let other = TestCa::new(&fixture.cluster.folder().join("other"), "ours");
    let ann = ca.issue("ann");
    let expired = ca.issue_expired("expired");
    let next = other.issue_until("next", 2090);
    let read = |file: &Path| fs::read(file).unwrap();
    let end = "certificate_expiry_timestamp_seconds{setting=\"tls_cert\"}";

    for (name, bytes, why) in [
        ("tls-client-ca", Some(read(&ca.file())[..200].to_vec()), "complete, unencrypted PEM or DER"),
        ("tls-client-crl", Some(read(&other.revoke(&[]))), "not signed by a trusted CA"),
        ("tls-key", None, "No such file"),
    ] {
        let file = fixture.file(name);
        let before = read(&fixture.file(name));
        let damage =
            || bytes.map_or_else(|| fs::remove_file(&file), |bytes| fs::write(&file, bytes)).unwrap();
        causes(node, &[KEPT, why, name], damage).await;
        fixture.shows("credentials_refused{port=\"clients\"} 1").await;
        assert!(fixture.admits(ca, &ann).await);
        causes(node, &[RELOADED], || fs::write(&file, before).unwrap()).await;
        fixture.shows("credentials_refused{port=\"clients\"} 0").await;
    }

    // Overwrite the files in place, with a long delay between them.
    let write = |name, source: &Path| fs::write(fixture.file(name), read(source)).unwrap();
    causes(node, &[KEPT, "does not match the private key"], || write("tls-key", &expired.key)).await;
    causes(node, &[KEPT, "has expired"], || write("tls-cert", &expired.certificate)).await;
    causes(node, &[KEPT, "has expired"], || node.signal(Signal::HUP)).await;
    assert!(fixture.admits(ca, &ann).await);
    causes(node, &[RELOADED], || {
        write("tls-cert", &next.certificate);
        write("tls-key", &next.key);
    })
    .await;
    assert!(fixture.admits(&other, &ann).await);
    fixture.shows(&format!("{end} 3786912000")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_connections_of_a_revoked_certificate_end() {
    let fixture = Scene::start().await;
    let node = fixture.node();
    let ca = &fixture.ca;
    let ann = ca.issue("ann");
    let bob = ca.issue("bob");
    let versions: [fn(reqwest::ClientBuilder) -> reqwest::ClientBuilder; 2] =
        [|it| it.http1_only().tls_version_max(reqwest::tls::Version::TLS_1_2), |it| it];
    let anns = [0, 1].map(|index| client_with(fixture.ports[index], ca, &ann, versions[index]));
    let mut ended = [watch(&anns[0]).await, watch(&anns[1]).await];
    let mut staying = watch(&client(fixture.ports[0], ca, &bob)).await;

    // A revocation list applies even if its next update is overdue.
    let list = ca.revoke_until(2001, &[&ann]);
    causes(node, &[RELOADED], || install(&fixture.file("tls-client-crl"), &[&list])).await;
    for frames in &mut ended {
        let end = async { while frames.line_within(TIMEOUT).await.is_some() {} };
        tokio::time::timeout(TIMEOUT, end).await.expect("the stream ends");
    }
    // These clients would resume their TLS sessions if the node allowed it.
    for http in &anns {
        assert!(http.get("/livez").send().await.is_err());
    }
    assert!(!fixture.admits(ca, &ann).await);
    assert!(fixture.admits(ca, &bob).await);
    client(fixture.ports[0], ca, &bob).put("/v1/kv/a", "x").expect(201).await;
    staying.until("change", TIMEOUT).await;
    wait_for_log(node, 0, &["rejected a connection to the client port", "is revoked"]).await;
    wait_for_log(node, 0, &["a revocation list was due for replacement at 2001"]).await;
    fixture.shows("crl_next_update_timestamp_seconds{setting=\"tls_client_crl\"} 978307200").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_from_a_pipe_is_read_once() {
    let mut cluster = Cluster::prepare(1);
    let ca = TestCa::new(&cluster.folder().join("ca"), "ours");
    let own = ca.issue("node");
    let pipe = cluster.folder().join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let node = &mut cluster.nodes[0];
    node.add_args(&[flag("tls-cert", &own.certificate), flag("tls-key", &pipe)]);
    node.set_http(client(node.listen, &ca, &own));
    let key = fs::read(&own.key).unwrap();
    std::thread::spawn(move || fs::write(pipe, key));
    node.restart().await;
    wait_for_log(node, 0, &["will not be reloaded"]).await;
    causes(node, &["SIGHUP"], || node.signal(Signal::HUP)).await;
    let http = client(node.listen, &ca, &own);
    wait::until("an answer", || http.get("/livez").send()).await;
    node.terminate().await;
    assert!(!node.log().contains(KEPT));
}
