//! Tests authentication by peer secret, and which combinations of authentication methods can connect.

use std::fs;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use coracle_raft::transport::tls::{Connector, Keyring, PeerTls, TlsCredentials};
use coracle_raft::transport::{CallError, PeerClient, RejectReason};
use coracle_tls::Secret;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustls::client::AlwaysResolvesClientRawPublicKeys;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, SignatureScheme};
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::fixture::{Myself, Pair, listen, member, pair_with, soon};
use super::tls::{Authority, assert_unreachable};

fn file(text: impl AsRef<[u8]>) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    file
}

fn keyring(tls: Option<&PeerTls>, secrets: &[&str], allows_plain: bool) -> Keyring {
    let file = file(secrets.join("\n"));
    let secrets = (!secrets.is_empty()).then(|| file.path());
    Keyring::new(TlsCredentials::for_peers(tls, secrets, allows_plain).unwrap())
}

async fn pair(dialler: Keyring, listener: Keyring) -> Pair {
    pair_with((Myself::new(1), dialler), (Myself::new(2), listener)).await
}

/// Two nodes with one new secret.
async fn closed() -> (Pair, String) {
    let secret = Secret::draw().unwrap();
    (pair(keyring(None, &[&secret], false), keyring(None, &[&secret], false)).await, secret)
}

/// Proxies one connection, and records what the client sends.
async fn recorder(server: SocketAddr) -> (SocketAddr, Arc<Mutex<Vec<u8>>>) {
    let listener = listen().await;
    let sent = Arc::new(Mutex::new(Vec::new()));
    let address = listener.local_addr().unwrap();
    let kept = sent.clone();
    tokio::spawn(async move {
        let (mut near_in, mut near_out) = listener.accept().await.unwrap().0.into_split();
        let (mut far_in, mut far_out) = TcpStream::connect(server).await.unwrap().into_split();
        tokio::spawn(async move { tokio::io::copy(&mut far_in, &mut near_out).await });
        let mut buffer = vec![0; 4096];
        while let Ok(count @ 1..) = near_in.read(&mut buffer).await {
            kept.lock().unwrap().extend_from_slice(&buffer[..count]);
            let _ = far_out.write_all(&buffer[..count]).await;
        }
    });
    (address, sent)
}

/// Returns what a client sends until it gets its first response.
async fn recorded(pair: &Pair) -> Vec<u8> {
    let (address, sent) = recorder(pair.server.address()).await;
    pair.peers.set_member(2, &member(address));
    assert_eq!(pair.ask("planted words").await.unwrap(), "planted words");
    sent.lock().unwrap().clone()
}

/// Sends `bytes`, and waits until the other side closes the connection.
async fn send(tcp: &mut TcpStream, bytes: &[u8]) {
    let _ = tcp.write_all(bytes).await;
    let _ = tokio::time::timeout_at(soon(), tcp.read_to_end(&mut Vec::new())).await.expect("it hangs up");
}

fn has(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|part| part == text.as_bytes())
}

#[tokio::test]
async fn nodes_connect_if_they_share_an_authentication_method() {
    let a = Secret::draw().unwrap();
    let b = Secret::draw().unwrap();
    let c = Secret::draw().unwrap();
    let ca = Authority::new();
    let tls = ca.certify("node", "127.0.0.1");
    // Certificates, secrets, and whether plain is allowed.
    let all: [(bool, &[&str], bool); 10] = [
        (false, &[], true),
        (false, &[&a], true),
        (false, &[&c], true),
        (false, &[&a], false),
        (false, &[&a, &b], false),
        (false, &[&c, &b], false),
        (false, &[&b], false),
        (true, &[&a], false),
        (true, &[], true),
        (true, &[], false),
    ];
    let is_bare = |it: (bool, &[&str], bool)| !it.0 && it.1.is_empty();
    for (one, other) in all.into_iter().flat_map(|one| all.map(|other| (one, other))) {
        let proves = (one.0 && other.0) || one.1.iter().any(|secret| other.1.contains(secret));
        let is_plain = one.2 && other.2 && (is_bare(one) || is_bare(other));
        let [dialler, listener] = [one, other].map(|it| keyring(it.0.then_some(&tls), it.1, it.2));
        let pair = pair(dialler, listener).await;
        let response = pair.ask("hello").await;
        assert_eq!(response.is_ok(), proves || is_plain, "{one:?} to {other:?}: {response:?}");
        assert_eq!(pair.node.requests.lock().unwrap().len(), usize::from(response.is_ok()));
    }
}

