//! Tests the CNAME answers for instances whose addresses are host names.

use hickory_proto::op::ResponseCode::ServFail;
use hickory_proto::rr::RecordType::{A, AAAA, CNAME, SRV};
use serde_json::json;

use super::{DnsServer, reason};

const NAME: &str = "db.service.coracle";

#[tokio::test]
async fn a_name_with_only_host_names_is_an_alias() {
    let dns = DnsServer::start(|_| {}).await;
    dns.register("db/a", json!({"address": "DB.test", "port": 5432, "tags": ["managed"]})).await;
    for kind in [A, AAAA, CNAME] {
        assert_eq!(dns.records(NAME, kind).await, ["db.test."]);
        assert_eq!(dns.query(NAME, kind).await.answers[0].ttl, 0, "it has no addresses");
    }
    assert_eq!(dns.records(NAME, SRV).await, ["1 6400 5432 db.test."]);
    assert!(dns.records("_pg._tcp.db.service.coracle", A).await.is_empty());

    dns.register("db/b", json!({"address": "10.0.0.1"})).await;
    assert!(dns.records(NAME, AAAA).await.is_empty());
    assert_eq!(dns.records("db.service.managed.tag.coracle", A).await, ["db.test."]);

    dns.register("other/a", json!({"address": NAME})).await;
    assert_eq!(dns.records("other.service.coracle", A).await, ["10.0.0.1"]);
    dns.register("other/a", json!({"address": "other.service.coracle"})).await;
    assert!(reason(&dns.query("other.service.coracle", A).await).contains("loop"));
}

#[tokio::test]
async fn recursors_add_the_addresses() {
    let refusing = DnsServer::start(|_| {}).await;
    let upstream = DnsServer::start(|config| config.dns_domain = "test".to_owned()).await;
    let dns =
        DnsServer::start(|config| config.dns_recursors = vec![refusing.address, upstream.address]).await;
    dns.register("db/a", json!({"address": "pg.service.test"})).await;
    assert_eq!(dns.records(NAME, A).await, ["pg.service.test."]);
    for (kind, ip) in [(A, "10.0.0.1"), (A, "10.0.0.2"), (AAAA, "fd00::1")] {
        upstream.register("pg/a", json!({"address": ip})).await;
        let answers: Vec<_> = dns.query(NAME, kind).await.answers.iter().map(ToString::to_string).collect();
        assert_eq!(
            answers,
            [format!("{NAME}. 2 IN CNAME pg.service.test."), format!("pg.service.test. 2 IN {kind} {ip}")]
        );
    }
    dns.register("db/a", json!({"address": "db.invalid"})).await;
    let failed = dns.query(NAME, A).await;
    assert_eq!(failed.response_code, ServFail, "{failed}");
    assert!(reason(&failed).contains("host=db.invalid"), "{failed}");
}
