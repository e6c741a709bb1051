//! Tests tokens and logins on calls and streams, and the handling of 401, 403 and 429 responses.

use std::time::Duration;

use coracle_client::api::ErrorCode;
use coracle_client::api::auth::{
    AuthTxn, OwnTokenConfig, RoleSpec, Rotation, Secret, TokenConfig, UserConfig,
};
use coracle_client::{Builder, Coracle, Expect, LossReason, SessionState};
use coracle_test_support::openapi;
use tokio::time::Instant;

use crate::fake::{Fake, Reply, Request};
use crate::sessions::ID;

const LOGIN: &str = "POST /v1/auth/login";
const STATUS: &str = r#"{"closed":true}"#;

fn builder(server: &Fake) -> Builder {
    Coracle::builder().endpoints([&server.url])
}

/// Returns the documented operations under `prefix`, such as `GET /path`, sorted.
fn operations(prefix: &str) -> Vec<String> {
    let paths =
        openapi::DOCUMENT["paths"].as_object().unwrap().iter().filter(|(path, _)| path.starts_with(prefix));
    let mut all = Vec::new();
    for (path, methods) in paths {
        all.extend(
            methods.as_object().unwrap().keys().map(|method| format!("{} {path}", method.to_uppercase())),
        );
    }
    all.sort();
    all
}

