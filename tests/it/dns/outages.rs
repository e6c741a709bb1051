//! Tests what a node answers without a majority, after a restart, and without a usable role.

use std::net::SocketAddr;

use anyhow::ensure;
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;

use super::{dig, free_address, installed, start};

/// Waits until the output of `dig NAME.coracle` contains all of `parts`.
async fn until_answer(server: SocketAddr, name: &str, parts: &[&str]) {
    wait::until(&format!("{name} has {parts:?}"), || async {
        let output = dig(server, &format!("{name}.coracle")).await?;
        ensure!(parts.iter().all(|part| output.contains(part)), "{output}");
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn services_outlast_the_majority_and_leaders_do_not() {
    let Some(_) = installed("dig") else { return };
    let mut cluster = Cluster::prepare(3);
    let servers = [(); 3].map(|()| free_address());
    start(&mut cluster, &servers).await;
    let http = cluster.nodes[0].http().clone();
    let server = servers[0];
    http.put("/v1/services/web/instances/a", r#"{"address":"10.0.0.7"}"#).expect(201).await;
    http.post("/v1/elections/pg/campaign?ttl=1h", "10.0.0.8:5432").expect(200).await;
    until_answer(server, "pg.leader", &["10.0.0.8"]).await;

    cluster.nodes[1].kill9();
    cluster.nodes[2].kill9();
    until_answer(server, "pg.leader", &["SERVFAIL", "cut off"]).await;
    assert_eq!(dig(server, "+short web.service.coracle").await.unwrap(), "10.0.0.7\n");
    assert!(dig(server, "other.service.coracle").await.unwrap().contains("NXDOMAIN"));

    // A node that restarts alone cannot know whether a service was registered meanwhile.
    cluster.nodes[0].terminate().await;
    cluster.nodes[0].start();
    wait::until("the service is served from the disk", || async {
        let output = dig(server, "web.service.coracle").await?;
        ensure!(!output.contains("SERVFAIL"), "{output}");
        assert!(output.contains("10.0.0.7"), "{output}");
        Ok(())
    })
    .await;
    assert!(dig(server, "other.service.coracle").await.unwrap().contains("knows no such instances"));
    assert!(dig(server, "pg.leader.coracle").await.unwrap().contains("does not know the current leader"));

    cluster.nodes[1].start();
    until_answer(server, "pg.leader", &["10.0.0.8"]).await;
    until_answer(server, "other.service", &["NXDOMAIN"]).await;
}

#[tokio::test]
async fn a_missing_role_is_reported_until_it_is_created() {
    let Some(_) = installed("dig") else { return };
    let mut cluster = Cluster::prepare(1);
    let server = free_address();
    let token_file = cluster.folder().join("admin.token");
    cluster.nodes[0]
        .add_args(&["--dns-role=dns".to_owned(), format!("--admin-token-file={}", token_file.display())]);
    start(&mut cluster, &[server]).await;
    let node = &cluster.nodes[0];
    let bearer = format!("Bearer {}", std::fs::read_to_string(token_file).unwrap().trim());
    let until_reported = async |line: &str, metric: &str| {
        let metrics = node.http().get("/metrics").header("authorization", &bearer).expect(200).await.text();
        assert!(metrics.contains(metric), "{metrics}");
        wait::until(line, || async { if node.log().contains(line) { Ok(()) } else { Err(node.log()) } })
            .await;
    };
    let problem = "the role in --dns-role does not exist";
    until_answer(server, "web.service", &["SERVFAIL", problem]).await;
    until_reported(problem, "\ncoracle_dns_role_missing 1\n").await;

    let role = node.http().put("/v1/auth/roles/dns", r#"{"allow":["read services/web"]}"#);
    role.header("authorization", &bearer).expect(201).await;
    for service in ["web", "db"] {
        let instance =
            node.http().put(&format!("/v1/services/{service}/instances/a"), r#"{"address":"10.0.0.7"}"#);
        instance.header("authorization", &bearer).expect(201).await;
    }
    // A name that does not exist is not counted as a denial.
    until_answer(server, "mail.service", &["NXDOMAIN", "read services/mail"]).await;
    until_answer(server, "web.service", &["NOERROR"]).await;
    until_answer(server, "db.service", &["NXDOMAIN", "read services/db"]).await;
    until_reported("DNS queries are answered again", "\ncoracle_dns_role_missing 0\n").await;
    until_reported("lacks a permission", "\ncoracle_access_denied_total 1\n").await;
}

#[tokio::test]
async fn a_port_in_use_on_udp_stops_the_start() {
    let mut cluster = Cluster::prepare(1);
    let address = free_address();
    let _taken = std::net::UdpSocket::bind(address).unwrap();
    cluster.nodes[0].add_args(&[format!("--dns-listen={address}")]);
    let output = cluster.nodes[0].expect_start_failure().await;
    assert!(output.contains(&format!("cannot listen for DNS queries on {address}")), "{output}");
}
