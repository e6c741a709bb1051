use coracle_raft::storage::identity::NodeIdentity;
use tokio::net::TcpListener;

use super::*;

#[tokio::test]
async fn a_node_that_has_used_peer_authentication_does_not_start_without_credentials() {
    let identity = NodeIdentity { requires_peer_auth: Some(true), ..NodeIdentity::default() };
    let data_dir = DataDirState::Initialized(identity);
    let mut config = Config::default();
    assert!(check(&data_dir, &config).await.unwrap_err().contains("has used peer authentication"));
    config.peer_allow_plain = true;
    assert_eq!(check(&data_dir, &config).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_node_without_credentials_does_not_start_beside_members_that_require_them() {
    // Tokio does not skip to the probe's timeout while a blocking task runs.
    let (_running, ended) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || ended.recv());
    for (response, may_start) in [(TLS_ALERT, false), ([0; 2], true)] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.read_exact(&mut [0; 8]).await.unwrap();
            stream.write_all(&response).await.unwrap();
        });
        assert_eq!(check_members(&Config::default(), &[&address]).await.is_ok(), may_start);
    }
}

#[tokio::test]
async fn a_cluster_opens_its_peer_port_to_other_machines_only_with_credentials_or_on_request() {
    let existing = NodeIdentity { requires_peer_auth: Some(false), ..NodeIdentity::default() };
    let local = NodeIdentity { has_local_peer_port: true, ..existing.clone() };
    let restored = NodeIdentity { origin: 1, ..NodeIdentity::default() };
    let wide = ("peer_listen", "0.0.0.0:7071");

    for (identity, flags, may_start) in [
        (None, &[][..], true),
        (None, &[wide], false),
        (None, &[wide, ("peer_allow_plain", "true")], true),
        (None, &[wide, ("peer_secret_file", "s")], true),
        (None, &[wide, ("join", "http://127.0.0.1:1")], true),
        (Some(&existing), &[wide], true),
        (Some(&local), &[], true),
        (Some(&local), &[wide], false),
        (Some(&restored), &[wide], false),
    ] {
        let data_dir = identity.cloned().map_or(DataDirState::New, DataDirState::Initialized);
        let all = flags.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
        let config = Config::load(all, [], None).unwrap();
        assert_eq!(check(&data_dir, &config).await.is_ok(), may_start, "{identity:?} {flags:?}");
    }
}