fn logged_in(number: u32, valid_for: &str) -> Reply {
    Reply::json(200, format!(r#"{{"token":"planted{number}","valid_for":"{valid_for}"}}"#))
}

#[tokio::test]
async fn calls_share_a_login_and_log_in_again_once_it_expires() {
    let mut logins = 0;
    let server = Fake::start(move |request| match request.header("authorization") {
        None => {
            logins += 1;
            logged_in(logins, "12h")
        }
        Some("Bearer planted2") => Reply::json(200, STATUS),
        Some(_) => Reply::problem(ErrorCode::Unauthenticated),
    })
    .await;
    let builder = builder(&server).password("ann", "planted");
    let client = builder.clone().build().unwrap();
    let auth = client.auth();
    futures::future::try_join_all((0..8).map(|_| auth.status())).await.unwrap();
    assert_eq!(server.lines().iter().filter(|line| *line == LOGIN).count(), 2);
    let debug_output = format!("{builder:?} {client:?} {:?}", builder.clone().bearer("planted").build());
    assert!(!debug_output.contains("planted"), "{debug_output}");
}

#[tokio::test]
async fn login_is_refreshed_before_it_expires() {
    let answer =
        |it: &Request| if it.line() == LOGIN { logged_in(1, "0s") } else { Reply::json(200, STATUS) };
    let server = Fake::start(answer).await;
    let auth = builder(&server).password("ann", "a").build().unwrap().auth();
    auth.status().await.and(auth.status().await).unwrap();
    assert_eq!(server.lines(), [LOGIN, "GET /v1/auth/status"].repeat(2));
}

#[tokio::test]
async fn a_wrong_password_or_token_is_tried_once_and_no_redirect_is_followed() {
    let server = Fake::start(|_| Reply::problem(ErrorCode::Unauthenticated)).await;
    for builder in [builder(&server).password("ann", "a"), builder(&server).bearer("a")] {
        let error = builder.build().unwrap().kv().put("k", "v").await.unwrap_err();
        assert_eq!(error.error_code(), Some(ErrorCode::Unauthenticated));
    }
    assert_eq!(server.seen().len(), 2);
    let elsewhere = format!("{}/v1/limits", server.url);
    let moved = Fake::start(move |_| Reply::json(307, "").header("location", &elsewhere)).await;
    builder(&moved).bearer("a").build().unwrap().auth().status().await.unwrap_err();
    assert_eq!(server.seen().len(), 2);
}

#[tokio::test]
async fn token_whose_response_is_lost_is_created_once_and_never_printed() {
    let mut is_first = true;
    let server = Fake::start(move |request| {
        if std::mem::take(&mut is_first) {
            Reply::Cut
        } else {
            Reply::json(201, String::from_utf8_lossy(&request.body))
        }
    })
    .await;
    let config = TokenConfig { roles: vec!["r".into()], ..TokenConfig::default() };
    let error = builder(&server).build().unwrap().auth().create_token("ci", &config).await.unwrap_err();
    assert!(!format!("{error} {error:?}").contains("cor_"), "{error}");
    let [first, second] = &server.seen()[..] else { panic!("{:?}", server.lines()) };
    assert_eq!(first.body, second.body);
    assert!(serde_json::from_slice::<TokenConfig>(&first.body).unwrap().token.unwrap().is_token());
}

#[tokio::test]
async fn a_rotation_whose_response_is_lost_is_confirmed_with_the_new_secret() {
    let mut is_first = true;
    let server = Fake::start(move |request| match request.header("authorization") {
        _ if std::mem::take(&mut is_first) => Reply::Cut,
        Some("Bearer old") => Reply::problem(ErrorCode::Unauthenticated),
        _ => Reply::json(200, r#"{"name":"ci","roles":[],"made":"2026-01-01T00:00:00Z","revision":1}"#),
    })
    .await;
    builder(&server).bearer("old").build().unwrap().auth().rotate_token(&Rotation::default()).await.unwrap();
    let [first, _, last] = &server.seen()[..] else { panic!("{:?}", server.lines()) };
    let new = serde_json::from_slice::<Rotation>(&first.body).unwrap().token.unwrap();
    assert_eq!(
        (&last.body, last.header("authorization")),
        (&first.body, Some(&*format!("Bearer {}", new.0)))
    );
}

#[tokio::test]
async fn session_whose_renewal_is_denied_stays_valid_and_is_renewed_until_its_deadline() {
    let session =
        format!(r#"{{"id":"{ID}","ttl":"3s","valid_for":"3s","state":"active","holds":[],"revision":1}}"#);
    let server = Fake::start(move |request| {
        if request.target.contains(ID) {
            Reply::problem(ErrorCode::PermissionDenied)
        } else {
            Reply::json(201, &session)
        }
    })
    .await;
    let before = Instant::now();
    let session = builder(&server).build().unwrap().session().open().await.unwrap();
    assert_eq!(session.refused().await, LossReason::Forbidden);
    assert_ne!(session.state(), SessionState::Active);
    assert_eq!(session.lost().await, LossReason::Forbidden);
    assert!(before.elapsed() >= Duration::from_millis(2900));
    assert!(server.lines().iter().filter(|line| line.contains("/renew")).count() > 2);
}

#[tokio::test]
async fn rate_limit_error_reports_how_long_to_wait() {
    let server = Fake::start(|_| Reply::problem(ErrorCode::LimitReached).header("retry-after", "7")).await;
    let error = builder(&server).build().unwrap().session().open().await.unwrap_err();
    assert_eq!((error.retry_after(), server.seen().len()), (Some(Duration::from_secs(7)), 1));
}

#[tokio::test]
async fn each_openapi_auth_operation_has_a_client_method() {
    let server = Fake::start(|_| Reply::problem(ErrorCode::PermissionDenied)).await;
    let auth = builder(&server).build().unwrap().auth();
    let secret = Secret("s".into());
    let _ = (
        auth.caller_info().await,
        auth.status().await,
        auth.set_closed(true).await,
        auth.initialize(&secret).await,
    );
    let _ = (
        auth.login("a", &secret).await,
        auth.logout().await,
        auth.change_password("a", &secret, &secret).await,
    );
    let _ = (auth.list_roles().await, auth.role_info("a").await, auth.remove_role("a").await);
    let _ = (auth.users().await, auth.user("a").await, auth.delete_user("a").await);
    let _ = (auth.list_tokens().await, auth.token_info("a").await, auth.revoke_token("a").await);
    let _ = auth.set_role_config("a", &RoleSpec::default(), Expect::Absent).await;
    let _ = auth.set_user("a", &UserConfig::default(), Expect::Present).await;
    let _ = auth.recreate_token("a", &TokenConfig::default()).await;
    let _ = (auth.own_tokens().await, auth.revoke_own_token("a").await, auth.logins("a").await);
    let _ = auth.create_own_token("a", &OwnTokenConfig::default()).await;
    let _ = auth.rotate_token(&Rotation::default()).await;
    let _ = auth.txn(&AuthTxn::default()).await;
    let _ = (auth.check("role:a", "read *").await, auth.dry_run().await);
    let mut requests: Vec<_> =
        server.lines().iter().map(|it| it.split('?').next().unwrap().to_owned()).collect();
    requests.sort();
    let documented = operations("/v1/auth/");
    assert_eq!(requests, documented.iter().map(|it| it.replace("{name}", "a")).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_rejected_password_from_a_file_is_sent_once_and_its_successor_at_once() {
    let server = Fake::start(|request| match request.header("authorization") {
        Some(_) => Reply::json(200, STATUS),
        None if String::from_utf8_lossy(&request.body).contains("right") => logged_in(1, "12h"),
        None => Reply::problem(ErrorCode::Unauthenticated),
    })
    .await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "wrong").unwrap();
    let auth = builder(&server).password_file("ann", file.path()).build().unwrap().auth();
    for content in ["wrong", "", "wrong\n"] {
        std::fs::write(&file, content).unwrap();
        assert_eq!(auth.status().await.unwrap_err().error_code(), Some(ErrorCode::Unauthenticated));
    }
    std::fs::write(&file, "right").unwrap();
    auth.status().await.unwrap();
    assert_eq!(server.lines(), [LOGIN, LOGIN, "GET /v1/auth/status"]);
}

#[tokio::test]
async fn a_token_file_is_reread_when_its_token_lacks_permission() {
    let server = Fake::start(|request| match request.header("authorization") {
        Some("Bearer new") => Reply::json(200, STATUS),
        _ => Reply::problem(ErrorCode::PermissionDenied),
    })
    .await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "old").unwrap();
    let auth = builder(&server).token_file(file.path()).build().unwrap().auth();
    auth.status().await.unwrap_err();
    std::fs::write(&file, "new").unwrap();
    auth.status().await.unwrap();
    assert_eq!(server.seen().len(), 3);
}

#[tokio::test]
async fn a_proxy_that_decodes_slashes_is_named_as_the_likely_cause() {
    let server = Fake::start(|_| Reply::problem(ErrorCode::RouteNotFound)).await;
    let client = builder(&server).build().unwrap();
    for (queue, has_hint) in [("team/jobs", true), ("jobs", false)] {
        let error = client.queue(queue).send("x").await.unwrap_err();
        assert_eq!(error.to_string().contains("a proxy has probably decoded"), has_hint, "{error}");
    }
}
