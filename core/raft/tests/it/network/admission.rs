//! Tests that the peer port rejects a valid certificate that is revoked, or is presented from another address.

use coracle_raft::transport::CallError;
use coracle_raft::transport::tls::{Keyring, PeerTls, TlsCredentials};

use super::fixture::{Myself, pair_with};
use super::tls::{Authority, assert_unreachable, attempt};

fn credentials(tls: &PeerTls) -> TlsCredentials {
    TlsCredentials::for_peers(Some(tls), None, false).unwrap()
}

#[tokio::test]
async fn both_sides_reject_a_revoked_certificate() {
    let ca = Authority::new();
    let revoked = ca.certify("revoked", "127.0.0.1");
    let good = PeerTls { crl: Some(ca.revoke(&["revoked"])), ..ca.certify("good", "127.0.0.1") };
    assert_eq!(attempt(Some(&good), Some(&good)).await, Ok(()));
    assert_unreachable(&attempt(Some(&good), Some(&revoked)).await, "revoked");
    let refused = attempt(Some(&revoked), Some(&good)).await;
    assert!(matches!(refused, Err(CallError::Unreachable(_) | CallError::Lost)), "{refused:?}");
}

#[tokio::test]
async fn an_open_connection_ends_when_its_certificate_is_revoked() {
    let ca = Authority::new();
    let dialler = Keyring::new(credentials(&ca.certify("dialler", "127.0.0.1")));
    let tls = PeerTls { crl: Some(ca.revoke(&[])), ..ca.certify("listener", "127.0.0.1") };
    let listener = Keyring::new(credentials(&tls));
    let pair = pair_with((Myself::new(1), dialler), (Myself::new(2), listener.clone())).await;
    pair.ask("before").await.unwrap();

    ca.revoke(&["dialler"]);
    listener.replace(credentials(&tls));
    assert!(pair.ask("after").await.is_err());
    assert_eq!(*pair.node.requests.lock().unwrap(), ["before"]);
}

#[tokio::test]
async fn the_address_check_accepts_a_certificate_only_from_a_host_that_it_names() {
    let ca = Authority::new();
    let tls = ca.certify("listener", "127.0.0.1");
    for (host, is_accepted) in [("127.0.0.1", true), ("192.0.2.1", false)] {
        let dialler = Keyring::new(credentials(&ca.certify("dialler", host)));
        let listener = Keyring::new(credentials(&tls).with_address_check(true));
        let pair = pair_with((Myself::new(1), dialler), (Myself::new(2), listener)).await;
        assert_eq!(pair.ask("hello").await.is_ok(), is_accepted, "{host}");
    }
}
