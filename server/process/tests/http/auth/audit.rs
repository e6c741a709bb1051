//! Tests of what the audit log records, and of the limits on its size.

mod coverage;

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use coracle_test_support::wait;
use serde_json::{Value, json};

use super::identity::basic;
use super::{TestPrincipal, start_with_auth_config};

/// Waits until the audit log has the given number of lines, and returns them.
pub async fn lines(path: &Path, count: usize) -> Vec<Value> {
    let read = || std::fs::read_to_string(path).unwrap_or_default();
    wait::until("the lines are written", async || read().matches('\n').count() >= count).await;
    assert!(!read().contains("SECRET"), "{}", read());
    assert!(!read().contains("cor_0"), "{}", read());
    assert!(!read().contains(|it: char| it != '\n' && it.is_control()), "{}", read());
    read().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn records_denials_and_admin_changes_without_secrets() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit");
    let (server, admin) = start_with_auth_config(|config| config.audit_log = Some(path.clone())).await;
    let nobody = TestPrincipal::anonymous(&server);
    admin.allow("team", &["break locks/a.*"]).await;
    admin.expect_ok("PUT /v1/auth/users/ann", r#"{"roles":["team"],"password":"SECRET"}"#).await;
    let ann = basic(&nobody, "ann", "SECRET");
    admin.expect_ok("POST /v1/locks/a.x/acquire?ttl=1h", "").await;
    ann.expect_ok("GET /v1/locks/a.x", "").await;
    let broken = ann.expect_ok("DELETE /v1/locks/a.x?reason=stuck", "").await;
    ann.expect_denied("write kv/%0A%1B%C2%9B", "PUT /v1/kv/%0a%1b%c2%9b?password=SECRET", "SECRET").await;
    basic(&nobody, "ann", "SECRET2").expect_error("unauthenticated", "GET /v1/kv/\u{9b}", "").await;
    nobody
        .expect_error("unauthenticated", "POST /v1/auth/login", r#"{"user":"SECRET","password":"ann"}"#)
        .await;
    let problem =
        nobody.expect_error("invalid_argument", "POST /v1/auth/login", "user=ann&password=SECRET").await;
    assert!(!problem.to_string().contains("SECRET"), "{problem}");

    let written = lines(&path, 8).await;
    let gists: Vec<_> = written.iter().map(|it| json!([it["who"], it["what"], it["outcome"]])).collect();
    let expected = json!([
        ["anonymous", "POST /v1/auth/init", "done"],
        ["token:admin", "PUT /v1/auth/roles/team", "done"],
        ["token:admin", "PUT /v1/auth/users/ann", "done"],
        ["user:ann", "DELETE /v1/locks/a.x?reason=stuck", "done"],
        ["user:ann", "PUT /v1/kv/%0a%1b%c2%9b", "permission_denied"],
        ["user:ann", "GET /v1/kv/\u{9b}", "unauthenticated"],
        ["anonymous", "POST /v1/auth/login", "unauthenticated"],
        ["anonymous", "POST /v1/auth/login", "invalid_argument"],
    ]);
    assert_eq!(json!(gists), expected);
    assert!(written.iter().all(|it| it["from"] == "127.0.0.1"));
    assert!(written[1]["detail"].as_str().unwrap().contains("read,break locks/a.*"));
    assert_eq!(written[3]["revision"], broken["revision"]);

    std::fs::rename(&path, folder.path().join("audit.1")).unwrap();
    admin.expect_ok("DELETE /v1/auth/users/ann", "").await;
    assert_eq!(lines(&path, 1).await[0]["what"], "DELETE /v1/auth/users/ann");
    let problem =
        admin.expect_error("invalid_argument", &format!("DELETE /v1/auth/tokens/{}", super::ADMIN), "").await;
    assert!(!problem.to_string().contains("cor_0"), "{problem}");
    assert_eq!(lines(&path, 2).await[1]["what"], "DELETE /v1/auth/tokens/cor_…");
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_the_parameters_of_the_route() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit");
    let (_server, admin) = start_with_auth_config(|config| config.audit_log = Some(path.clone())).await;

    let dismissal = "POST /v1/attention/dismiss?family=topics&name=t&subscription=s";
    admin.expect_ok(dismissal, "").await;
    admin.expect_error("invalid_argument", "POST /v1/queues/q/break?reason=x&token=SECRET", "").await;

    let written = lines(&path, 3).await;
    assert_eq!(written[1]["what"], dismissal);
    assert_eq!(written[2]["what"], "POST /v1/queues/q/break?reason=x");
}

#[test]
fn a_flood_from_many_addresses_is_counted_and_displaces_nothing() {
    use coracle_host::audit::{AuditEntry, AuditFile, AuditLog, MAX_SOURCES};
    let folder = tempfile::tempdir().unwrap();
    let audit = AuditLog::default();
    let path = folder.path().join("audit");
    audit.write_to(AuditFile::open(&path).unwrap());
    let time = coracle_api::Instant::from_unix_ms(0);
    let long = "x".repeat(2_000);
    let entry =
        AuditEntry { time, who: "", from: None, what: "", detail: "", outcome: "refused", revision: 0 };
    for address in 0..u32::try_from(MAX_SOURCES).unwrap() + 7 {
        let from = Some(std::net::Ipv4Addr::from(address).into());
        for request in 0..20 {
            let _ = audit.record_denial(&AuditEntry { from, what: &format!("{request}{long}"), ..entry });
        }
    }
    audit.write_counts(coracle_api::Instant::from_unix_ms(1_000));
    audit.record_action(&AuditEntry { outcome: "done", ..entry });
    let written = tokio::runtime::Runtime::new().unwrap().block_on(lines(&path, 501));
    let sum = |field, default| written.iter().map(|it| it[field].as_u64().unwrap_or(default)).sum::<u64>();
    assert_eq!((written.len(), &written[500]["outcome"]), (501, &json!("done")));
    assert_eq!((sum("count", 1), sum("left_out", 0)), (20 * MAX_SOURCES as u64 + 1, 20 * 7));
    assert!(std::fs::metadata(&path).unwrap().len() < 600_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_loop_is_folded_into_counts_and_hides_no_other_client() {
    const RETRIES: usize = 600;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit");
    let (server, admin) = start_with_auth_config(|config| config.audit_log = Some(path.clone())).await;
    let team = admin.token_with_rules("team", &[]).await;
    let mut looping = crate::support::client::Client::connect(server.address).await;
    for retry in 1..=RETRIES {
        assert_eq!(looping.get("/v1/kv/loop").await.status, 401);
        if retry.is_multiple_of(RETRIES / 5) {
            team.expect_error("permission_denied", "GET /v1/kv/probe", "").await;
        }
    }
    let counts = async |what: &str| -> Vec<u64> {
        let all = lines(&path, 1).await.into_iter().filter(|line| line["what"] == what);
        all.map(|line| line["count"].as_u64().unwrap_or(1)).collect()
    };
    let is_complete = async || counts("GET /v1/kv/loop").await.iter().sum::<u64>() == RETRIES as u64;
    wait::until("every retry is counted", is_complete).await;
    assert!(counts("GET /v1/kv/loop").await.len() < RETRIES);
    wait::until("every probe has a line", async || counts("GET /v1/kv/probe").await == [1; 5]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn anonymous_clients_cause_only_short_lines() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("audit");
    let (server, _) = start_with_auth_config(|config| config.audit_log = Some(path.clone())).await;
    TestPrincipal::anonymous(&server)
        .expect_error("invalid_argument", &format!("POST /v1/auth/login?reason={}", "x".repeat(30_000)), "x")
        .await;
    assert!(lines(&path, 2).await[1].to_string().len() < 2_000);
}
