//! Negotiates TLS or plain TCP on a new socket. A client that uses the wrong port or certificate is told why it was
//! rejected, and the rejection is logged.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use coracle_tls::{Refusal, Secret};
use rustls::{AlertDescription as Alert, ClientConfig, NamedGroup, ServerConfig};
use rustls_pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, TlsConnector};

use super::keyring::{Keyring, Revocation};
use super::source_address;
use crate::transport::PeerClient;
use crate::transport::log_throttle::KeyedLogThrottle;
use crate::transport::stream::Stream;

/// For how long, and for how many bytes, a rejected client's input is drained before the socket is closed.
const LINGER: (Duration, u64) = (Duration::from_secs(1), 4 << 20);

const PEER_PORT_ADVICE: &str = "this is the peer port: use the client port, which is 7070 by default";
const TLS_PORT_ADVICE: &str = "this port requires TLS: use https://";

/// Turns accepted sockets into streams.
#[derive(Clone, Default)]
pub struct Acceptor {
    keyring: Keyring,
    is_for_peers: bool,
    /// The other members, if this is the peer port of a member.
    peers: Option<PeerClient>,
    is_for_metrics: bool,
    checks_address: bool,
    refused: Arc<KeyedLogThrottle<(IpAddr, String)>>,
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

    /// Offers only HTTP/1.1. With `checks_address`, a certificate that names hosts is accepted only from one of them.
    #[must_use]
    pub fn for_metrics(self, checks_address: bool) -> Self {
        Self { is_for_metrics: true, checks_address, ..self }
    }

    pub(crate) fn for_peers(self, peers: Option<PeerClient>) -> Self {
        Self { is_for_peers: true, peers, ..self }
    }

    #[must_use]
    pub fn is_tls(&self) -> bool {
        !self.keyring.current().servers.is_empty()
    }

    /// Returns a future that resolves when the stream's certificate is revoked, or `None` if that cannot happen.
    #[must_use]
    pub fn revocation(&self, stream: &Stream) -> Option<Revocation> {
        self.keyring.revocation(stream)
    }

    /// Sets `TCP_NODELAY` and negotiates TLS if it is configured. It has no timeout, so the caller must add one.
    ///
    /// # Errors
    /// If the client uses another protocol, or its certificate is missing or not accepted.
    pub async fn accept(&self, tcp: TcpStream) -> io::Result<Stream> {
        tcp.set_nodelay(true)?;
        if !self.is_tls() && !self.is_for_peers {
            return Ok(Stream::Plain(tcp));
        }
        // Boxed, because otherwise the future of every plain connection would be this large.
        Box::pin(self.detect_protocol(tcp)).await
    }

    async fn detect_protocol(&self, tcp: TcpStream) -> io::Result<Stream> {
        let from = tcp.peer_addr()?.ip();
        // The third byte of a hello frame is 0, so a hello is not mistaken for TLS.
        let mut first = [0; 3];
        tcp.peek(&mut first).await?;

        let advice = Some(if self.is_for_peers { PEER_PORT_ADVICE } else { TLS_PORT_ADVICE });
        let credentials = self.keyring.current();
        let speaks_tls = matches!(first, [0x16, 3, 1..=4]);
        let (tcp, reason, advice) = match &credentials.servers[..] {
            _ if first.iter().all(u8::is_ascii_uppercase) => {
                (tcp, "the client sent plain HTTP".to_owned(), advice)
            }
            [] if speaks_tls && self.is_for_peers => (
                tcp,
                "the other node uses TLS with a peer secret or certificates, and this node has neither"
                    .to_owned(),
                advice,
            ),
            [] if speaks_tls => (tcp, "the client uses TLS, and this port does not".to_owned(), advice),
            _ if credentials.allows_plain && !speaks_tls => return Ok(Stream::Plain(tcp)),
            servers => match accept_tls(servers, self.is_for_metrics, tcp).await? {
                Ok(stream) if self.checks_address || credentials.checks_address => {
                    return self.check_address(stream, from).await;
                }
                Ok(stream) => return Ok(stream),
                Err((tcp, reason)) => (tcp, reason, None),
            },
        };

        let error = self.reject(from, &reason);
        let _ = tokio::time::timeout(LINGER.0, close_with_advice(tcp, advice)).await;
        Err(error)
    }

