//! Tests which records each name has.

use coracle_test_support::wait;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType::{A, AAAA, NS, SOA, SRV, TXT};
use serde_json::json;

use super::{DnsServer, reason};

const NONE: [&str; 0] = [];

#[tokio::test]
async fn services_have_address_and_srv_records() {
    let dns = DnsServer::start(|_| {}).await;
    for (id, description) in [
        (
            "a",
            json!({"address": "10.0.0.1", "port": 80, "ports": {"grpc": 90}, "zone": "east", "tags": ["v1.2"]}),
        ),
        ("b", json!({"address": "10.0.0.1", "port": 81, "weight": 1000, "zone": "east"})),
        ("c", json!({"address": "fd00::3", "port": 80, "weight": 1, "tags": ["v1.2"]})),
        ("no-port", json!({"address": "10.0.0.4"})),
        ("no-weight", json!({"address": "10.0.0.5", "port": 80, "weight": 0})),
        ("name", json!({"address": "Web-6.example", "port": 80})),
        ("name-and-ip", json!({"address": "web-7", "port": 80, "meta": {"dns_ip": "10.0.0.7"}})),
        ("twin", json!({"address": "10.0.0.7", "port": 80})),
    ] {
        dns.register(&format!("team.web/{id}"), description).await;
    }
    let name = "team.web.service.coracle";
    assert_eq!(dns.records(name, A).await, ["10.0.0.1", "10.0.0.4", "10.0.0.7"]);
    assert_eq!(dns.records(name, AAAA).await, ["fd00::3"]);
    let ipv6 = "fd000000000000000000000000000003.addr.coracle";
    assert_eq!(
        dns.records(name, SRV).await,
        [
            "1 12800 80 0a000007.addr.coracle.",
            &format!("1 64 80 {ipv6}."),
            "1 6400 80 0a000001.addr.coracle.",
            "1 6400 80 web-6.example.",
            "1 64000 81 0a000001.addr.coracle.",
        ]
    );
    assert_eq!(dns.query(name, SRV).await.additionals.len(), 3);
    assert_eq!(dns.records(ipv6, AAAA).await, ["fd00::3"]);
    assert_eq!(dns.records("0a000007.addr.coracle", A).await, ["10.0.0.7"]);
    assert_eq!(
        dns.records("_grpc._tcp.team.web.service.east.zone.coracle", SRV).await,
        ["1 6400 90 0a000001.addr.coracle.", "1 64000 81 0a000001.addr.coracle."]
    );
    assert_eq!(dns.records("team.web.service.v1.2.tag.coracle", SRV).await.len(), 2);
    assert_eq!(dns.records("team.web.service.v1.2.tag.east.zone.coracle", SRV).await.len(), 1);
    assert_eq!(dns.records("team.web.service.v1.tag.coracle", SRV).await, NONE);
}

