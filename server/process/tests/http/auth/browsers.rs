//! Tests of signing in from a browser, which uses `fetch` with a bearer token and neither cookies nor CORS.

use serde_json::json;

use super::{TestPrincipal, start_with_auth};
use crate::support::client::RawResponse;

const FIREFOX: (&str, &str) =
    ("User-Agent", "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0");

fn offers(response: &RawResponse, scheme: &str) -> bool {
    response.headers.iter().any(|(name, value)| name == "www-authenticate" && value.starts_with(scheme))
}

#[tokio::test(flavor = "multi_thread")]
async fn only_clients_other_than_browsers_get_a_basic_challenge() {
    let (server, _) = start_with_auth().await;
    let anonymous = TestPrincipal::anonymous(&server);
    for (header, is_browser) in [
        (("Coracle-Console", "1"), true),
        (("Sec-Fetch-Dest", "document"), true),
        (FIREFOX, true),
        (("User-Agent", "Wget/1.25.0"), false),
        (("User-Agent", "Mozilla/5.0 (Windows NT 10.0; en-US) PowerShell/7.5.0"), false),
        (("Accept-Language", "en-US"), false),
    ] {
        for (line, body) in
            [("GET /v1/kv/k", ""), ("POST /v1/auth/login", r#"{"user":"USER","password":"x"}"#)]
        {
            // Each name has its own allowance of failed logins.
            let body = body.replace("USER", &format!("u{}", header.1.len()));
            let response = anonymous.call_with(line, &[header], &body).await;
            let seen = (response.status, offers(&response, "Bearer"), offers(&response, "Basic"));
            assert_eq!(seen, (401, true, !is_browser), "{line} {header:?}");
        }
    }
    let v2 = anonymous.send("GET /v2/keys/k", &[FIREFOX], "").await.response(false).await;
    assert_eq!((v2.status, offers(&v2, "Basic")), (401, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_login_uses_no_cookie_and_is_not_shared_with_other_origins() {
    let (server, admin) = start_with_auth().await;
    let anonymous = TestPrincipal::anonymous(&server);
    admin.expect_ok("PUT /v1/auth/users/ann", r#"{"password":"right"}"#).await;
    let login =
        anonymous.call_with("POST /v1/auth/login", &[FIREFOX], r#"{"user":"ann","password":"right"}"#).await;
    let token = login.json()["token"].as_str().unwrap().to_owned();
    assert!(admin.with_bearer(&token).expect_ok("GET /v1/auth/me", "").await["expires"].is_string());
    let cookie = anonymous.call_with("GET /v1/auth/me", &[("Cookie", &format!("token={token}"))], "").await;
    assert_eq!(cookie.status, 401);

    let foreign = [FIREFOX, ("Origin", "http://other.example"), ("Access-Control-Request-Method", "GET")];
    let preflight = anonymous.send("OPTIONS /v1/auth/me", &foreign, "").await.response(false).await;
    let read = admin.call_with("GET /v1/auth/me", &foreign[..2], "").await;
    for (name, _) in [login, preflight, read].iter().flat_map(|response| &response.headers) {
        assert_ne!(name, "set-cookie", "{name}");
        assert!(!name.starts_with("access-control-"), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_site_cannot_start_a_backup() {
    let (_running, admin) = start_with_auth().await;
    for (site, status) in [("cross-site", 403), ("same-site", 403), ("same-origin", 200), ("none", 200)] {
        let mut client = admin.send("GET /v1/snapshot", &[("Sec-Fetch-Site", site)], "").await;
        let response = client.response(false).await;
        assert_eq!(response.status, status, "{site}");
        assert!(status == 200 || response.text().contains("cross-origin backups"), "{}", response.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn me_lists_the_rules_as_data() {
    let (_running, admin) = start_with_auth().await;
    let all = ["read", "write", "break", "purge", "configure", "admin"];
    let me = admin.expect_ok("GET /v1/auth/me", "").await;
    assert_eq!(
        (&me["admin"], &me["rules"]),
        (&json!(true), &json!([{"verbs": all, "family": "*", "prefix": ""}]))
    );

    let cases = [
        ("admin */a.*", json!({"verbs": all, "family": "*", "prefix": "a."})),
        ("write locks/deploy", json!({"verbs": ["read", "write"], "family": "locks", "name": "deploy"})),
        ("write kv/a%20b/*", json!({"verbs": ["write"], "family": "kv", "prefix": "a b/"})),
        ("read kv/a to m", json!({"verbs": ["read"], "family": "kv", "start": "a", "end": "m"})),
        ("read kv/x to *", json!({"verbs": ["read"], "family": "kv", "start": "x"})),
        ("read kv/p/ to p0", json!({"verbs": ["read"], "family": "kv", "prefix": "p/"})),
        ("read cluster", json!({"verbs": ["read"], "family": "cluster", "prefix": ""})),
        ("read kv/%FF", json!(null)),
    ];
    for (index, (rule, expected)) in cases.into_iter().enumerate() {
        let team = admin.token_with_rules(&format!("team{index}"), &[rule]).await;
        let me = team.expect_ok("GET /v1/auth/me", "").await;
        assert_eq!((&me["rules"][0], me.get("admin")), (&expected, None), "{rule}");
    }
}
