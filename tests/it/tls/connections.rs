//! Tests TLS on both ports with generated CAs, including with curl.

use std::process::Command;
use std::time::Duration;

use coracle_test_support::wait;
use coracle_tests::certificates::{TestCa, TestCertificate};
use coracle_tests::cluster::Cluster;
use coracle_tests::http::HttpClient;
use coracle_tests::node::Node;
use coracle_tests::{program, raw};

fn text(path: &std::path::Path) -> &str {
    path.to_str().expect("a UTF-8 path")
}

/// Returns the flags that enable TLS on the client port.
fn server(identity: &TestCertificate, ca: &TestCa, auth: &str) -> Vec<String> {
    let mut flags = vec!["--tls-cert", text(&identity.certificate), "--tls-key", text(&identity.key)];
    let ca = ca.file();
    if auth != "none" {
        flags.extend(["--tls-client-ca", text(&ca), "--tls-client-auth", auth]);
    }
    flags.into_iter().map(str::to_owned).collect()
}

fn client(port: u16, ca: &TestCa, identity: Option<&TestCertificate>) -> HttpClient {
    let root =
        reqwest::Certificate::from_pem(&std::fs::read(ca.file()).expect("a file")).expect("a certificate");
    HttpClient::with(&format!("https://127.0.0.1:{port}"), |mut builder| {
        if let Some(identity) = identity {
            builder = builder.identity(reqwest::Identity::from_pem(&identity.pem()).expect("an identity"));
        }
        builder.tls_certs_only([root])
    })
}

/// Starts one node with the given `--tls-client-auth` mode.
async fn start(auth: &str) -> (Cluster, TestCa) {
    let mut cluster = Cluster::prepare(1);
    let ca = TestCa::new(&cluster.folder().join("ca"), "ours");
    let user = ca.issue("harness");
    let flags = server(&ca.issue("node"), &ca, auth);
    let node = &mut cluster.nodes[0];
    node.add_args(&flags);
    let http = client(node.listen, &ca, (auth != "none").then_some(&user));
    node.set_http(http);
    node.restart().await;
    (cluster, ca)
}

fn curl(arguments: &[&str]) -> (bool, String) {
    let output =
        Command::new("curl").args(["-sS", "--max-time", "10"]).args(arguments).output().expect("curl");
    let printed =
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    (output.status.success(), printed)
}