#[tokio::test]
async fn answers_follow_the_list_of_healthy_instances() {
    let dns = DnsServer::start(|_| {}).await;
    for n in 1..=5 {
        dns.register(&format!("web/{n}"), json!({"address": format!("10.0.0.{n}")})).await;
    }
    for (line, body, count) in [
        ("POST /v1/services/web/instances/1/renew?status=warning", "", 5),
        ("POST /v1/services/web/instances/1/drain?deadline=1h", "", 4),
        ("POST /v1/services/web/instances/2/report?result=error", "", 4),
        ("POST /v1/services/web/instances/2/report?result=error", "", 3),
        ("POST /v1/services/web/instances/3/renew?status=critical", "", 2),
        ("PUT /v1/services/web", r#"{"protect":0.75}"#, 4),
        ("PUT /v1/services/web/instances/6", r#"{"address":"10.0.0.6","unverified":true}"#, 4),
        ("POST /v1/services/web/instances/6/renew?status=critical", "", 4),
        ("DELETE /v1/services/web", "", 2),
        ("DELETE /v1/services/web/instances/4", "", 1),
        ("POST /v1/services/web/instances/5/renew?status=maintenance", "", 1),
        // The ejected instance was better than none.
        ("DELETE /v1/services/web/instances/2", "", 0),
    ] {
        dns.anonymous.expect_ok(line, body).await;
        let healthy = dns.anonymous.expect_ok("GET /v1/services/web?healthy=true", "").await;
        let listed = healthy["items"].as_array().unwrap().iter().map(|it| it["address"].as_str().unwrap());
        let listed: Vec<_> = listed.collect();
        assert_eq!(listed.len(), count, "{line}");
        wait::until(line, async || dns.records("web.service.coracle", A).await == listed).await;
    }
}

#[tokio::test]
async fn a_service_reports_its_dns_name_only_if_that_resolves() {
    let dns = DnsServer::start(|config| config.dns_domain = "sd.example".to_owned()).await;
    for (service, is_served) in
        [("team-a.api", true), ("Web", false), ("_web", false), (&"w".repeat(64), false)]
    {
        dns.register(&format!("{service}/a"), json!({"address": "10.0.0.1"})).await;
        let shown = dns.anonymous.expect_ok(&format!("GET /v1/services/{service}"), "").await;
        assert_eq!(shown.get("dns_name").is_some(), is_served, "{shown}");
        if let Some(name) = shown["dns_name"].as_str() {
            assert_eq!(dns.records(name, A).await, ["10.0.0.1"]);
        }
    }
}

#[tokio::test]
async fn a_service_can_disappear_and_return() {
    let dns = DnsServer::start(|_| {}).await;
    for address in ["10.0.0.1", "10.0.0.2"] {
        assert!(dns.is_absent("web.service.coracle").await);
        dns.register("web/a", json!({"address": address})).await;
        assert_eq!(dns.records("web.service.coracle", A).await, [address]);
        dns.anonymous.expect_ok("DELETE /v1/services/web/instances/a", "").await;
        wait::until("it is gone", async || dns.is_absent("web.service.coracle").await).await;
    }
}

#[tokio::test]
async fn the_leader_name_follows_the_election() {
    let dns = DnsServer::start(|_| {}).await;
    assert!(dns.is_absent("pg.leader.coracle").await);
    for (value, addresses, targets) in [
        ("10.0.0.1:5432", &["10.0.0.1"][..], &["1 6400 5432 0a000001.addr.coracle."][..]),
        ("10.0.0.2", &["10.0.0.2"], &[]),
        ("pg-1.test:5432", &["pg-1.test."], &["1 6400 5432 pg-1.test."]),
        ("not an address", &[], &[]),
    ] {
        let session = dns.http.session().await;
        dns.anonymous.expect_ok(&format!("POST /v1/elections/pg/campaign?session={session}"), value).await;
        assert_eq!(dns.records("pg.leader.coracle", A).await, addresses);
        assert_eq!(dns.records("_postgresql._tcp.pg.leader.coracle", SRV).await, targets);
        dns.anonymous.expect_ok(&format!("DELETE /v1/sessions/{session}"), "").await;
    }
}

#[tokio::test]
async fn the_zone_has_an_apex_and_negative_answers() {
    let dns = DnsServer::start(|config| config.dns_domain = "sd.example".to_owned()).await;
    dns.register("web/a", json!({"address": "10.0.0.1"})).await;
    let soa = "ns.sd.example. hostmaster.sd.example. 1 3600 600 86400 1";
    assert_eq!(dns.records("sd.example", SOA).await, [soa]);
    assert_eq!(dns.records("sd.example", NS).await, ["ns.sd.example."]);
    assert_eq!(dns.records("ns.sd.example", A).await, ["127.0.0.1"]);

    let mixed_case = dns.query("wEb.SerViCE.Sd.examplE", A).await;
    assert_eq!(mixed_case.queries[0].name.to_ascii(), "wEb.SerViCE.Sd.examplE.");
    assert_eq!(mixed_case.answers[0].to_string(), "wEb.SerViCE.Sd.examplE. 2 IN A 10.0.0.1");

    for (name, kind, code) in [
        ("web.service.sd.example", AAAA, ResponseCode::NoError),
        ("web.service.sd.example", TXT, ResponseCode::NoError),
        ("other.service.sd.example", A, ResponseCode::NXDomain),
        ("service.sd.example", A, ResponseCode::NoError),
        ("sd.example", A, ResponseCode::NoError),
        ("web.sd.example", A, ResponseCode::NXDomain),
    ] {
        let response = dns.query(name, kind).await;
        assert_eq!((response.response_code, response.answers.len()), (code, 0), "{name}");
        assert_eq!(response.authorities[0].to_string(), format!("sd.example. 1 IN SOA {soa}"));
    }
    let outside = dns.query("web.service.coracle", A).await;
    assert_eq!(outside.response_code, ResponseCode::Refused);
    assert!(!outside.authoritative);
    assert!(!outside.recursion_available);
    assert!(reason(&outside).contains("--dns-domain"));
    assert!(dns.has_metric("responses_total{rcode=\"NXDOMAIN\"} 2").await);
    assert!(dns.has_metric("responses_total{rcode=\"REFUSED\"} 1").await);
}

#[tokio::test]
async fn a_name_exists_only_if_something_is_at_or_below_it() {
    let dns = DnsServer::start(|_| {}).await;
    let parents = [
        "b.api.service",
        "api.service",
        "api.service.v1.tag",
        "_tcp.a.b.api.service",
        "main.leader",
        "idle.service",
    ];
    let others = [
        "a.service",
        "b.service",
        "pi.service",
        "x.a.b.api.service",
        "_tcp.mail.service",
        "_ldap._tcp.service",
        "api.leader",
    ];
    for name in parents {
        assert!(dns.is_absent(&format!("{name}.coracle")).await, "{name}");
    }
    dns.register("a.b.api/1", json!({"address": "10.0.0.1"})).await;
    dns.anonymous.expect_ok("POST /v1/elections/pg.main/campaign?ttl=1h", "10.0.0.1").await;
    dns.anonymous.expect_ok("PUT /v1/services/idle", r#"{"protect":0.5}"#).await;
    for name in parents {
        assert_eq!(dns.records(&format!("{name}.coracle"), A).await, NONE, "{name}");
    }
    for name in others {
        assert!(dns.is_absent(&format!("{name}.coracle")).await, "{name}");
    }
    dns.anonymous.expect_ok("DELETE /v1/services/a.b.api/instances/1", "").await;
    wait::until("the parent is gone", async || dns.is_absent("api.service.coracle").await).await;
}
