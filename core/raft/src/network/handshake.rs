//! From a socket to a stream. Who comes to the wrong port, or with the wrong certificate, is told so, and so is the log.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use coracle_tls::{Refusal, Secret};
use rustls::{AlertDescription as Alert, ClientConfig, ServerConfig};
use rustls_pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};

use super::keyring::{Keyring, Revocation};
use super::seldom::Seldom;
use super::stream::Stream;

/// How long, and for how many bytes, somebody who was turned away may go on sending.
const LINGER: (Duration, u64) = (Duration::from_secs(1), 4 << 20);

const FOR_PEERS: &str = "this is a port for peers: use the one for clients, 7070 if nobody has changed it";
const FOR_TLS: &str = "this port speaks TLS: write https://";

/// Turns accepted sockets into streams.
#[derive(Clone, Default)]
pub struct Acceptor {
    keyring: Keyring,
    is_for_peers: bool,
    refused: Arc<Seldom<(IpAddr, String)>>,
}

impl Acceptor {
    #[must_use]
    pub fn plain() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn new(keyring: Keyring) -> Self {
        Self { keyring, ..Self::default() }
    }

    pub(super) fn for_peers(self) -> Self {
        Self { is_for_peers: true, ..self }
    }

    #[must_use]
    pub fn is_tls(&self) -> bool {
        !self.keyring.now().servers.is_empty()
    }

    /// For a connection that shall end when its certificate is revoked; `None` if that cannot happen.
    #[must_use]
    pub fn revocation(&self, stream: &Stream) -> Option<Revocation> {
        self.keyring.revocation(stream)
    }

    /// Sets `TCP_NODELAY` and shakes hands. Bounded by nothing: put a timeout around it.
    ///
    /// # Errors
    /// If the client speaks something else, or its certificate is missing or not accepted.
    pub async fn accept(&self, tcp: TcpStream) -> io::Result<Stream> {
        tcp.set_nodelay(true)?;
        if !self.is_tls() && !self.is_for_peers {
            return Ok(Stream::Plain(tcp));
        }
        // Boxed: each plain connection would carry the room for it.
        Box::pin(self.examine(tcp)).await
    }

    async fn examine(&self, tcp: TcpStream) -> io::Result<Stream> {
        let from = tcp.peer_addr()?.ip();
        // The third byte of a greeting is 0.
        let mut first = [0; 3];
        tcp.peek(&mut first).await?;
        let advice = Some(if self.is_for_peers { FOR_PEERS } else { FOR_TLS });
        let (credentials, speaks_tls) = (self.keyring.now(), matches!(first, [0x16, 3, 1..=4]));
        let (tcp, reason, advice) = match &credentials.servers[..] {
            _ if first.iter().all(u8::is_ascii_uppercase) => (tcp, "it speaks plain HTTP".to_owned(), advice),
            [] if speaks_tls && self.is_for_peers => (
                tcp,
                "it has a peer secret or certificates, and this node has neither: it speaks TLS".to_owned(),
                advice,
            ),
            [] if speaks_tls => (tcp, "it speaks TLS, and this port does not".to_owned(), advice),
            _ if credentials.allows_plain && !speaks_tls => return Ok(Stream::Plain(tcp)),
            servers => match shake(servers, tcp).await? {
                Ok(stream) => return Ok(stream),
                Err((tcp, reason)) => (tcp, reason, None),
            },
        };
        // Dates and numbers are the stranger's choice, and make no new reason.
        if self.refused.is_news((from, reason.replace(char::is_numeric, ""))) {
            let port = if self.is_for_peers { "peers" } else { "clients" };
            tracing::warn!(%from, "a connection to the port for {port} was refused: {reason}");
        }
        let _ = tokio::time::timeout(LINGER.0, turn_away(tcp, advice)).await;
        Err(io::Error::new(io::ErrorKind::InvalidData, reason))
    }
}

/// By the configuration that the other side asks for. One that is refused comes back, with the reason.
async fn shake(
    servers: &[Arc<ServerConfig>],
    tcp: TcpStream,
) -> io::Result<Result<Stream, (TcpStream, String)>> {
    let refused = |error: io::Error, tcp: Option<TcpStream>, reason: Option<&str>| match tcp {
        Some(tcp) if error.kind() == io::ErrorKind::InvalidData => {
            Ok(Err((tcp, reason.map_or_else(|| in_words(&error), str::to_owned))))
        }
        // A balancer that looks whether the port is open.
        _ => Err(error),
    };
    let mut begun = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), tcp);
    let start = match (&mut begun).await {
        Ok(start) => start,
        Err(error) => return refused(error, begun.take_io(), None),
    };
    let asked: Vec<_> = start.client_hello().alpn().into_iter().flatten().map(<[u8]>::to_vec).collect();
    let is_of_secret =
        |protocols: &[Vec<u8>]| protocols.iter().any(|it| it.starts_with(Secret::PROTOCOL.as_bytes()));
    let found = servers.iter().find(|server| server.alpn_protocols.iter().any(|it| asked.contains(it)));
    let reason = match found {
        None if is_of_secret(&asked) => Some("it has a secret that this node has not"),
        None if is_of_secret(&servers[0].alpn_protocols) => {
            Some("it has no secret, and this node asks for one")
        }
        _ => None,
    };
    match start.into_stream(found.unwrap_or(&servers[0]).clone()).into_fallible().await {
        Ok(stream) => Ok(Ok(Stream::Tls(Box::new(stream.into())))),
        Err((error, tcp)) => refused(error, Some(tcp), reason),
    }
}

