//! Tests of the DNS port on a single node, and the client that they share.

mod access;
mod aliases;
mod records;
mod transport;

use std::net::SocketAddr;
use std::time::Duration;

use coracle_server::Config;
use coracle_test_support::wait::{self, TIMEOUT};
use hickory_proto::op::{Edns, Message, Query, ResponseCode};
use hickory_proto::rr::rdata::opt::{EdnsCode, EdnsOption};
use hickory_proto::rr::{Name, RecordType};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

use crate::auth::TestPrincipal;
use crate::support::client::Client;
use crate::support::server::{TestServer, start};

/// A node that serves DNS.
struct DnsServer {
    http: TestServer,
    anonymous: TestPrincipal,
    address: SocketAddr,
}

impl DnsServer {
    async fn start(change: impl FnOnce(&mut Config)) -> Self {
        let http = start(|config| {
            config.dns_listen = Some("127.0.0.1:0".parse().unwrap());
            change(config);
        })
        .await;
        let address = SocketAddr::from(([127, 0, 0, 1], http.process.dns_address().unwrap().port()));
        let server = Self { anonymous: TestPrincipal::anonymous(&http), http, address };
        wait::until("the node has caught up", async || server.http.node().staleness() < Duration::MAX).await;
        server
    }

    /// Registers a permanent instance, given as `SERVICE/ID`, and returns the response.
    async fn register(&self, instance: &str, description: Value) -> Value {
        let (service, id) = instance.split_once('/').unwrap();
        let line = format!("PUT /v1/services/{service}/instances/{id}?permanent=true");
        self.anonymous.expect_ok(&line, &description.to_string()).await
    }

    async fn query(&self, name: &str, kind: RecordType) -> Message {
        udp(self.address, &query(name, kind, Some(1232))).await
    }

    /// The data of the answer's records, sorted. The query must succeed.
    async fn records(&self, name: &str, kind: RecordType) -> Vec<String> {
        let response = self.query(name, kind).await;
        assert_eq!(
            (response.response_code, response.authoritative),
            (ResponseCode::NoError, true),
            "{response}"
        );
        let mut records: Vec<_> = response.answers.iter().map(|record| record.data.to_string()).collect();
        records.sort();
        records
    }

    async fn is_absent(&self, name: &str) -> bool {
        self.query(name, RecordType::A).await.response_code == ResponseCode::NXDomain
    }

    async fn has_metric(&self, line: &str) -> bool {
        let metrics = Client::connect(self.http.address).await.get("/metrics").await.text();
        metrics.contains(&format!("\ncoracle_dns_{line}\n"))
    }
}

/// Builds a query. `size` is the UDP size that its EDNS record announces.
fn query(name: &str, kind: RecordType, size: Option<u16>) -> Message {
    let mut message = Message::query();
    message.add_query(Query::query(Name::from_ascii(format!("{name}.")).unwrap(), kind));
    message.edns = size.map(|size| Edns::new().set_max_payload(size).clone());
    message
}

/// Returns a socket that accepts datagrams only from `server`.
async fn connect(server: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.connect(server).await.unwrap();
    socket
}

async fn receive(socket: &UdpSocket) -> Message {
    let mut buffer = vec![0; 65_535];
    let length = timeout(TIMEOUT, socket.recv(&mut buffer)).await.expect("a response").unwrap();
    Message::from_vec(&buffer[..length]).unwrap()
}

async fn exchange(socket: &UdpSocket, request: &Message) -> Message {
    socket.send(&request.to_vec().unwrap()).await.unwrap();
    let response = receive(socket).await;
    assert_eq!(response.id, request.id);
    response
}

async fn udp(server: SocketAddr, request: &Message) -> Message {
    exchange(&connect(server).await, request).await
}

fn framed(request: &Message) -> Vec<u8> {
    let message = request.to_vec().unwrap();
    [&u16::try_from(message.len()).unwrap().to_be_bytes(), &message[..]].concat()
}

/// Returns `None` if the server has closed the connection.
async fn read_framed(stream: &mut TcpStream) -> Option<Message> {
    let length = timeout(TIMEOUT, stream.read_u16()).await.expect("a response or the end").ok()?;
    let mut message = vec![0; length.into()];
    stream.read_exact(&mut message).await.unwrap();
    Some(Message::from_vec(&message).unwrap())
}

async fn tcp(stream: &mut TcpStream, request: &Message) -> Option<Message> {
    stream.write_all(&framed(request)).await.ok()?;
    read_framed(stream).await
}

/// The text of the response's extended error.
fn reason(response: &Message) -> String {
    let option = response.edns.as_ref().and_then(|edns| edns.option(EdnsCode::from(15)));
    let Some(EdnsOption::Unknown(_, data)) = option else { panic!("no extended error in {response}") };
    String::from_utf8(data[2..].to_vec()).unwrap()
}
