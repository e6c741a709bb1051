//! Tests nodes that start from etcd's flags. `tests/etcd/configuration` uses real unit files and manifests.

use std::process::Command;

use coracle_test_support::ports;
use coracle_test_support::wait::{self, TIMEOUT};
use coracle_tests::certificates::TestCa;
use coracle_tests::http::HttpClient;
use coracle_tests::node::Node;
use coracle_tests::{program, raw};
use serde_json::{Value, json};

/// A node whose timeouts outlast a stall of the machine.
fn etcd(name: &str, folder: &tempfile::TempDir) -> Node {
    let mut node = Node::new(name, folder.path()).with_args(&["--election-timeout", "5000"]);
    node.has_etcd_flags = true;
    node
}

/// Gives `node` the variables that `etcdctl member add` prints.
fn set_existing(node: &mut Node, other: &Node) {
    let list = format!(
        "{}=http://{},{}=http://{}",
        other.name,
        other.peer_address(),
        node.name,
        node.peer_address()
    );
    node.set_variable("ETCD_INITIAL_CLUSTER", &list);
    node.set_variable("ETCD_INITIAL_CLUSTER_STATE", "existing");
}

async fn call(node: &Node, path: &str, body: Value) -> Value {
    wait::until(path, || async {
        let reply = node.http().post(&format!("/v3/cluster/member/{path}"), body.to_string()).send().await?;
        anyhow::ensure!(reply.status == 200, "{reply:?}");
        Ok(reply.json())
    })
    .await
}

async fn add(to: &Node, new: &Node, is_learner: bool) -> Value {
    let request = json!({"peerURLs": [format!("http://{}", new.peer_address())], "isLearner": is_learner});
    call(to, "add", request).await["member"]["ID"].take()
}