/// Why a connection has failed, for people.
pub(super) fn in_words(error: &io::Error) -> String {
    match Refusal::of(error) {
        Some(refusal) => refusal.to_string(),
        None if error.kind() == io::ErrorKind::ConnectionRefused => {
            "connection refused: it is down, or listens at another address".to_owned()
        }
        None => error.to_string(),
    }
}

/// To close with bytes unread would reset the connection, and the other side would lose the advice or the alert.
async fn turn_away(mut tcp: TcpStream, advice: Option<&str>) -> io::Result<u64> {
    if let Some(advice) = advice {
        let body = format!(
            r#"{{"type":"/problems/invalid_argument","title":"The wrong port","status":400,"code":"invalid_argument","retry":"other_node","effect":"none","detail":"{advice}","wrong_port":true}}"#
        );
        let head = "HTTP/1.1 400 Bad Request\r\ncontent-type: application/problem+json\r\ncache-control: no-store\r\nconnection: close";
        tcp.write_all(format!("{head}\r\ncontent-length: {}\r\n\r\n{body}\n", body.len() + 1).as_bytes())
            .await?;
    }
    tcp.shutdown().await?;
    tokio::io::copy(&mut tcp.take(LINGER.1), &mut tokio::io::sink()).await
}

/// Turns dialled sockets into streams.
#[derive(Clone)]
pub enum Connector {
    Plain,
    Certificates(TlsConnector),
    Secret(TlsConnector),
}

/// Why another way may work where one has failed.
pub(super) enum Declined {
    Tls,
    /// It speaks TLS, but not so. In words.
    ThisWay(&'static str),
}

impl Connector {
    #[must_use]
    pub fn plain() -> Self {
        Self::Plain
    }

    #[must_use]
    pub fn tls(config: Arc<ClientConfig>) -> Self {
        Self::Certificates(config.into())
    }

    /// `None`: the other side knows this way, and it has failed.
    pub(super) fn declined(&self, error: &io::Error) -> Option<Declined> {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        // Earlier versions hang up on what is no greeting.
        if Refusal::of(error) == Some(Refusal::NoTls)
            || matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)
        {
            return Some(Declined::Tls);
        }
        let rustls::Error::AlertReceived(Alert::NoApplicationProtocol | Alert::HandshakeFailure) =
            error.get_ref()?.downcast_ref()?
        else {
            return None;
        };
        Some(Declined::ThisWay(match self {
            Self::Secret(_) => "it has none of this node's secrets: compare the files of --peer-secret-file",
            _ => {
                "it takes no certificates, or none of this kind: does it have a --peer-secret-file in their place?"
            }
        }))
    }

    /// Sets `TCP_NODELAY` and shakes hands with what was dialled as `address` (`host:port`). Put a timeout around it.
    ///
    /// # Errors
    /// If the server does not speak TLS, or its certificate is not accepted for that host.
    pub async fn connect(&self, address: &str, tcp: TcpStream) -> io::Result<Stream> {
        tcp.set_nodelay(true)?;
        let (connector, host) = match self {
            Self::Plain => return Ok(Stream::Plain(tcp)),
            Self::Certificates(connector) => (connector, host(address)),
            // It is neither sent nor compared.
            Self::Secret(connector) => (connector, "peer"),
        };
        let name = ServerName::try_from(host.to_owned())
            .map_err(|e| io::Error::new(io::ErrorKind::InvalidInput, e))?;
        Ok(Stream::Tls(Box::new(connector.connect(name, tcp).await?.into())))
    }
}

/// Without the port, and without the brackets of IPv6.
fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host)
}

#[cfg(test)]
mod tests {
    use super::host;

    #[test]
    fn hosts() {
        for (address, expected) in
            [("a.b:1", "a.b"), ("127.0.0.1:7071", "127.0.0.1"), ("[::1]:7", "::1"), ("x", "x")]
        {
            assert_eq!(host(address), expected);
        }
    }
}