    async fn check_address(&self, stream: Stream, from: IpAddr) -> io::Result<Stream> {
        let has_secret = stream.protocol().is_some_and(|it| it.starts_with(Secret::PROTOCOL.as_bytes()));
        let Some(certificate) = stream.certificate().filter(|_| !has_secret) else { return Ok(stream) };
        let members = self.peers.as_ref().map_or_default(PeerClient::all_addresses);
        if source_address::is_certified(certificate, from, members).await? {
            return Ok(stream);
        }
        Err(self.reject(from, "the certificate does not name the address that the connection comes from: add it, or set etcd's skip-client-san-verification for this port"))
    }

    /// Logs a rejection, and returns its error.
    fn reject(&self, from: IpAddr, reason: &str) -> io::Error {
        // The remote side controls the dates and numbers in a reason, so they must not defeat the throttling.
        if self.refused.should_log((from, reason.replace(char::is_numeric, ""))) {
            let port = if self.is_for_peers {
                "peer"
            } else if self.is_for_metrics {
                "metrics"
            } else {
                "client"
            };
            tracing::warn!(%from, "rejected a connection to the {port} port: {reason}");
        }
        io::Error::new(io::ErrorKind::InvalidData, reason)
    }
}

/// Runs the TLS handshake with the configuration that matches the client's offer. If the client is rejected, returns the
/// socket and the reason.
async fn accept_tls(
    servers: &[Arc<ServerConfig>],
    is_http1_only: bool,
    tcp: TcpStream,
) -> io::Result<Result<Stream, (TcpStream, String)>> {
    let refused = |error: io::Error, tcp: Option<TcpStream>, reason: Option<&str>| match tcp {
        Some(tcp) if error.kind() == io::ErrorKind::InvalidData => {
            Ok(Err((tcp, reason.map_or_else(|| describe_error(&error), str::to_owned))))
        }
        // For example, a load balancer that only checks whether the port is open.
        _ => Err(error),
    };

    let mut begun = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), tcp);
    let start = match (&mut begun).await {
        Ok(start) => start,
        Err(error) => return refused(error, begun.take_io(), None),
    };

    let servers =
        with_preferred_key_exchange(servers, start.client_hello().named_groups().unwrap_or_default());
    let offered: Vec<_> = start.client_hello().alpn().into_iter().flatten().map(<[u8]>::to_vec).collect();
    let is_of_secret =
        |protocols: &[Vec<u8>]| protocols.iter().any(|it| it.starts_with(Secret::PROTOCOL.as_bytes()));
    let found = servers.iter().find(|server| server.alpn_protocols.iter().any(|it| offered.contains(it)));
    let reason = match found {
        None if is_of_secret(&offered) => Some(UNKNOWN_SECRET),
        None if is_of_secret(&servers[0].alpn_protocols) => {
            Some("the other side has no peer secret, and this node requires one")
        }
        _ => None,
    };

    let mut server = found.unwrap_or(&servers[0]).clone();
    if is_http1_only {
        Arc::make_mut(&mut server).alpn_protocols.retain(|protocol| protocol != b"h2");
    }
    match start.into_stream(server).into_fallible().await {
        Ok(stream) => Ok(Ok(Stream::Tls(Box::new(stream.into())))),
        Err((error, tcp)) => refused(error, Some(tcp), reason),
    }
}

/// Returns the configurations that have the first supported one of a client's key exchanges, or all if there is none.
fn with_preferred_key_exchange(
    servers: &[Arc<ServerConfig>],
    offered: &[NamedGroup],
) -> Vec<Arc<ServerConfig>> {
    let supports = |server: &ServerConfig, name: NamedGroup| {
        server.crypto_provider().kx_groups.iter().any(|it| it.name() == name)
    };
    let preferred = offered.iter().find(|name| servers.iter().any(|server| supports(server, **name)));
    servers.iter().filter(|server| preferred.is_none_or(|name| supports(server, *name))).cloned().collect()
}