async fn learners(node: &Node) -> Vec<Value> {
    let members = call(node, "list", json!({})).await;
    members["members"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["isLearner"] == true)
        .map(|it| it["name"].clone())
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_added_member_joins_through_the_peer_port_and_a_learner_waits_for_promotion() {
    let folder = tempfile::tempdir().unwrap();
    let [mut first, mut learner, mut voter] = ["a", "b", "c"].map(|name| etcd(name, &folder));
    first.restart().await;
    set_existing(&mut learner, &first);
    let error = learner.expect_start_failure().await;
    assert!(error.contains("add it first with `etcdctl member add`"), "{error}");

    let id = add(&first, &learner, true).await;
    learner.restart().await;
    add(&first, &voter, false).await;
    set_existing(&mut voter, &learner);
    voter.restart().await;
    wait::until("only the voter is promoted", || async {
        let learners = learners(&first).await;
        anyhow::ensure!(learners == ["b"], "{learners:?}");
        Ok(())
    })
    .await;
    learner.kill9();
    learner.restart().await;
    assert_eq!(learners(&first).await, ["b"]);

    learner.kill9();
    let kept = folder.path().join("kept");
    std::fs::rename(learner.data(), &kept).unwrap();
    let error = learner.expect_start_failure().await;
    assert!(error.contains("has already started with another data directory"), "{error}");
    std::fs::remove_dir_all(learner.data()).unwrap();
    std::fs::rename(kept, learner.data()).unwrap();
    learner.restart().await;
    call(&first, "promote", json!({"ID": id})).await;
    assert_eq!(learners(&first).await, [""; 0]);
    wait::until("the joined members announce their client URLs", || async {
        let members = call(&first, "list", json!({})).await.to_string();
        anyhow::ensure!(members.contains(&learner.url()) && members.contains(&voter.url()), "{members}");
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_client_port_has_the_scheme_of_its_url() {
    let folder = tempfile::tempdir().unwrap();
    let ca = TestCa::new(folder.path(), "ca");
    let mut node = etcd("a", &folder);
    let own = ca.issue("a");
    let secure = format!("https://127.0.0.1:{}", ports::reserve());
    node.add_args(&[
        format!("--listen-client-urls={},{secure}", node.url()),
        format!("--cert-file={}", own.certificate.display()),
        format!("--key-file={}", own.key.display()),
        format!("--trusted-ca-file={}", ca.file().display()),
        "--tls-min-version=TLS1.3".to_owned(),
    ]);
    node.restart().await;
    let trusted = reqwest::Certificate::from_pem(&std::fs::read(ca.file()).unwrap()).unwrap();
    for (has_certificate, version, is_accepted) in [
        (true, reqwest::tls::Version::TLS_1_3, true),
        (false, reqwest::tls::Version::TLS_1_3, false),
        (true, reqwest::tls::Version::TLS_1_2, false),
    ] {
        let client = HttpClient::with(&secure, |builder| {
            let builder = builder.tls_certs_only([trusted.clone()]).tls_version_max(version);
            if has_certificate {
                builder.identity(reqwest::Identity::from_pem(&own.pem()).unwrap())
            } else {
                builder
            }
        });
        let reply = client.get("/version").timeout(TIMEOUT).send().await;
        assert_eq!(reply.is_ok(), is_accepted, "{has_certificate} {version:?}: {reply:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_host_whitelist_is_exact_for_every_api_and_with_authentication() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = etcd("a", &folder).with_args(&["--host-whitelist=127.0.0.1,etcd.example"]);
    node.restart().await;
    let http = node.http();
    let check_hosts = async |path: &str, accepted: u16| {
        let get = |host| http.get(path).header("Host", host).timeout(TIMEOUT);
        get("etcd.example:2379").expect(accepted).await;
        // `--allowed-host` would accept `localhost` and any address.
        for host in ["other.example", "localhost", "127.0.0.2:2379"] {
            let text = get(host).expect(421).await.text();
            assert!(text.contains("--host-whitelist"), "{path} {host}: {text}");
        }
    };
    for path in ["/v1/cluster", "/version", "/metrics"] {
        check_hosts(path, 200).await;
    }
    let without_host =
        raw::exchange(&node.address(), b"GET /v1/cluster HTTP/1.0\r\n\r\n", TIMEOUT).await.text();
    assert!(without_host.contains(" 400 "), "{without_host}");
    assert!(without_host.contains("host"), "{without_host}");

    let token = json!({"token": format!("cor_{}", "0".repeat(43))});
    http.post("/v1/auth/init", token.to_string()).timeout(TIMEOUT).expect_success().await;
    check_hosts("/v1/cluster", 401).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_of_etcd_is_not_changed() {
    let folder = tempfile::tempdir().unwrap();
    for mut node in [etcd("a", &folder), Node::new("b", folder.path())] {
        std::fs::create_dir_all(node.data().join("member/snap")).unwrap();
        let before = node.data().metadata().unwrap();
        let error = node.expect_start_failure().await;
        assert!(error.contains("coracle import-etcd"), "{error}");
        let after = node.data().metadata().unwrap();
        assert_eq!(
            (after.modified().unwrap(), after.permissions()),
            (before.modified().unwrap(), before.permissions())
        );
    }
}

#[test]
fn under_the_name_etcd_the_program_prints_etcds_version() {
    let folder = tempfile::tempdir().unwrap();
    let link = folder.path().join("etcd");
    std::os::unix::fs::symlink(program::path(), &link).unwrap();
    let output = Command::new(link).arg("--version").output().unwrap();
    assert!(output.stdout.starts_with(b"etcd Version: 3.7.0\ncoracle "), "{output:?}");
}

#[test]
fn serve_names_the_counterpart_of_a_flag_of_etcd() {
    for (flag, expected) in [
        ("--key-file=a", "use --tls-key"),
        ("--listen-client-urls=a", "use --listen and --etcd-listen"),
        ("--snapshot-count=1", "omit it"),
        ("--auto-tls", "not supported"),
    ] {
        let output = Command::new(program::path()).args(["serve", flag]).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{flag}: {error}");
        assert!(error.contains(expected), "{flag}: {error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_need_no_token_and_hide_names_when_authentication_is_enabled() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = etcd("a", &folder);
    node.restart().await;
    let http = node.http();
    http.post("/v1/queues/secret/messages", "").timeout(TIMEOUT).expect(201).await;
    assert!(http.get("/metrics").timeout(TIMEOUT).expect(200).await.text().contains("secret"));
    for (path, body) in [
        ("user/add", r#"{"name":"root","password":"a"}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("enable", "{}"),
    ] {
        http.post(&format!("/v3/auth/{path}"), body).timeout(TIMEOUT).expect(200).await;
    }
    http.get("/v1/cluster").timeout(TIMEOUT).expect(401).await;
    let text = http.get("/metrics").timeout(TIMEOUT).expect(200).await.text();
    assert!(text.contains("etcd_server_has_leader 1"), "{text}");
    assert!(!text.contains("secret"), "{text}");
}
