use super::*;
use crate::fixture::{Cluster, reserve_address};
use crate::runtime::Listener;
use crate::transport::tls::Keyring;
use crate::types::Member;

#[tokio::test]
async fn a_member_has_exited_only_if_it_has_no_connection_and_its_own_port_refuses_one() {
    let cluster = Cluster::start(1).await;
    let peers = PeerClient::new(cluster.nodes[0].peers.dial().local.clone(), Keyring::default());
    let remote = reserve_address();
    peers.set_member(2, &Member::new("n2", remote.to_string(), ""));
    let member = peers.addresses(2).unwrap();
    let ends = Endpoints { local_port: 7, remote };

    member.presence.record_pong(&8_u16.to_le_bytes(), ends);
    assert!(!peers.has_exited(2).await, "a proxy is in between");
    member.presence.record_pong(&7_u16.to_le_bytes(), ends);
    assert!(peers.has_exited(2).await);

    let connection = member.presence.count_inbound();
    assert!(!peers.has_exited(2).await, "it is still connected");
    drop(connection);
    let _listener = Listener::bind(remote).await.unwrap();
    assert!(!peers.has_exited(2).await, "it accepts connections");
    cluster.stop().await;
}
