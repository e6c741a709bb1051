//! Tests that failed starts report a clear error, and that a restart preserves all data.

use coracle_raft::Node;
use coracle_recipes::Recipes;
use coracle_server::config::InitialMember;
use coracle_server::{Config, Server};
use coracle_test_support::wait::{self, TIMEOUT};

use crate::support::client::Client;
use crate::support::initial_member;
use crate::support::server::start;

fn config(directory: &std::path::Path) -> Config {
    let mut config = Config::default();
    config.data = directory.join("data");
    config.listen = "127.0.0.1:0".parse().unwrap();
    config.peer_listen = "127.0.0.1:0".parse().unwrap();
    config.segment_bytes = Some("1MiB".parse().unwrap());
    config
}

async fn refused(config: Config) -> String {
    match Server::start(config).await {
        Ok(_) => panic!("started"),
        Err(error) => error.to_string(),
    }
}

#[tokio::test]
async fn ports_and_directories_in_use_are_named() {
    let server = start(|_| {}).await;
    let directory = tempfile::tempdir().unwrap();
    for port in ["clients", "peers"] {
        let mut taken = config(directory.path());
        *(if port == "peers" { &mut taken.peer_listen } else { &mut taken.listen }) = server.address;
        let error = refused(taken).await;
        let expected = format!("cannot listen for {port} on {}", server.address);
        assert!(error.contains(&expected), "{error}");
        assert!(error.contains("in use"), "{error}");
    }

    let first = Server::start(config(directory.path())).await.unwrap();
    let error = refused(config(directory.path())).await;
    assert!(error.to_lowercase().contains("lock") || error.contains("use"), "{error}");
    first.stop().await;

    let foreign = tempfile::tempdir().unwrap();
    std::fs::create_dir(foreign.path().join("data")).unwrap();
    std::fs::write(foreign.path().join("data/precious.txt"), "not ours").unwrap();
    let error = refused(config(foreign.path())).await;
    assert!(error.contains("data"), "{error}");
    assert_eq!(std::fs::read_dir(foreign.path().join("data")).unwrap().count(), 1, "nothing was added");
}

#[tokio::test]
async fn a_new_node_reports_its_name_role_and_member_id() {
    let server = start(|config| config.name = "n1".into()).await;
    let status = server.expect(200, "GET", "/v1/cluster", "").await.json();
    assert_eq!(status["role"], "voter");
    assert_eq!(server.expect(200, "GET", "/v1/members", "").await.json()["items"][0]["name"], "n1");
    server.expect(201, "PUT", "/v1/kv/k", "x").await;
    let read = server.expect(200, "GET", "/v1/kv/k", "").await;
    assert_eq!(read.header("coracle-member"), Some(status["member_id"].as_str().unwrap()));
}

#[tokio::test]
async fn a_cluster_that_cannot_be_joined_is_named() {
    let directory = tempfile::tempdir().unwrap();
    for (url, expect) in [("ftp://x", "http:// or https://"), ("https://127.0.0.1:1", "missing.pem")] {
        let mut joining = config(directory.path());
        joining.join = vec![url.to_owned()];
        joining.join_ca = Some(directory.path().join("missing.pem"));
        let error = refused(joining).await;
        assert!(error.contains(expect), "{error}");
    }
}

#[tokio::test]
async fn a_restart_preserves_all_data() {
    let directory = tempfile::tempdir().unwrap();
    let first = Server::start(config(directory.path())).await.unwrap();
    let mut client = Client::connect(first.address()).await;
    wait::until_mut("the node accepts a write", async || client.put("/v1/kv/k", b"kept").await.status < 300)
        .await;
    let held = client.post("/v1/locks/door/acquire?ttl=60s", b"").await.json();
    drop(client);
    first.stop().await;

    let second = Server::start(config(directory.path())).await.unwrap();
    let mut client = Client::connect(second.address()).await;
    let answer = wait::until_mut("the node serves the key", async || {
        Some(client.get("/v1/kv/k").await).filter(|answer| answer.status == 200)
    })
    .await;
    assert_eq!(answer.text(), "kept");
    assert_eq!(client.get("/v1/locks/door").await.json()["holders"][0]["token"], held["token"]);
    let again = client.post("/v1/locks/door/acquire?ttl=60s", b"").await;
    assert_eq!((again.status, again.code().as_str()), (409, "lock_held"));
}

#[tokio::test]
async fn a_fresh_volume_counts_as_empty() {
    let volume = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(volume.path().join("data/lost+found")).unwrap();
    std::fs::create_dir(other.path().join("lost+found")).unwrap();
    let server = Server::start(config(volume.path())).await.unwrap();
    server.node().read_barrier(tokio::time::Instant::now() + TIMEOUT).await.unwrap();
    server.stop().await;
    coracle_server::recover(
        &volume.path().join("data"),
        other.path(),
        false,
        coracle_server::RestoreParameters::default(),
    )
    .await
    .unwrap();
}

