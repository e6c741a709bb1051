//! Sends one HTTP request to a member of the cluster to join, and classifies a failure as temporary or permanent.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use coracle_api::{ErrorCode, Problem, Retry};
use coracle_raft::transport::stream::Stream;
use coracle_raft::transport::tls::Connector;
use http::{HeaderValue, Method, Request, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;

use coracle_host::Config;
use coracle_host::addresses;

use super::tls;

/// Connect timeout per address, so that one unreachable address does not delay the others for long.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of a read. A node that is itself waiting to join accepts connections but does not respond.
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of a membership change, which may take half a minute.
const MEMBERSHIP_CHANGE_TIMEOUT: Duration = Duration::from_secs(40);
const MAX_RESPONSE_BYTES: usize = 1024 * 1024;

/// Why a request to the cluster failed.
#[derive(Debug)]
pub enum JoinFailure {
    /// The failure may end by itself, or once the operator follows the message.
    Temporary(String),
    /// A retry would fail in the same way.
    Permanent(String),
    /// The member rejects the client certificate, or requires one.
    CertificateRejected(String),
    /// Another member has this name or address. This may be temporary.
    AlreadyExists(String),
    /// The member closed the connection without a response.
    ConnectionClosed,
}

/// The HTTP client of a joining node, which has bound its client port but does not serve it yet.
pub struct JoinClient<'a>(pub &'a Config);

/// `http://host:port/…`
struct JoinUrl<'a> {
    secure: bool,
    authority: &'a str,
}

impl<'a> JoinUrl<'a> {
    fn parse(url: &'a str) -> Self {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        Self { secure: scheme == "https", authority: rest.split('/').next().unwrap_or_default() }
    }

    /// `host:port`
    fn address(&self) -> String {
        let has_port = self.authority.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        match (has_port, self.secure) {
            (true, _) => self.authority.to_owned(),
            (false, true) => format!("{}:443", self.authority),
            (false, false) => format!("{}:80", self.authority),
        }
    }
}

/// `host:port` of a URL.
pub fn address(url: &str) -> String {
    JoinUrl::parse(url).address()
}

impl JoinClient<'_> {
    /// Sends a request and returns the body of a successful response. With TLS, it tries each available client
    /// certificate.
    pub async fn request(
        &self,
        url: &str,
        method: &Method,
        path: &str,
        body: &Bytes,
    ) -> Result<Bytes, JoinFailure> {
        let url = JoinUrl::parse(url);
        if !url.secure {
            return self.request_with(&Connector::plain(), &url, method, path, body).await;
        }
        let mut first = None;
        for connector in tls::connectors(self.0).map_err(|error| JoinFailure::Permanent(error.to_string()))? {
            match self.request_with(&connector, &url, method, path, body).await {
                Err(failure @ JoinFailure::CertificateRejected(_)) => first = first.or(Some(failure)),
                response => return response,
            }
        }
        Err(first.expect("there is at least one connector"))
    }

    async fn request_with(
        &self,
        connector: &Connector,
        url: &JoinUrl<'_>,
        method: &Method,
        path: &str,
        body: &Bytes,
    ) -> Result<Bytes, JoinFailure> {
        let (tcp, address) = self.connect(&url.address()).await?;
        let hides = self.0.peer_listen.ip().is_loopback() && self.0.advertise_peer.is_none();
        if method == Method::POST && hides && addresses::is_remote(address).await {
            return Err(JoinFailure::Permanent(format!(
                "other machines cannot reach this node at {}: omit --peer-listen, or set it to a non-loopback address of this machine",
                self.0.peer_listen
            )));
        }
        // A member accepts any IP address in `Host`, but it may not allow the host name in the URL.
        let host = if url.secure { url.authority.to_owned() } else { address.to_string() };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, host)
            .header(header::CONTENT_TYPE, "application/json");
        let request = self
            .token()?
            .into_iter()
            .fold(request, |it, token| it.header(header::AUTHORIZATION, token))
            .body(Full::new(body.clone()))
            .map_err(|error| JoinFailure::Permanent(error.to_string()))?;
        let stream = handshake(connector, url, tcp).await?;
        let late = |_| JoinFailure::Temporary(format!("timed out waiting for a response from {address}"));
        let time_limit = if method == Method::GET {
            self.0.timing().with_round_trips(READ_TIMEOUT, 4)
        } else {
            MEMBERSHIP_CHANGE_TIMEOUT
        };
        let (status, body) = timeout(time_limit, exchange(stream, request)).await.map_err(late)??;
        if (200..300).contains(&status) {
            Ok(body)
        } else {
            Err(classify_problem(&Problem::parse(status, &body)))
        }
    }

    /// The `Authorization` header. The token file is read on every request, so that an operator can fix it in the
    /// meantime.
    fn token(&self) -> Result<Option<HeaderValue>, JoinFailure> {
        let (given, usual) = (self.0.join_token_file.as_ref(), self.0.admin_token_file.as_ref());
        let Some(file) = given.or(usual) else { return Ok(None) };
        let Some(token) = crate::token_file::read_token_file(file).map_err(JoinFailure::Permanent)? else {
            let absent = |file: &PathBuf| {
                JoinFailure::Permanent(format!("--join-token-file does not exist path={}", file.display()))
            };
            return given.map(absent).map_or(Ok(None), Err);
        };
        let header = HeaderValue::try_from(format!("Bearer {}", token.0));
        let mut header = header.map_err(|error| JoinFailure::Permanent(error.to_string()))?;
        header.set_sensitive(true);
        Ok(Some(header))
    }

    /// Connects to the first resolved address that accepts, skipping this node's own.
    async fn connect(&self, address: &str) -> Result<(TcpStream, SocketAddr), JoinFailure> {
        let found = addresses::resolve(address).await;
        let found =
            found.map_err(|error| JoinFailure::Temporary(format!("cannot resolve {address}: {error}")))?;
        let mut failure = None;
        for other in found {
            if addresses::is_own(other, self.0.listen).await {
                continue;
            }
            match timeout(CONNECT_TIMEOUT, TcpStream::connect(other)).await {
                Ok(Ok(tcp)) => return Ok((tcp, other)),
                Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                    failure = Some(format!(
                        "connection refused at {other}: start that node, with --listen set to an address of its machine"
                    ));
                }
                Ok(Err(error)) => failure = Some(format!("{other} cannot be reached: {error}")),
                Err(_) => {
                    failure = Some(format!("the connection to {other} timed out: check for a firewall"));
                }
            }
        }
        Err(match failure {
            Some(failure) => JoinFailure::Temporary(failure),
            None => JoinFailure::Permanent(
                "this URL points to the joining node itself: give the URL of an existing member, with an address of that member's machine"
                    .to_owned(),
            ),
        })
    }
}

