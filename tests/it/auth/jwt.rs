//! JWT authentication against a mock issuer. The conformance suite covers RS256, and each client library.

mod issuer;
mod rotation;

use coracle_test_support::{ports, wait};
use coracle_tests::certificates::TestCa;
use coracle_tests::http::TestRequest;
use coracle_tests::node::Node;
use futures::future::join_all;
use rustix::process::Signal;
use serde_json::{Value, json};

use self::issuer::{ISSUER, Issuer, Key, State, USER, now};
use super::{closed, prints, run};
use crate::supervisor::fixture::Scene;

async fn start() -> (Scene, Issuer, Key) {
    let mut fixture = closed().await;
    let key = Key::new("first");
    let ca = TestCa::new(fixture.cluster.folder(), "issuer-ca");
    let keys = vec![json!({"kty": "oct", "kid": "first", "k": "AAAA"}), json!({"kty": 7}), key.jwk()];
    let issuer = Issuer::start(&ca.issue("issuer"), State { keys, bearer: "one", ..State::default() }).await;
    run(&fixture, "echo one >bearer; admin role set web --allow 'admin */a*'");
    run(&fixture, &format!("admin user add {USER} --role web --no-password"));
    let [ca, bearer] = [ca.file(), fixture.path("bearer")].map(|it| it.display().to_string());
    let node = &mut fixture.cluster.nodes[0];
    node.add_args(&["--jwt-audience", "other,coracle", "--jwt-issuer", ISSUER]);
    node.add_args(&["--jwt-keys-ca", &ca, "--jwt-keys-token-file", &bearer]);
    node.set_variable("CORACLE_JWT_KEYS", &issuer.url);
    restart(&mut fixture).await;
    logs(&fixture, "loaded the JWT issuer's keys").await;
    (fixture, issuer, key)
}

async fn restart(fixture: &mut Scene) {
    fixture.cluster.nodes[0].kill9();
    fixture.cluster.nodes[0].restart().await;
}

fn me(fixture: &Scene, token: &str) -> TestRequest {
    fixture.cluster.nodes[0].http().get("/v1/auth/me").header("authorization", &format!("Bearer {token}"))
}

async fn logs(fixture: &Scene, text: &str) {
    wait::until(text, async || fixture.cluster.nodes[0].log_since_start().contains(text)).await;
}

