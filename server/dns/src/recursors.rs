//! Resolves the target of a CNAME with the servers in `--dns-recursors`.
//!
//! glibc, musl, dnsmasq and HAProxy do not follow a CNAME, but expect its addresses in the same answer. Nothing is cached
//! here, because the recursors do that.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use coracle_host::file_limit::MAX_RECURSOR_QUERIES;
use hickory_proto::op::{Edns, Message, MessageType, Query, ResponseCode};
use tokio::net::UdpSocket;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::request::MAX_UDP_BYTES;

/// The time for one recursor. Clients usually wait 5 seconds, which allows for a second one.
const TIMEOUT: Duration = Duration::from_secs(2);

pub struct Recursors {
    servers: Vec<SocketAddr>,
    /// The index of the server that answered last, which is asked first.
    preferred: AtomicUsize,
    sockets: Semaphore,
    warning: Once,
}

impl Recursors {
    pub fn new(servers: Vec<SocketAddr>) -> Self {
        Self {
            servers,
            preferred: AtomicUsize::new(0),
            sockets: Semaphore::new(MAX_RECURSOR_QUERIES),
            warning: Once::new(),
        }
    }

    /// Returns the addresses for an A or AAAA question, or none if no recursor is configured.
    pub async fn resolve(&self, question: Query) -> io::Result<Vec<IpAddr>> {
        if self.servers.is_empty() {
            self.warning.call_once(|| {
                tracing::warn!(host = %question.name, "a DNS answer has only a CNAME, which most clients do not follow; set --dns-recursors");
            });
        }
        let mut result = Ok(Vec::new());
        let servers = self.servers.iter().enumerate().cycle().skip(self.preferred.load(Ordering::Relaxed));
        for (index, server) in servers.take(self.servers.len()) {
            result = timeout(TIMEOUT, self.query(*server, &question))
                .await
                .unwrap_or_else(|late| Err(late.into()));
            if result.is_ok() {
                self.preferred.store(index, Ordering::Relaxed);
                break;
            }
        }
        result
    }

    async fn query(&self, server: SocketAddr, question: &Query) -> io::Result<Vec<IpAddr>> {
        let _permit = self.sockets.acquire().await.map_err(io::Error::other)?;

        let mut request = Message::query();
        request.metadata.recursion_desired = true;
        request.add_query(question.clone());
        request.edns = Some(Edns::new().set_max_payload(MAX_UDP_BYTES).clone());

        // A random port for each query makes a response harder to forge.
        let any: IpAddr =
            if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind((any, 0)).await?;
        socket.connect(server).await?;
        socket.send(&request.to_vec().map_err(io::Error::other)?).await?;

        let mut buffer = vec![0; MAX_UDP_BYTES.into()];
        let length = socket.recv(&mut buffer).await?;
        let response = Message::from_vec(&buffer[..length]).map_err(io::Error::other)?;
        if (response.id, response.message_type, &response.queries)
            != (request.id, MessageType::Response, &request.queries)
        {
            return Err(io::Error::other("the response does not match the query"));
        }

        let records = response.answers.iter().filter(|it| it.record_type() == question.query_type);
        let addresses: Vec<_> = records.filter_map(|it| it.data.ip_addr()).collect();
        match response.response_code {
            _ if response.truncation && addresses.is_empty() => {
                Err(io::Error::other("the response is truncated"))
            }
            ResponseCode::NoError | ResponseCode::NXDomain => Ok(addresses),
            code => Err(io::Error::other(code.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failing_recursor_is_not_asked_first_again() {
        let bind = async || UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let failing = bind().await;
        let working = bind().await;
        let recursors = Recursors::new(vec![failing.local_addr().unwrap(), working.local_addr().unwrap()]);
        let respond = async |server: &UdpSocket, code: ResponseCode| {
            let mut buffer = [0; 512];
            let (length, from) = server.recv_from(&mut buffer).await.unwrap();
            let mut message = Message::from_vec(&buffer[..length]).unwrap();
            message.metadata.message_type = MessageType::Response;
            message.metadata.response_code = code;
            server.send_to(&message.to_vec().unwrap(), from).await.unwrap();
        };
        let resolve = async || assert!(recursors.resolve(Query::default()).await.is_ok());
        tokio::join!(
            resolve(),
            respond(&failing, ResponseCode::ServFail),
            respond(&working, ResponseCode::NoError)
        );
        tokio::join!(resolve(), respond(&working, ResponseCode::NoError));
        assert!(failing.try_recv(&mut [0; 512]).is_err());
    }
}
