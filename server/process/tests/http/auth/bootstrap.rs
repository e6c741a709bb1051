//! Tests that a cluster that is bootstrapped with authentication is never open.

use coracle_raft::EmptyNode;
use coracle_server::config::InitialMember;
use coracle_server::{Config, Server};
use coracle_test_support::{clock, ports};

use crate::support::client::Client;
use crate::support::initial_member;

#[tokio::test]
async fn an_initial_member_admits_no_client_before_the_admin_token_is_installed() {
    clock::start(1);
    let folder = tempfile::tempdir().unwrap();
    let own = format!("127.0.0.1:{}", ports::reserve());
    let mut config = Config::default();
    config.name = "n1".to_owned();
    config.data = folder.path().join("data");
    config.listen = "127.0.0.1:0".parse().unwrap();
    config.peer_listen = own.parse().unwrap();
    config.segment_bytes = Some("1MiB".parse().unwrap());
    config.request_timeout = "1s".parse().unwrap();
    // The second member stays empty, so nothing can be committed.
    let members = [("n1", own), ("n2", format!("127.0.0.1:{}", ports::reserve()))];
    config.initial_cluster.0 =
        members.map(|(name, peer)| InitialMember { name: name.to_owned(), peer }).into();
    config.admin_token_file = Some(folder.path().join("admin.token"));

    let mut second = config.clone();
    second.name = "n2".to_owned();
    second.data = folder.path().join("second");
    second.peer_listen = config.initial_cluster.0[1].peer.parse().unwrap();
    let second = EmptyNode::new(initial_member::options(&second), false).unwrap();
    let stay_empty = async {
        loop {
            second.wait_to_bootstrap().await.unwrap();
        }
    };
    let server = tokio::select! {
        server = Server::start(config) => server.unwrap(),
        never = stay_empty => never,
    };

    let response = Client::connect(server.address()).await.get("/v1/members").await;
    assert!(response.text().contains("no administrator yet"), "{}", response.text());
}
