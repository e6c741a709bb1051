//! Tests UDP and TCP: size limits, connection limits, and messages that are not plain queries.

use std::net::SocketAddr;

use coracle_app::App;
use coracle_dns::DnsListener;
use coracle_server::Config;
use coracle_test_support::wait;
use futures::future::join_all;
use hickory_proto::op::{OpCode, ResponseCode};
use hickory_proto::rr::DNSClass;
use hickory_proto::rr::RecordType::{A, AXFR, SOA, SRV};
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::{DnsServer, connect, exchange, framed, query, read_framed, receive, tcp, udp};

/// The service is large enough to be read on another thread.
#[tokio::test]
async fn a_large_service_is_truncated_over_udp_and_complete_over_tcp() {
    let dns = DnsServer::start(|_| {}).await;
    let register = async |n: u16| {
        dns.register(
            &format!("web/{n:03}"),
            json!({"address": format!("10.0.{}.{}", n / 200, n % 200), "port": 80}),
        )
        .await
    };
    for batch in 0..6 {
        join_all((0..50).map(|n| register(batch * 50 + n))).await;
    }
    let request = |size| query("_http._tcp.web.service.coracle", SRV, size);
    for (size, count) in [(None, 8), (Some(1232), 20), (Some(4096), 70), (Some(65_000), 70)] {
        let response = udp(dns.address, &request(size)).await;
        assert_eq!(
            (response.truncation, response.answers.len(), response.additionals.len()),
            (true, count, count)
        );
    }
    assert!(dns.has_metric("truncated_total 4").await);
    let over_tcp =
        async || tcp(&mut TcpStream::connect(dns.address).await.unwrap(), &request(None)).await.unwrap();
    let complete = over_tcp().await;
    assert_eq!((complete.truncation, complete.answers.len(), complete.additionals.len()), (false, 300, 300));
    register(300).await;
    wait::until("the new instance is served", async || over_tcp().await.answers.len() == 301).await;
}

/// dnsmasq and nginx would pass SERVFAIL on to their clients, although other nodes can answer.
#[tokio::test]
async fn a_query_waits_for_a_starting_node() {
    let dns = DnsServer::start(|_| {}).await;
    let config = Config::default();
    dns.register("web/a", json!({"address": "10.0.0.1"})).await;
    let mut starting = DnsListener::bind("127.0.0.1:0".parse().unwrap(), &config).await.unwrap();
    let socket = connect(starting.address()).await;
    socket.send(&query("web.service.coracle", A, None).to_vec().unwrap()).await.unwrap();
    // A response to the lookup would arrive before this one.
    assert_eq!(exchange(&socket, &query("coracle", SOA, None)).await.answers.len(), 1);
    starting.attach(&App::new(dns.http.node().clone(), config));
    assert_eq!(receive(&socket).await.answers[0].data.to_string(), "10.0.0.1");
}

#[tokio::test]
async fn malformed_messages_and_responses_get_no_reply() {
    let dns = DnsServer::start(|_| {}).await;
    let socket = connect(dns.address).await;
    let valid = query("coracle", SOA, None);
    let other = query("web.service.coracle", A, None);
    let bytes = other.to_vec().unwrap();
    let response = other.into_response().to_vec().unwrap();
    let oversized = [&bytes[..], &[0; 2000]].concat();
    for message in [&[][..], &bytes[..20], &response, &oversized, b"GET / HTTP/1.1\r\n\r\n"] {
        socket.send(message).await.unwrap();
        // A reply to the message would arrive before this one.
        assert_eq!(exchange(&socket, &valid).await.answers.len(), 1);

        let mut stream = TcpStream::connect(dns.address).await.unwrap();
        stream
            .write_all(&[&u16::try_from(message.len()).unwrap().to_be_bytes(), message].concat())
            .await
            .unwrap();
        assert_eq!(read_framed(&mut stream).await, None);
    }
    assert!(dns.has_metric("dropped_total{reason=\"malformed\"} 10").await);
}

#[tokio::test]
async fn updates_transfers_and_other_classes_are_rejected() {
    let dns = DnsServer::start(|_| {}).await;
    let [mut update, mut chaos, mut future] = [(); 3].map(|()| query("coracle", SOA, Some(512)));
    update.metadata.op_code = OpCode::Update;
    chaos.queries[0].query_class = DNSClass::CH;
    future.edns.as_mut().unwrap().set_version(1);
    for (request, code) in [
        (update, ResponseCode::NotImp),
        (chaos, ResponseCode::Refused),
        (future, ResponseCode::BADVERS),
        (query("coracle", AXFR, None), ResponseCode::Refused),
    ] {
        let response = udp(dns.address, &request).await;
        assert_eq!((u16::from(response.response_code), response.answers.len()), (code.into(), 0));
    }
}

#[tokio::test]
async fn tcp_connections_are_limited_and_carry_several_queries() {
    let dns = DnsServer::start(|config| {
        config.dns_max_connections = 1;
        config.header_timeout = "1h".parse().unwrap();
    })
    .await;
    let requests = [query("coracle", SOA, None), query("0a000001.addr.coracle", A, None)];
    let mut first = TcpStream::connect(dns.address).await.unwrap();
    first.write_all(&requests.each_ref().map(framed).concat()).await.unwrap();
    for request in &requests {
        assert_eq!(read_framed(&mut first).await.unwrap().queries, request.queries);
    }
    let is_served =
        async || tcp(&mut TcpStream::connect(dns.address).await.unwrap(), &requests[0]).await.is_some();
    assert!(!is_served().await);
    assert!(dns.has_metric("connections_refused_total 1").await);
    assert!(dns.has_metric("open_connections 1").await);
    drop(first);
    wait::until("the slot is free", is_served).await;
}

#[tokio::test]
async fn idle_and_stalled_connections_are_closed() {
    let dns = DnsServer::start(|config| config.header_timeout = "50ms".parse().unwrap()).await;
    for sent in [&[][..], &[0, 30, 1, 2]] {
        let mut stream = TcpStream::connect(dns.address).await.unwrap();
        stream.write_all(sent).await.unwrap();
        assert_eq!(read_framed(&mut stream).await, None);
    }
}

/// Only Linux has all of 127.0.0.0/8 on its loopback interface.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_wildcard_listener_replies_from_the_queried_address() {
    let dns = DnsServer::start(|config| config.dns_listen = Some("0.0.0.0:0".parse().unwrap())).await;
    let other = SocketAddr::from(([127, 0, 0, 9], dns.address.port()));
    let response = udp(other, &query("ns.coracle", A, None)).await;
    assert_eq!(response.answers[0].data.ip_addr(), Some(other.ip()));
}