#[tokio::test(flavor = "multi_thread")]
async fn curl_connects_with_client_certificates() {
    let (cluster, ca) = start("required").await;
    let user = ca.issue("ann");
    let ca_file = ca.file();
    let url = format!("https://127.0.0.1:{}/v1/kv/color", cluster.nodes[0].listen);
    let certificate =
        ["--cacert", text(&ca_file), "--cert", text(&user.certificate), "--key", text(&user.key)];
    let (good, output) = curl(&[&certificate[..], &["-X", "PUT", "-d", "blue", &url]].concat());
    assert!(good, "{output}");
    assert!(output.contains("\"version\":1"), "{output}");
    for version in ["--http1.1", "--http2"] {
        let (good, output) = curl(&[&certificate[..], &[version, "-w", " %{http_version}", &url]].concat());
        assert!(good, "{version}: {output}");
        assert!(output.starts_with("blue"), "{version}: {output}");
        println!("{version}: {output}");
    }
    for (name, arguments) in [
        ("no certificate", vec!["--cacert", text(&ca_file), &url]),
        ("no trust", vec!["--cert", text(&user.certificate), "--key", text(&user.key), &url]),
    ] {
        let (good, output) = curl(&arguments);
        assert!(!good, "{name}: {output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn curl_speaks_http2_without_tls() {
    let cluster = Cluster::start(1).await;
    let url = format!("{}/livez", cluster.nodes[0].url());
    let output = curl(&["--http2-prior-knowledge", "-w", "%{http_code} %{http_version}", &url]);
    assert_eq!(output, (true, "ok\n200 2".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_or_tls_on_the_wrong_port_leaves_the_node_working() {
    let (secure, _) = start("none").await;
    let plain = Cluster::start(1).await;
    let request = b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let answer = raw::exchange(&secure.nodes[0].address(), request, Duration::from_secs(2)).await;
    assert_eq!(answer.statuses(), [400], "{answer:?}");
    assert!(answer.closed, "{answer:?}");
    let url = format!("https://127.0.0.1:{}/livez", plain.nodes[0].listen);
    let (good, output) = curl(&["-k", &url]);
    assert!(!good, "{output}");
    secure.nodes[0].http().get("/livez").expect(200).await;
    plain.nodes[0].http().get("/livez").expect(200).await;
    // Neither node may have panicked on the mismatched connections.
    assert!(!secure.nodes[0].log().contains("panicked"));
    assert!(!plain.nodes[0].log().contains("panicked"));
}

fn peers(identity: &TestCertificate, ca: &TestCa) -> Vec<String> {
    let ca = ca.file();
    [
        "--peer-tls-cert",
        text(&identity.certificate),
        "--peer-tls-key",
        text(&identity.key),
        "--peer-tls-ca",
        text(&ca),
    ]
    .into_iter()
    .map(str::to_owned)
    .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn peers_trust_only_their_own_ca() {
    let mut cluster = Cluster::prepare(3);
    let ours = TestCa::new(&cluster.folder().join("ca"), "ours");
    let theirs = TestCa::new(&cluster.folder().join("ca"), "theirs");
    for (index, node) in cluster.nodes.iter_mut().enumerate() {
        let flags = peers(&ours.issue(&format!("n{}", index + 1)), &ours);
        node.add_args(&flags);
    }
    for node in &mut cluster.nodes {
        node.start();
    }
    cluster.ready().await;
    for node in &cluster.nodes {
        node.http().put("/v1/kv/a", "x").expect_success().await;
    }
    cluster.converged().await;
    // A node is rejected as a peer if its certificate is from another CA, missing, or expired.
    let node = cluster.follower().await;
    let initial_members: Vec<String> =
        cluster.nodes.iter().map(|node| format!("{}={}", node.name, node.peer_address())).collect();
    let initial_members = ["--initial-cluster".to_owned(), initial_members.join(",")];
    for (name, flags, reason) in [
        ("another authority", peers(&theirs.issue("eve"), &theirs), "not trusted here"),
        (
            "another authority that trusts ours",
            peers(&theirs.issue("eve2"), &ours),
            "rejects our certificate",
        ),
        ("expired", peers(&ours.issue_expired("old"), &ours), "which has expired"),
        ("plain", vec!["--peer-allow-plain".to_owned()], "speaks TLS and this one does not"),
    ] {
        cluster.nodes[node].kill9();
        cluster.nodes[node].clear_arguments();
        cluster.nodes[node].add_args(&initial_members);
        cluster.nodes[node].add_args(&flags);
        let before = cluster.nodes[(node + 1) % 3].http().put("/v1/kv/a", name).expect(200).await.revision();
        cluster.nodes[node].start();
        // This takes as long as three elections. The node must not receive the writes that it missed.
        wait_for_log(&cluster.nodes[node], &["no leader", reason]).await;
        wait_for_log(&cluster.nodes[node], &["cannot be reached", reason]).await;
        let status = cluster.nodes[node].status().await.expect("a status");
        assert!(status["revision"].as_u64() < Some(before), "{name}: {status}");
        assert!(status["leader"].is_null(), "{name}: {status}");
        let metrics = cluster.nodes[node].http().get("/metrics").expect(200).await.text();
        let is_down = |line: &&str| line.starts_with("coracle_member_up{") && line.ends_with(" 0");
        assert_eq!(metrics.lines().filter(is_down).count(), 2, "{metrics}");
        if name == "expired" {
            wait_for_log(&cluster.nodes[node], &["a certificate has expired at 2001", "peer_tls_cert"]).await;
            assert!(metrics.contains(r#"timestamp_seconds{setting="peer_tls_cert"} 978307200"#), "{metrics}");
        }
        cluster.nodes[(node + 1) % 3].http().put("/v1/kv/b", "x").send().await.expect("an answer");
    }
    cluster.nodes[node].kill9();
    cluster.nodes[node].clear_arguments();
    cluster.nodes[node].add_args(&initial_members);
    let flags = peers(&ours.issue("n-again"), &ours);
    cluster.nodes[node].add_args(&flags);
    cluster.nodes[node].restart().await;
    cluster.converged().await;
    wait_for_log(&cluster.nodes[(node + 1) % 3], &[&cluster.nodes[node].peer_address(), "is back"]).await;
}

/// Waits for a log line since the node's last start that contains all of `words`.
async fn wait_for_log(node: &Node, words: &[&str]) {
    wait::until(&format!("{} says {words:?}", node.name), || async {
        let output = node.log_since_start();
        if output.lines().any(|line| words.iter().all(|word| line.contains(word))) {
            Ok(())
        } else {
            Err(output)
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cli_explains_tls_errors() {
    let (cluster, ca) = start("required").await;
    let node = &cluster.nodes[0];
    let ca_file = ca.file();
    let old = ca.issue_expired("old");
    let files = ["--cacert", text(&ca_file), "--cert", text(&old.certificate), "--key", text(&old.key)];
    for (url, files, expected) in [
        (format!("https://{}", node.address()), &files[..0], "--cacert"),
        (format!("https://{}", node.address()), &files[..2], "requires a client certificate"),
        (format!("https://{}", node.address()), &files[..], "has expired"),
        (node.address(), &[], "use https://"),
        (format!("https://{}", node.peer_address()), &files[..2], "use http://"),
        (node.peer_address(), &[], "peer port"),
    ] {
        for call in [&["kv", "put", "a", "1"][..], &["kv", "watch", "a"]] {
            let output = Command::new(program::path())
                .args(["-u", &url])
                .args(files)
                .args(call)
                .output()
                .expect("it runs");
            let printed = String::from_utf8_lossy(&output.stderr);
            assert!(printed.contains(expected), "{url} {call:?}: {printed}");
            assert!(matches!(output.status.code(), Some(1 | 2)), "{url} {call:?}: {printed}");
        }
    }
    wait_for_log(node, &["rejected a connection to the client port", "is missing"]).await;
    wait_for_log(node, &["rejected a connection to the client port", "expired at 2001"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_joins_with_separate_server_and_client_cas() {
    for auth in ["none", "optional", "required"] {
        let mut cluster = Cluster::prepare(1);
        let [servers, clients] =
            ["servers", "clients"].map(|name| TestCa::new(&cluster.folder().join("ca"), name));
        let own = servers.issue("node");
        let user = clients.issue("ann");
        let mut second = Node::new("n2", cluster.folder());
        second.add_args(&["--join", &format!("https://{}", cluster.nodes[0].address())]);
        for (node, presented) in [(&mut cluster.nodes[0], &own), (&mut second, &servers.issue("second"))] {
            node.add_args(&server(presented, &clients, auth));
            node.set_http(client(node.listen, &servers, Some(&user)));
            if auth != "required" {
                node.add_args(&peers(presented, &servers));
            }
        }
        cluster.nodes[0].restart().await;
        if auth == "required" {
            assert!(second.expect_start_failure().await.contains("--join-ca"));
            second.add_args(&["--join-ca", text(&servers.file())]);
            assert!(second.expect_start_failure().await.contains("--join-cert"));
            second.add_args(&["--join-cert", text(&user.certificate), "--join-key", text(&user.key)]);
        }
        second.restart().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn client_certificate_authenticates_in_the_etcd_apis() {
    let (cluster, ca) = start("optional").await;
    let named = cluster.nodes[0].http();
    let nameless = client(cluster.nodes[0].listen, &ca, None);
    named.put("/v1/auth/roles/r", r#"{"allow":["read kv/a","read v2/a/*"]}"#).expect(201).await;
    named.put("/v1/auth/users/localhost", r#"{"roles":["r"]}"#).expect(201).await;
    named.post("/v1/auth/init", format!(r#"{{"token":"cor_{}"}}"#, "0".repeat(64))).expect(201).await;
    for (http, statuses) in [(named, [200, 403, 404]), (&nameless, [400, 400, 401])] {
        http.post("/v3/kv/range", r#"{"key":"YQ=="}"#).expect(statuses[0]).await;
        http.post("/v3/kv/range", r#"{"key":"Yg=="}"#).expect(statuses[1]).await;
        http.get("/v2/keys/a").expect(statuses[2]).await;
    }
}