async fn handshake(connector: &Connector, url: &JoinUrl<'_>, tcp: TcpStream) -> Result<Stream, JoinFailure> {
    let connected = timeout(CONNECT_TIMEOUT * 2, connector.connect(&url.address(), tcp)).await;
    let connected =
        connected.map_err(|_| JoinFailure::Temporary("the TLS handshake timed out".to_owned()))?;
    connected.map_err(|error| {
        tls::classify_error(&error).unwrap_or_else(|| JoinFailure::Temporary(error.to_string()))
    })
}

async fn exchange(stream: Stream, request: Request<Full<Bytes>>) -> Result<(u16, Bytes), JoinFailure> {
    let failed = |error: hyper::Error| {
        if let Some(failure) = tls::classify_error(&error) {
            failure
        } else if error.is_parse() {
            JoinFailure::Permanent(
                "the response is not HTTP: if the cluster uses TLS, write https://".to_owned(),
            )
        } else if error.is_incomplete_message() {
            JoinFailure::ConnectionClosed
        } else {
            JoinFailure::Temporary(error.to_string())
        }
    };
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(failed)?;
    let connection = tokio::spawn(connection);
    let response = match sender.send_request(request).await {
        Ok(response) => response,
        // A TLS alert that arrives before the request is written ends the connection, and only its task has the reason.
        Err(error) if error.is_canceled() || error.is_closed() => {
            return Err(failed(connection.await.ok().and_then(Result::err).unwrap_or(error)));
        }
        Err(error) => return Err(failed(error)),
    };
    let status = response.status().as_u16();
    let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
    connection.abort();
    Ok((status, body.map_err(|error| JoinFailure::Temporary(error.to_string()))?.to_bytes()))
}

fn classify_problem(problem: &Problem) -> JoinFailure {
    // An error that names a member can end when that member is reconfigured or replaced.
    let is_retryable = problem.retry != Retry::Never || problem.extra.contains_key("id");
    match problem.error_code() {
        _ if problem.extra.contains_key("wrong_port") => JoinFailure::Permanent(problem.detail.clone()),
        ErrorCode::Unrecognised if !is_retryable => {
            JoinFailure::Permanent(format!("the server is not a Coracle node: {problem}"))
        }
        ErrorCode::Unauthenticated | ErrorCode::PermissionDenied => JoinFailure::Permanent(format!(
            "{problem}: --join-token-file must name a token with the rule `write join`"
        )),
        ErrorCode::AlreadyExists => JoinFailure::AlreadyExists(problem.to_string()),
        _ if is_retryable => JoinFailure::Temporary(problem.to_string()),
        _ => JoinFailure::Permanent(problem.to_string()),
    }
}
