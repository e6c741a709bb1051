//! Tests the health checks of `service register`, against servers and commands that fail in different ways.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use coracle_test_support::wait;
use rustix::process::Signal;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket};

use super::fixture::{Scene, gone, is_gone};

const REGISTER: &str = "coracle service register web --id a --address 127.0.0.1 --check-interval 50ms";
const INSTANCE: &str = "/v1/services/web/instances/a";

/// Waits until the instance has this status and a note that contains `note`, and returns it.
async fn becomes(fixture: &Scene, status: &str, note: &str) -> Value {
    wait::until(&format!("{status}: {note}"), || async {
        let instance = fixture.cluster.nodes[0].http().get(INSTANCE).send().await.expect("a response").json();
        let matches = instance["status"] == status && instance["note"].as_str().unwrap_or("").contains(note);
        if matches { Ok(instance) } else { Err(instance) }
    })
    .await
}

#[tokio::test]
async fn an_instance_is_not_picked_before_its_port_is_open() {
    let fixture = Scene::new().await;
    let http = fixture.cluster.nodes[0].http();
    http.put("/v1/services/web", r#"{"protect":1}"#).expect(201).await;
    // A bound socket refuses connections until it listens.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let port = socket.local_addr().unwrap().port();
    let (_register, job) = fixture.start_job(&format!("{REGISTER} --port {port} --check tcp -- ./job")).await;

    assert_eq!(becomes(&fixture, "critical", "refused").await["unverified"], true);
    assert_eq!(http.get("/v1/services/web/pick").send().await.unwrap().json()["code"], "no_healthy_instance");
    fixture.run("coracle service show web -o table >shown").await;
    assert!(fixture.read("shown").contains("refused"), "{}", fixture.read("shown"));
    fixture.has("said", "the health check reports critical: Connection refused").await;

    let listener = socket.listen(1024).unwrap();
    assert_eq!(becomes(&fixture, "passing", "").await.get("note"), None);
    http.get("/v1/services/web/pick").expect(200).await;
    drop(listener);
    assert_eq!(becomes(&fixture, "critical", "refused").await.get("unverified"), None);
    assert!(!is_gone(job), "a failing check stopped the command");
}

/// Serves the status code in `code`, or never responds while that is 0. A redirect leads to a page that returns 200.
async fn serve(listener: TcpListener, code: Arc<AtomicU16>) {
    let mut unanswered = Vec::new();
    while let Ok((mut connection, _)) = listener.accept().await {
        let mut request = [0; 1024];
        let _ = connection.read(&mut request).await;
        match if request.starts_with(b"GET /ok ") { 200 } else { code.load(Ordering::Relaxed) } {
            0 => unanswered.push(connection),
            code => {
                let response = format!("HTTP/1.1 {code} X\r\nlocation: /ok\r\ncontent-length: 0\r\n\r\n");
                let _ = connection.write_all(response.as_bytes()).await;
            }
        }
    }
}

#[tokio::test]
async fn an_http_check_follows_the_status_code_and_respects_operators() {
    let fixture = Scene::new().await;
    let http = fixture.cluster.nodes[0].http();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let code = Arc::new(AtomicU16::new(204));
    let url = format!("http://{}/health", listener.local_addr().unwrap());
    tokio::spawn(serve(listener, code.clone()));
    let _register = fixture.start(&format!("{REGISTER} --check {url} --check-timeout 300ms --ttl 1h"));
    for (next, status, note) in [
        (204, "passing", ""),
        (302, "critical", "HTTP 302"),
        (429, "warning", "HTTP 429"),
        (0, "critical", "timed out after 300ms"),
        (200, "passing", ""),
    ] {
        code.store(next, Ordering::Relaxed);
        becomes(&fixture, status, note).await;
    }

    // With this TTL, no renewal has told the process about the maintenance when its check changes.
    http.post(&format!("{INSTANCE}/renew?status=maintenance&note=repairs"), "").expect(200).await;
    for (next, reported) in [(503, "critical: HTTP 503"), (429, "warning: HTTP 429")] {
        let before = fixture.read("said").matches(reported).count();
        code.store(next, Ordering::Relaxed);
        wait::until(reported, async || fixture.read("said").matches(reported).count() > before).await;
    }
    assert_eq!(http.get(INSTANCE).expect(200).await.json()["note"], "repairs");
}

#[tokio::test]
async fn an_https_check_trusts_the_given_certificate() {
    let fixture = Scene::new().await;
    // `openssl req -x509` also marks its certificate as a CA.
    let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let keys = [(); 2].map(|()| rcgen::KeyPair::generate().unwrap());
    let [own, other] = keys.each_ref().map(|key| params.self_signed(key).unwrap());
    coracle_tests::certificates::install_crypto();
    let provider = Arc::clone(rustls::crypto::CryptoProvider::get_default().unwrap());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![own.der().clone()], keys[0].serialize_der().try_into().unwrap());
    let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((connection, _)) = listener.accept().await {
            if let Ok(mut connection) = acceptor.accept(connection).await {
                let _ = connection.read(&mut [0; 1024]).await;
                let _ = connection.write_all(b"HTTP/1.1 204 X\r\n\r\n").await;
            }
        }
    });
    fixture.run(&format!("echo '{}' >trusted.pem", other.pem())).await;
    let _register = fixture.start(&format!("{REGISTER} --check {url} --check-cacert trusted.pem"));
    becomes(&fixture, "critical", "its certificate is self-signed").await;
    fixture.run(&format!("echo '{}' >trusted.pem", own.pem())).await;
    becomes(&fixture, "passing", "").await;
}

#[tokio::test]
async fn a_hung_check_command_is_killed_and_renewals_continue() {
    let fixture = Scene::new().await;
    fixture.script("check", "seq 20000; [ -e fine ] && exit; [ -e hang ] && exec ./job; echo $CORACLE_SERVICE_ID is full >&2; exit 3");
    let mut register =
        fixture.start(&format!("{REGISTER} --check-command ./check --ttl 3s --check-timeout 4s"));
    let first = becomes(&fixture, "critical", "exit code 3: a is full").await;
    fixture.run("touch hang").await;
    let step = fixture.pid("step.pid").await;
    fixture.run("touch fine").await;
    gone(step).await;
    let recovered = becomes(&fixture, "passing", "").await;
    assert_eq!(recovered["generation"], first["generation"], "the instance expired while its check hung");

    fixture.run("rm step.pid fine").await;
    let step = fixture.pid("step.pid").await;
    register.signal(Signal::TERM);
    assert_eq!(register.code().await, Some(0));
    gone(step).await;
}

#[tokio::test]
async fn invalid_checks_are_usage_errors() {
    let fixture = Scene::new().await;
    for options in [
        "--check tcp",
        "--check http://localhost/ --check-cacert ca.pem",
        "--check localhost:80/health",
        "--check-command ''",
        "--check-command ' '",
        "--check-interval 1s",
        "--check-command true --check-timeout 0s",
        "--check-command true --permanent",
        "--check-command true --port 80 --check tcp",
    ] {
        let code = fixture.start(&format!("coracle service register web {options}")).code().await;
        assert_eq!(code, Some(2), "{options}");
    }
}