/// Returns the first response that is not 503, as a client would.
async fn settled(fixture: &Scene, token: &str) -> String {
    wait::until("the node has the keys", || async {
        let response = me(fixture, token).send().await.unwrap().text();
        if response.contains("not_ready") { Err(response) } else { Ok(response) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_rejection_has_its_reason_in_the_response_and_the_log() {
    let (fixture, _issuer, key) = start().await;
    run(&fixture, "echo password >pw; admin user add ann --role web --new-password-file pw");
    for (name, value) in
        [("aud", json!("coracle")), ("kid", Value::Null), ("nbf", json!(now() + 30)), ("exp", json!(5e9))]
    {
        let response = me(&fixture, &key.token_with(name, value)).expect(200).await;
        assert_eq!(response.string("principal"), format!("user:{USER}"));
    }
    for (token, reason) in [
        (key.token_with("iss", format!("{ISSUER}/")), "issuer other than --jwt-issuer"),
        (key.token_with("iss", Value::Null), "iss=null"),
        (key.token_with("aud", "vault"), "no audience in --jwt-audience"),
        (key.token_with("aud", Value::Null), "claim=aud"),
        (key.token_with("alg", "HS256"), "alg=HS256"),
        (key.token_with("alg", "none"), "malformed header, or an algorithm other than"),
        (Key::new("first").token(), "invalid signature"),
        (key.token_with("alg", "RS256"), "invalid signature"),
        (key.token_with("crit", json!(["extension"])), "is malformed"),
        (Key::new("unknown").token(), "from no key in --jwt-keys"),
        (key.token_with("exp", 1_000_000_000), "has expired exp=2001-09-09"),
        (key.token_with("exp", Value::Null), "claim=exp"),
        (key.token_with("exp", "never"), "malformed claims"),
        (key.token_with("nbf", now() + 3000), "not valid yet"),
        (key.token_with("sub", Value::Null), "claim=sub"),
        (key.token_with("sub", format!("{USER} ")), "no user has the JWT"),
        (key.token_with("sub", "ann"), "a user that has a password"),
    ] {
        // The second request finds the token in the cache, if it got there.
        for _ in 0..2 {
            let response = settled(&fixture, &token).await;
            assert!(response.contains("unauthenticated"), "{reason}: {response}");
            assert!(response.contains(reason), "{reason}: {response}");
        }
        // The audit log merges a client's rejections above ten a second, so repeat the request until it has a line.
        wait::until(reason, || async {
            settled(&fixture, &token).await;
            fixture.cluster.nodes[0].log().contains(reason).then_some(()).ok_or("not logged")
        })
        .await;
        assert!(!fixture.cluster.nodes[0].log().contains(token.rsplit('.').next().unwrap()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jwt_has_only_the_current_permissions_of_its_user() {
    let (fixture, _issuer, key) = start().await;
    run(&fixture, &format!("echo {} >t; c --token-file t kv put a before", key.token()));
    prints(
        &fixture,
        &[
            ("fails c --token-file t kv put b 1", "6\n…permission_denied…"),
            ("fails c --token-file t token new mine --own", "6\n…needs its password…"),
        ],
    );
    let mut watch = fixture.start("env CORACLE_TOKEN=$(cat t) coracle kv watch a >watch");
    fixture.has("watch", "before").await;
    run(&fixture, &format!("admin user delete {USER}"));
    assert_eq!(watch.code().await, Some(6));
    prints(
        &fixture,
        &[
            ("fails c --token-file t kv get a", "6\n…no user has…"),
            ("quiet admin auth disable; c --token-file t whoami", "…anonymous…"),
        ],
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_waits_and_streams_outlast_their_token_and_the_issuer() {
    let (mut fixture, issuer, key) = start().await;
    issuer.state().is_down = true;
    run(&fixture, &format!("admin kv put a before; echo {} >t", key.token_with("exp", now() + 20)));
    let start = |line: &str| fixture.start(&format!("coracle --token-file {line}"));
    let mut fixed = fixture.start("env CORACLE_TOKEN=$(cat t) coracle kv watch a >fixed");
    let _others = [start("t kv watch a >watch"), start("t queue work a -- cat >worker")];
    let mut holder = start("t lock a --ttl 1m 2>holder");
    for (file, text) in [("holder", "held"), ("watch", "before"), ("fixed", "before")] {
        fixture.has(file, text).await;
    }
    let mut waiters = Vec::new();
    for line in ["t lock a --ttl 1m --note first 2>waiter", "admin.token lock a --ttl 1m --note second"] {
        waiters.push(start(line));
        let claims = || run(&fixture, "admin lock show a").matches("\"session\"").count();
        wait::until("it waits", async || claims() > waiters.len()).await;
    }
    run(&fixture, &format!("echo {} >new; mv new t", key.token()));
    assert_eq!(fixed.code().await, Some(6), "a stream ends when its token expires");

    for value in ["rotated", "restarted"] {
        if value == "restarted" {
            restart(&mut fixture).await;
            logs(&fixture, "cannot load the JWT issuer's keys").await;
        }
        run(&fixture, &format!("admin kv put a {value}; admin queue send a {value}"));
        fixture.has("watch", value).await;
        fixture.has("worker", value).await;
    }
    holder.signal(Signal::TERM);
    assert_eq!(holder.code().await, Some(0), "{}", fixture.read("holder"));
    // The other waiter never releases the lock, so this one has kept its position.
    fixture.has("waiter", "held").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_follow_the_issuer_and_are_kept_while_it_fails() {
    let (mut fixture, issuer, old) = start().await;
    let new = Key::new("second");
    let old_token = old.token();
    issuer.state().keys.clear();
    me(&fixture, &new.token()).expect_error(503, "not_ready").await;
    logs(&fixture, "no key for RS256 or ES256").await;
    *issuer.state() = State { keys: vec![new.jwk()], bearer: "two", ..State::default() };
    me(&fixture, &new.token()).expect_error(503, "not_ready").await;
    logs(&fixture, "403 Forbidden").await;
    me(&fixture, &old_token).expect(200).await;

    run(&fixture, "echo two >bearer");
    assert!(settled(&fixture, &new.token()).await.contains(USER));
    assert!(settled(&fixture, &old_token).await.contains("from no key"));
    issuer.state().requests = 0;
    join_all((0..40).map(|id| me(&fixture, &old.token_with("kid", id.to_string())).send())).await;
    assert!(issuer.state().requests < 20, "requests share a reload");

    issuer.state().is_down = true;
    restart(&mut fixture).await;
    me(&fixture, &new.token()).expect(200).await;
    me(&fixture, &Key::new("third").token()).expect(503).await;
    fixture.cluster.nodes[0].set_variable("CORACLE_JWT_KEYS", &format!("{}/other", issuer.url));
    restart(&mut fixture).await;
    me(&fixture, &new.token()).expect(503).await;
}

#[tokio::test]
async fn a_key_file_is_read_again() {
    let mut fixture = closed().await;
    let [old, new] = ["old", "new"].map(Key::new);
    assert!(me(&fixture, &old.token()).expect(401).await.text().contains("only with --jwt-issuer"));
    run(&fixture, &format!("admin user add {USER} --no-password"));
    let file = fixture.path("keys.json");
    let publish =
        |key: &Key| std::fs::write(&file, format!("\u{feff}{}\r\n", json!({"keys": [key.jwk()]}))).unwrap();
    publish(&old);
    let flags = ["--jwt-issuer", ISSUER, "--jwt-audience", "coracle", "--jwt-keys", file.to_str().unwrap()];
    fixture.cluster.nodes[0].add_args(&flags);
    restart(&mut fixture).await;
    me(&fixture, &old.token()).expect(200).await;
    publish(&new);
    assert!(settled(&fixture, &new.token()).await.contains(USER));
}

#[tokio::test]
async fn unusable_settings_stop_the_start() {
    let folder = tempfile::tempdir().unwrap();
    let [file, missing] = ["discovery", "missing"].map(|it| folder.path().join(it).display().to_string());
    std::fs::write(&file, r#"{"jwks_uri":"/keys"}"#).unwrap();
    let url = |start: &str| format!("{start}:{}", ports::reserve());
    for (flags, reason) in [
        (&[][..], "must be set together"),
        (&["--jwt-keys", &file], "use its jwks_uri"),
        (&["--jwt-keys", &missing], "No such file"),
        (&["--jwt-keys", &file, "--jwt-keys-ca", &file], "need a URL"),
        (&["--jwt-keys", &url("ftp://127.0.0.1")], "must begin with https://"),
        (
            &["--jwt-keys", &url("http://127.0.0.1"), "--jwt-keys-token-file", &missing],
            "cannot read --jwt-keys-token-file",
        ),
    ] {
        let node =
            Node::new("n1", folder.path()).with_args(&["--jwt-issuer", ISSUER, "--jwt-audience", "coracle"]);
        let log = node.with_args(flags).expect_start_failure().await;
        assert!(log.contains(reason), "{reason}: {log}");
    }
}