const UNKNOWN_SECRET: &str = "the other node uses a peer secret that this node does not have";

/// Returns whether [`Acceptor::accept`] has rejected a node for using another peer secret.
pub(crate) fn is_unknown_secret(error: &io::Error) -> bool {
    error.to_string() == UNKNOWN_SECRET
}

/// Describes a connection error for operators.
pub(crate) fn describe_error(error: &io::Error) -> String {
    match Refusal::of(error) {
        Some(rejection) => rejection.to_string(),
        None if error.kind() == io::ErrorKind::ConnectionRefused => {
            "connection refused: the member is down, or listens on another address".to_owned()
        }
        None => error.to_string(),
    }
}

/// Sends the advice, if any, and drains the socket. Closing with unread bytes would reset the connection, and the
/// client would lose the advice or the TLS alert.
async fn close_with_advice(mut tcp: TcpStream, advice: Option<&str>) -> io::Result<u64> {
    if let Some(advice) = advice {
        let body = format!(
            r#"{{"type":"/problems/invalid_argument","title":"Wrong port","status":400,"code":"invalid_argument","retry":"other_node","effect":"none","detail":"{advice}","wrong_port":true}}"#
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

/// Why a connection attempt failed, in the cases where another authentication method may work.
pub(crate) enum FallbackReason {
    /// The peer does not use TLS.
    NoTls,
    /// The peer uses TLS, but not with this method. The text is for operators.
    MethodUnsupported(&'static str),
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

    /// Returns why another method may work, or `None` if the peer supports this method and the attempt failed.
    pub(crate) fn fallback_reason(&self, error: &io::Error) -> Option<FallbackReason> {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
        // Earlier versions close the connection on anything that is not a hello.
        if Refusal::of(error) == Some(Refusal::NoTls)
            || matches!(error.kind(), BrokenPipe | ConnectionReset | UnexpectedEof)
        {
            return Some(FallbackReason::NoTls);
        }

        let rustls::Error::AlertReceived(Alert::NoApplicationProtocol | Alert::HandshakeFailure) =
            error.get_ref()?.downcast_ref()?
        else {
            return None;
        };
        Some(FallbackReason::MethodUnsupported(match self {
            Self::Secret(_) => {
                "the peer has none of this node's secrets: compare --peer-secret-file on both nodes"
            }
            _ => {
                "the peer does not accept certificates, or not of this kind: check whether it uses --peer-secret-file instead"
            }
        }))
    }

    /// Sets `TCP_NODELAY` and negotiates TLS with the server dialed as `address` (`host:port`). The caller must add a
    /// timeout.
    ///
    /// # Errors
    /// If the server does not speak TLS, or its certificate is not accepted for that host.
    pub async fn connect(&self, address: &str, tcp: TcpStream) -> io::Result<Stream> {
        tcp.set_nodelay(true)?;
        let (connector, host) = match self {
            Self::Plain => return Ok(Stream::Plain(tcp)),
            Self::Certificates(connector) => (connector, host(address)),
            // With a peer secret, the server name is neither sent nor verified.
            Self::Secret(connector) => (connector, "peer"),
        };
        let name = ServerName::try_from(host.to_owned())
            .map_err(|e| io::Error::new(io::ErrorKind::InvalidInput, e))?;
        Ok(Stream::Tls(Box::new(connector.connect(name, tcp).await?.into())))
    }
}

/// Returns the host part of an address, without the brackets of an IPv6 address.
fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host)
}

#[cfg(test)]
mod tests {
    use super::host;

    #[test]
    fn host_is_extracted_from_an_address() {
        for (address, expected) in
            [("a.b:1", "a.b"), ("127.0.0.1:7071", "127.0.0.1"), ("[::1]:7", "::1"), ("x", "x")]
        {
            assert_eq!(host(address), expected);
        }
    }
}
