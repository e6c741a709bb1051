//! Tests that a cluster that is bootstrapped with authentication is never open.

use coracle_server::config::InitialMember;
use coracle_server::{Config, Server};
use coracle_test_support::{clock, ports};

use crate::support::client::Client;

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
    // The second member never starts, so nothing can be committed.
    let members = [("n1", own), ("n2", format!("127.0.0.1:{}", ports::reserve()))];
    config.initial_cluster.0 =
        members.map(|(name, peer)| InitialMember { name: name.to_owned(), peer }).into();
    config.admin_token_file = Some(folder.path().join("admin.token"));
    let server = Server::start(config).await.unwrap();

    let response = Client::connect(server.address()).await.get("/v1/members").await;
    assert!(response.text().contains("no administrator yet"), "{}", response.text());
}