#[tokio::test]
async fn a_file_that_cannot_be_read_is_named_with_the_reason() {
    for file in ["state/CURRENT", "HIGH-WATER", "log/lock"] {
        let directory = tempfile::tempdir().unwrap();
        Server::start(config(directory.path())).await.unwrap().stop().await;
        let path = directory.path().join("data").join(file);
        std::fs::remove_file(&path).unwrap();
        std::fs::create_dir(&path).unwrap();
        let error = refused(config(directory.path())).await;
        assert!(error.contains(file), "{error}");
        assert!(error.contains("Is a directory"), "{error}");
    }
}

/// The fields set here bypass parsing, so they hold what earlier versions parsed from the same text.
#[tokio::test]
async fn a_directory_created_with_mistyped_settings_still_opens() {
    for (name, list) in [("n1", "n1=127.0.0.1:0,n2=[::1]:0"), ("n1", "n1=a:1;n2=b:1"), ("\"n1\"\r", "")] {
        let directory = tempfile::tempdir().unwrap();
        let mut made = config(directory.path());
        let data = format!("{}\r", made.data.display());
        let member = |(name, peer): (&str, &str)| InitialMember { name: name.into(), peer: peer.into() };
        made.initial_cluster.0 = list.split(',').filter_map(|it| it.split_once('=')).map(member).collect();
        made.data = data.clone().into();
        made.name = name.into();
        made.cluster_token = "blue\n".into();
        let first = Node::start(initial_member::options(&made), || Box::new(Recipes)).await.unwrap();
        let cluster = first.status().cluster;
        first.shutdown().await;
        drop(first);

        for token in ["blue\n", "blue"] {
            let slips =
                [("data", &*data), ("name", name), ("initial_cluster", list), ("cluster_token", token)];
            let flags =
                slips.into_iter().chain([("listen", "0"), ("peer_listen", "0"), ("segment_bytes", "1m")]);
            let config =
                Config::load(flags.map(|(name, text)| (name.into(), text.into())), [], None).unwrap();
            assert!(config.warnings()[0].contains("is used literally"));
            let again = Server::start(config).await.unwrap();
            assert_eq!(again.node().status().cluster, cluster, "{list}");
            again.stop().await;
        }
    }
}

#[tokio::test]
async fn a_directory_with_a_mistyped_member_list_opens_with_an_advertised_address() {
    let directory = tempfile::tempdir().unwrap();
    let mut made = config(directory.path());
    let data = made.data.display().to_string();
    made.initial_cluster.0 =
        vec![InitialMember { name: "n1".into(), peer: "127.0.0.1:1;n2=127.0.0.1:2".into() }];
    made.advertise_peer = Some("127.0.0.1:1".into());
    Server::start(made).await.unwrap().stop().await;
    let flags = [
        ("data", &*data),
        ("initial_cluster", "n1=127.0.0.1:1;n2=127.0.0.1:2"),
        ("advertise_peer", "127.0.0.1:1"),
        ("listen", "0"),
        ("peer_listen", "0"),
        ("segment_bytes", "1m"),
    ];
    let config = Config::load(flags.map(|(name, text)| (name.into(), text.into())), [], None).unwrap();
    Server::start(config).await.unwrap().stop().await;
}

#[tokio::test]
async fn responses_and_metrics_identify_the_cluster_and_a_request_can_require_it() {
    let server = start(|_| ()).await;
    server.expect(201, "PUT", "/v1/kv/k", "x").await;
    let status = server.expect(200, "GET", "/v1/cluster", "").await.json();
    let id = status["cluster_id"].as_str().unwrap();
    let missing = server.expect(404, "GET", "/v1/kv/missing", "").await;
    let own = missing.header("coracle-cluster").unwrap();
    let incarnation = own.strip_prefix(&format!("{id}; epoch=0; incarnation=")).unwrap();
    let metrics = server.expect(200, "GET", "/metrics", "").await;
    let info = format!("coracle_cluster_info{{cluster_id=\"{id}\",incarnation=\"{incarnation}\"}} 1\n");
    assert!(metrics.text().contains(&info));
    assert!(metrics.text().contains("\ncoracle_epoch 0\n"));

    let other_id = "0".repeat(32);
    let other_incarnation = format!("{id}; incarnation=0");
    for (sent, status) in
        [(own, 200), (id, 200), (&other_id, 410), (&other_incarnation, 410), ("production", 400)]
    {
        let before = server.state();
        let mut client = Client::connect(server.address).await;
        let answer = client.call("PUT", "/v1/kv/k", &[("Coracle-Cluster", sent)], b"y").await;
        assert_eq!((answer.status, answer.header("coracle-cluster")), (status, Some(own)), "{sent}");
        assert_eq!(server.state() != before, status == 200, "{sent}");
    }
}

#[tokio::test]
async fn a_misspelled_variable_prevents_only_the_first_start() {
    let directory = tempfile::tempdir().unwrap();
    let mut misspelled = config(directory.path());
    let variables = [("CORACLE_JION".into(), "http://127.0.0.1:1".into())];
    misspelled.misspellings = Config::load([], variables, None).unwrap().misspellings;

    let error = refused(misspelled.clone()).await;
    assert!(error.contains("CORACLE_JOIN"), "{error}");
    assert!(!misspelled.data.exists());

    Server::start(config(directory.path())).await.unwrap().stop().await;
    Server::start(misspelled).await.unwrap().stop().await;
}