#[tokio::test]
async fn rejected_peer_gets_the_reason() {
    let a = Secret::draw().unwrap();
    let b = Secret::draw().unwrap();
    let ca = Authority::new();
    let tls = ca.certify("node", "127.0.0.1");
    for (dialler, reason) in [
        (keyring(None, &[&b], false), "none of this node's secrets"),
        (keyring(Some(&tls), &[], false), "does not accept certificates"),
        (Keyring::default(), "speaks tls and this one does not"),
    ] {
        let pair = pair(dialler, keyring(None, &[&a], false)).await;
        assert_unreachable(&pair.ask("hello").await.map(drop), reason);
    }
}

#[tokio::test]
async fn secret_handshake_reveals_nothing_and_cannot_be_replayed() {
    let (pair, secret) = closed().await;
    let sent = recorded(&pair).await;
    assert!(!has(&sent, &secret));
    assert!(!has(&sent, "planted words"));
    send(&mut TcpStream::connect(pair.server.address()).await.unwrap(), &sent).await;
    assert_eq!(pair.node.requests.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn plaintext_injected_after_a_handshake_is_rejected() {
    let plain = recorded(&pair(Keyring::default(), Keyring::default()).await).await;
    assert!(has(&plain, "planted words"));
    let (pair, secret) = closed().await;
    let connector = Connector::tls(Arc::new(client(&secret)));
    let tcp = TcpStream::connect(pair.server.address()).await.unwrap();
    let coracle_raft::transport::stream::Stream::Tls(mut proven) =
        connector.connect("a:1", tcp).await.unwrap()
    else {
        panic!("no TLS")
    };
    send(proven.get_mut().0, &plain).await;
    assert!(pair.node.requests.lock().unwrap().is_empty());

    // The same bytes are accepted inside TLS.
    let tcp = TcpStream::connect(pair.server.address()).await.unwrap();
    let mut proven = connector.connect("a:1", tcp).await.unwrap();
    proven.write_all(&plain).await.unwrap();
    pair.node.wait_for(|node| node.requests.lock().unwrap().len() == 1).await;
}

#[tokio::test]
async fn reflected_handshake_is_rejected() {
    let (pair, secret) = closed().await;
    let mirror = listen().await;
    pair.peers.set_member(2, &member(mirror.local_addr().unwrap()));
    tokio::spawn(async move {
        let (mut from, mut to) = mirror.accept().await.unwrap().0.into_split();
        tokio::io::copy(&mut from, &mut to).await
    });
    assert!(matches!(pair.ask("hello").await, Err(CallError::Unreachable(_))));

    // Node 2 dials node 1, but the address leads to its own port.
    let own = PeerClient::new(Myself::new(2), keyring(None, &[&secret], false));
    own.set_member(1, &member(pair.server.address()));
    let response = own.forward_async(1, soon(), |out| out.push(1)).await;
    assert_eq!(response, Err(CallError::Refused(RejectReason::WrongNode { theirs: 2 })));
    assert!(pair.node.requests.lock().unwrap().is_empty());
}

fn client(secret: &str) -> ClientConfig {
    Secret::read(file(secret).path()).unwrap()[0].client().unwrap()
}

#[tokio::test]
async fn secrets_name_and_public_key_do_not_authenticate_a_peer() {
    let (pair, secret) = closed().await;
    let key = |config: &ClientConfig| {
        config.client_auth_cert_resolver.resolve(&[], &[SignatureScheme::ED25519]).unwrap()
    };
    let right = key(&client(&secret));
    let wrong = key(&client(&Secret::draw().unwrap()));
    for presented in [&right, &wrong] {
        let mut config = client(&secret);
        let forged = CertifiedKey::new(presented.cert.clone(), wrong.key.clone());
        config.client_auth_cert_resolver = Arc::new(AlwaysResolvesClientRawPublicKeys::new(Arc::new(forged)));
        let tcp = TcpStream::connect(pair.server.address()).await.unwrap();
        let mut stream = Connector::tls(Arc::new(config)).connect("a:1", tcp).await.unwrap();
        let error = stream.read(&mut [0]).await.unwrap_err();
        assert!(error.to_string().contains("alert"), "{error}");
    }
    // Knowing the secret's ALPN name is not enough for a listener either.
    let mut config = client(&Secret::draw().unwrap());
    config.alpn_protocols = client(&secret).alpn_protocols;
    let tcp = TcpStream::connect(pair.server.address()).await.unwrap();
    assert!(Connector::tls(Arc::new(config)).connect("a:1", tcp).await.is_err());
}

/// Members of two versions must derive the same key.
#[test]
fn key_derivation_from_a_secret_is_stable() {
    let protocols = client("q3Jw0Zr8tYh1uVb6nXk2sLd9fGa4eCm7").alpn_protocols;
    assert_eq!(String::from_utf8_lossy(&protocols[0]), "coracle-secret-8YxhmS9q1xq5");
}

#[test]
fn weak_secrets_are_rejected_and_not_printed() {
    let good = Secret::draw().unwrap();
    for (text, why) in [
        ("hunter2".to_owned(), "line 1 is shorter than 32"),
        (format!("{good}\n\nHunter2"), "line 3 is shorter"),
        ("a1".repeat(40), "can be guessed"),
        ("0123456789abcdef".repeat(4), "can be guessed"),
        ("abcdefghijklmnopqrstuvwxyz0123456789".to_owned(), "can be guessed"),
        ("correct-horse-battery-staple-and-more".to_owned(), "can be guessed"),
        ("My-Very-Long-Password-For-Prod-2026".to_owned(), "can be guessed"),
        (format!("{good} # ours"), "contains spaces"),
        ("# nothing yet\n".to_owned(), "holds no secret"),
    ] {
        let error_text = Secret::read(file(&text).path()).err().expect(&text).to_string();
        assert!(error_text.contains(why), "{error_text}");
        assert!(error_text.contains("`coracle cert secret FILE`"), "{error_text}");
        assert!(text.lines().all(|line| line.is_empty() || !error_text.contains(line)), "{error_text}");
        assert!(!error_text.contains(&good), "{error_text}");
    }
    assert!(Secret::read(file([&*good; 5].join("\n")).path()).err().unwrap().0.contains("more than 4"));
    assert!(!Secret::read(good.as_ref()).err().unwrap().0.contains(&good));
    let windows = file(format!("\u{feff}# ours\r\n {good} \r\n"));
    assert_eq!(
        Secret::read(windows.path()).unwrap()[0].client().unwrap().alpn_protocols,
        client(&good).alpn_protocols
    );
}

/// Secrets like those from `openssl rand -hex 16`, which are the shortest that are accepted.
#[test]
fn random_secrets_are_accepted_and_junk_never_panics() {
    let mut random = StdRng::seed_from_u64(1);
    for _ in 0..300 {
        let text = format!("{:032x}", random.random::<u128>());
        assert!(Secret::read(file(&text).path()).is_ok(), "{text}");
        let mut junk = text.into_bytes();
        junk.insert(random.random_range(0..32), random.random());
        junk.truncate(random.random_range(0..40));
        let _ = Secret::read(file(junk).path());
    }
}
