//! Tests that DNS obeys the role in `--dns-role`.

use std::sync::atomic::Ordering::Relaxed;

use coracle_app::App;
use coracle_app::dns::{self, LookupError, Selector};
use coracle_server::Config;
use hickory_proto::op::ResponseCode::{NXDomain, NoError, ServFail};
use hickory_proto::rr::RecordType::A;
use serde_json::json;

use super::{DnsServer, reason};

#[tokio::test]
async fn lookups_fail_with_a_reason_once_authentication_is_enabled_without_a_role() {
    let dns = DnsServer::start(|_| {}).await;
    dns.register("web/a", json!({"address": "10.0.0.1"})).await;
    assert_eq!(dns.records("web.service.coracle", A).await, ["10.0.0.1"]);
    assert!(dns.has_metric("role_missing 0").await);
    dns.anonymous.enable_auth().await;
    for name in ["web.service.coracle", "pg.leader.coracle"] {
        let response = dns.query(name, A).await;
        assert_eq!((response.response_code, response.answers.len()), (ServFail, 0));
        assert!(reason(&response).contains("without --dns-role"), "{response}");
    }
}

#[tokio::test]
async fn lookups_wait_while_a_new_cluster_is_enabling_authentication() {
    let server = DnsServer::start(|_| {}).await;
    server.register("web/a", json!({"address": "10.0.0.1"})).await;
    server.anonymous.expect_ok("POST /v1/elections/web/campaign?ttl=1h", "10.0.0.1").await;
    // A real node is in this state only briefly, so the test sets the flag in an `App` of its own.
    let app = App::new(server.http.node().clone(), Config::default());
    let errors = async || {
        let client = server.address.ip();
        let service = dns::service(&app, client, "web", &Selector::default()).await;
        [service.err(), dns::leader(&app, client, "web").await.err()]
    };
    assert_eq!(errors().await, [None, None]);
    app.auth.is_enabling.store(true, Relaxed);
    assert_eq!(errors().await, [Some(LookupError::Loading), Some(LookupError::Loading)]);

    server.anonymous.enable_auth().await;
    let errors = errors().await;
    assert!(errors.iter().all(|error| matches!(error, Some(LookupError::NoRole(_)))), "{errors:?}");
}

#[tokio::test]
async fn changes_to_the_role_apply_to_the_next_query() {
    let dns = DnsServer::start(|config| config.dns_role = Some("resolver".to_owned())).await;
    for service in ["web", "secret"] {
        dns.register(&format!("{service}/a"), json!({"address": "10.0.0.1"})).await;
    }
    dns.anonymous.expect_ok("POST /v1/elections/web/campaign?ttl=1h", "10.0.0.1").await;
    let admin = dns.anonymous.enable_auth().await;
    let codes = async || {
        let mut codes = Vec::new();
        for name in ["web.service", "secret.service", "absent.service", "web.leader"] {
            let response = dns.query(&format!("{name}.coracle"), A).await;
            assert!(response.response_code == NoError || response.answers.is_empty());
            codes.push(response.response_code);
        }
        codes
    };
    assert_eq!(codes().await, [ServFail; 4]);
    assert!(reason(&dns.query("web.service.coracle", A).await).contains("role=resolver"));

    admin.allow("resolver", &["read services/web"]).await;
    assert_eq!(codes().await, [NoError, NXDomain, NXDomain, NXDomain]);
    let denied = dns.query("secret.service.v1.tag.coracle", A).await;
    assert!(reason(&denied).contains("missing=\"read services/secret\""), "{denied}");

    admin.allow("resolver", &["read elections/*", "read services/s*"]).await;
    assert_eq!(codes().await, [NXDomain, NoError, NXDomain, NoError]);

    admin.expect_ok("DELETE /v1/auth/roles/resolver", "").await;
    assert_eq!(codes().await, [ServFail; 4]);
}

#[tokio::test]
async fn the_dry_run_reports_lookups_that_would_fail() {
    let dns = DnsServer::start(|config| config.dns_role = Some("resolver".to_owned())).await;
    dns.register("web/a", json!({"address": "10.0.0.1"})).await;
    let findings = async || {
        let report = dns.anonymous.expect_ok("GET /v1/auth/dry-run", "").await;
        let all = report["rejections"].as_array().cloned().unwrap();
        all.into_iter()
            .filter(|it| it["principal"] == "dns")
            .map(|it| it["missing"].clone())
            .collect::<Vec<_>>()
    };
    dns.anonymous.allow("resolver", &["read services/other"]).await;
    assert_eq!(dns.records("web.service.coracle", A).await, ["10.0.0.1"]);
    assert_eq!(findings().await, [json!(["read services/web"])]);
    dns.anonymous.allow("resolver", &["read services/*"]).await;
    assert!(findings().await.is_empty());
}

#[tokio::test]
async fn a_parent_exists_only_if_a_name_below_it_is_visible() {
    let dns = DnsServer::start(|config| config.dns_role = Some("resolver".to_owned())).await;
    dns.register("team.api/a", json!({"address": "10.0.0.1"})).await;
    let admin = dns.anonymous.enable_auth().await;
    for (rule, code) in
        [("read services/team.*", NoError), ("read services/api", NXDomain), ("read services/x", NXDomain)]
    {
        admin.allow("resolver", &[rule]).await;
        let response = dns.query("api.service.coracle", A).await;
        assert_eq!(
            (response.response_code, response.authoritative, response.authorities.len()),
            (code, true, 1),
            "{rule}"
        );
    }
}
