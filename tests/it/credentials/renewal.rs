//! Tests the reloading of the client ports' TLS files while a node runs.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use coracle_tests::certificates::{Authority, Identity};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::{Frames, Http};
use coracle_tests::node::Node;
use coracle_tests::ports;
use coracle_tests::wait::{self, PATIENCE};
use rustix::process::Signal;

use super::{READ_ANEW, causes, flag, install, says};

const KEPT: &str = "the old ones stay in use";

/// One node that requires certificates, with its files as Kubernetes lays them out.
struct Scene {
    cluster: Cluster,
    ca: Authority,
    /// For clients, and the further one.
    ports: [u16; 2],
    probes: Http,
}

impl Scene {
    async fn start() -> Self {
        let mut cluster = Cluster::prepare(1);
        let (folder, ca) =
            (cluster.folder().to_owned(), Authority::new(&cluster.folder().join("ca"), "ours"));
        mount(&folder, "first", &ca.issue("node"), &ca);
        let node = &mut cluster.nodes[0];
        for name in ["tls-cert", "tls-key", "tls-client-ca", "tls-client-crl"] {
            symlink(format!("..data/{name}"), folder.join(name)).unwrap();
            node.add(&[flag(name, &folder.join(name))]);
        }
        let (further, probes) = (ports::reserve(), ports::reserve());
        node.add(&[format!("--etcd-listen={further}"), format!("--metrics-listen={probes}")]);
        node.add(&["--tls-client-auth=required"]);
        let probes = Http::new(&format!("http://127.0.0.1:{probes}"));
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
    async fn admits(&self, believing: &Authority, shown: &Identity) -> bool {
        let mut admitted = Vec::new();
        for port in self.ports {
            let reply = client(port, believing, shown).get("/livez").patience(PATIENCE).send().await;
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
fn mount(folder: &Path, version: &str, own: &Identity, ca: &Authority) {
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

fn client(port: u16, believing: &Authority, shown: &Identity) -> Http {
    client_with(port, believing, shown, |builder| builder)
}

fn client_with(
    port: u16,
    believing: &Authority,
    shown: &Identity,
    more: fn(reqwest::ClientBuilder) -> reqwest::ClientBuilder,
) -> Http {
    let root = reqwest::Certificate::from_pem(&fs::read(believing.file()).unwrap()).unwrap();
    let shown = reqwest::Identity::from_pem(&shown.pem()).unwrap();
    Http::with(&format!("https://127.0.0.1:{port}"), |builder| {
        more(builder).identity(shown).tls_certs_only([root])
    })
}

async fn watch(http: &Http) -> Frames {
    let mut frames = http.watch("/v1/kv?prefix=a&watch=true").await;
    frames.until("synced", PATIENCE).await;
    frames
}

#[tokio::test(flavor = "multi_thread")]
async fn all_is_replaced_by_one_link_and_no_connection_ends() {
    let scene = Scene::start().await;
    let (folder, old) = (scene.cluster.folder(), &scene.ca);
    let [new, foreign] = ["new", "foreign"].map(|name| Authority::new(&folder.join(name), "ours"));
    let (ann, bob) = (old.issue("ann"), new.issue("bob"));
    let mut frames = watch(&client(scene.ports[0], old, &ann)).await;
    assert!(scene.admits(old, &ann).await && !scene.admits(old, &bob).await);

    causes(scene.node(), &["for clients", READ_ANEW], || mount(folder, "second", &new.issue("node"), &new))
        .await;
    assert!(scene.admits(&new, &bob).await && !scene.admits(old, &bob).await);
    for refused in [ann, new.issue_expired("late"), foreign.issue("eve")] {
        assert!(!scene.admits(&new, &refused).await, "{refused:?}");
    }
    client(scene.ports[0], &new, &bob).put("/v1/kv/a", "x").expect(201).await;
    frames.until("change", PATIENCE).await;

    causes(scene.node(), &[READ_ANEW], || scene.node().signal(Signal::HUP)).await;
    client(scene.ports[0], &new, &bob).put("/v1/kv/a", "y").expect(200).await;
    frames.until("change", PATIENCE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_does_not_fit_is_an_alarm_and_changes_nothing() {
    let scene = Scene::start().await;
    let (node, ca) = (scene.node(), &scene.ca);
    let other = Authority::new(&scene.cluster.folder().join("other"), "ours");
    let (ann, expired, next) =
        (ca.issue("ann"), ca.issue_expired("expired"), other.issue_until("next", 2090));
    let read = |file: &Path| fs::read(file).unwrap();
    let end = "certificate_expiry_timestamp_seconds{setting=\"tls_cert\"}";

    for (name, bytes, why) in [
        ("tls-client-ca", Some(read(&ca.file())[..200].to_vec()), "truncated"),
        ("tls-client-crl", Some(read(&other.revoke(&[]))), "none of the trusted authorities"),
        ("tls-key", None, "No such file"),
    ] {
        let (file, before) = (scene.file(name), read(&scene.file(name)));
        let damage =
            || bytes.map_or_else(|| fs::remove_file(&file), |bytes| fs::write(&file, bytes)).unwrap();
        causes(node, &[KEPT, why, name], damage).await;
        scene.shows("credentials_refused{port=\"clients\"} 1").await;
        assert!(scene.admits(ca, &ann).await);
        causes(node, &[READ_ANEW], || fs::write(&file, before).unwrap()).await;
        scene.shows("credentials_refused{port=\"clients\"} 0").await;
    }

    // In place, and one long after the other.
    let write = |name, source: &Path| fs::write(scene.file(name), read(source)).unwrap();
    causes(node, &[KEPT, "does not match the private key"], || write("tls-key", &expired.key)).await;
    causes(node, &[KEPT, "has expired"], || write("tls-cert", &expired.certificate)).await;
    causes(node, &[KEPT, "has expired"], || node.signal(Signal::HUP)).await;
    assert!(scene.admits(ca, &ann).await);
    causes(node, &[READ_ANEW], || {
        write("tls-cert", &next.certificate);
        write("tls-key", &next.key);
    })
    .await;
    assert!(scene.admits(&other, &ann).await);
    scene.shows(&format!("{end} 3786912000")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_connections_of_a_revoked_certificate_end() {
    let scene = Scene::start().await;
    let (node, ca) = (scene.node(), &scene.ca);
    let (ann, bob) = (ca.issue("ann"), ca.issue("bob"));
    let versions: [fn(reqwest::ClientBuilder) -> reqwest::ClientBuilder; 2] =
        [|it| it.http1_only().tls_version_max(reqwest::tls::Version::TLS_1_2), |it| it];
    let anns = [0, 1].map(|index| client_with(scene.ports[index], ca, &ann, versions[index]));
    let mut ended = [watch(&anns[0]).await, watch(&anns[1]).await];
    let mut staying = watch(&client(scene.ports[0], ca, &bob)).await;

    // A list that is past its next update counts all the same.
    let list = ca.revoke_until(2001, &[&ann]);
    causes(node, &[READ_ANEW], || install(&scene.file("tls-client-crl"), &[&list])).await;
    for frames in &mut ended {
        let end = async { while frames.line_within(PATIENCE).await.is_some() {} };
        tokio::time::timeout(PATIENCE, end).await.expect("the stream ends");
    }
    // These would resume their sessions if they could.
    for http in &anns {
        assert!(http.get("/livez").send().await.is_err());
    }
    assert!(!scene.admits(ca, &ann).await && scene.admits(ca, &bob).await);
    client(scene.ports[0], ca, &bob).put("/v1/kv/a", "x").expect(201).await;
    staying.until("change", PATIENCE).await;
    says(node, 0, &["rejected a connection to the client port", "is revoked"]).await;
    says(node, 0, &["a revocation list was due for replacement at 2001"]).await;
    scene.shows("crl_next_update_timestamp_seconds{setting=\"tls_client_crl\"} 978307200").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_from_a_pipe_is_read_once() {
    let mut cluster = Cluster::prepare(1);
    let ca = Authority::new(&cluster.folder().join("ca"), "ours");
    let (own, pipe) = (ca.issue("node"), cluster.folder().join("pipe"));
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let node = &mut cluster.nodes[0];
    node.add(&[flag("tls-cert", &own.certificate), flag("tls-key", &pipe)]);
    node.set_http(client(node.listen, &ca, &own));
    let key = fs::read(&own.key).unwrap();
    std::thread::spawn(move || fs::write(pipe, key));
    node.restart().await;
    says(node, 0, &["will not be reloaded"]).await;
    causes(node, &["SIGHUP"], || node.signal(Signal::HUP)).await;
    let http = client(node.listen, &ca, &own);
    wait::until("an answer", PATIENCE, || http.get("/livez").send()).await;
    node.terminate().await;
    assert!(!node.log().contains(KEPT));
}
