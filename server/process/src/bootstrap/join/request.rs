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
}

/// The HTTP client for one address of a URL in `--join`.
pub struct JoinClient<'a> {
    config: &'a Config,
    url: JoinUrl<'a>,
    address: SocketAddr,
}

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

impl<'a> JoinClient<'a> {
    /// Resolves each URL to a client for every address but this node's own.
    pub async fn all(config: &'a Config) -> Vec<(&'a str, Result<Self, JoinFailure>)> {
        let mut clients = Vec::new();
        for url in config.join.iter().map(String::as_str) {
            let name = address(url);
            let found = addresses::resolve(&name).await.unwrap_or_else(|error| {
                clients.push((url, Err(JoinFailure::Temporary(format!("cannot resolve {name}: {error}")))));
                Vec::new()
            });
            for address in found {
                if !addresses::is_own(address, config.listen).await {
                    clients.push((url, Ok(Self { config, url: JoinUrl::parse(url), address })));
                }
            }
        }
        clients
    }

    /// Sends a request and returns the body of a successful response. With TLS, it tries each available client
    /// certificate.
    pub async fn request(&self, method: &Method, path: &str, body: &Bytes) -> Result<Bytes, JoinFailure> {
        let classify = |problem: Problem| classify_problem(&problem);
        let name = self.url.authority;
        let ip = self.address.to_string();
        if !self.url.secure {
            // A member accepts any IP address in `Host`, but may not allow the name. A proxy may route only by the name.
            return match self.send(&Connector::plain(), &ip, method, path, body).await? {
                Err(problem) if problem.error_code() == ErrorCode::Unrecognised && name != ip => {
                    self.send(&Connector::plain(), name, method, path, body).await?.map_err(classify)
                }
                response => response.map_err(classify),
            };
        }

        let mut first = None;
        for connector in
            tls::connectors(self.config).map_err(|error| JoinFailure::Permanent(error.to_string()))?
        {
            match self.send(&connector, name, method, path, body).await {
                Err(failure @ JoinFailure::CertificateRejected(_)) => first = first.or(Some(failure)),
                response => return response?.map_err(classify),
            }
        }
        Err(first.expect("there is at least one connector"))
    }

    async fn send(
        &self,
        connector: &Connector,
        host: &str,
        method: &Method,
        path: &str,
        body: &Bytes,
    ) -> Result<Result<Bytes, Problem>, JoinFailure> {
        let tcp = self.connect().await.map_err(JoinFailure::Temporary)?;
        let address = self.address;
        let hides = self.config.peer_listen.ip().is_loopback() && self.config.advertise_peer.is_none();
        if method == Method::POST && hides && addresses::is_remote(address).await {
            return Err(JoinFailure::Permanent(format!(
                "other machines cannot reach this node at {}: omit --peer-listen, or set it to a non-loopback address of this machine",
                self.config.peer_listen
            )));
        }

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

        let stream = handshake(connector, &self.url, tcp).await?;
        let late = |_| JoinFailure::Temporary(format!("timed out waiting for a response from {address}"));
        let time_limit = if method == Method::GET {
            self.config.timing().with_round_trips(READ_TIMEOUT, 4)
        } else {
            MEMBERSHIP_CHANGE_TIMEOUT
        };
        let (status, body) = timeout(time_limit, exchange(stream, request)).await.map_err(late)??;
        Ok(if (200..300).contains(&status) { Ok(body) } else { Err(Problem::parse(status, &body)) })
    }

    /// The `Authorization` header. The token file is read on every request, so that an operator can fix it in the
    /// meantime.
    fn token(&self) -> Result<Option<HeaderValue>, JoinFailure> {
        let given = self.config.join_token_file.as_ref();
        let usual = self.config.admin_token_file.as_ref();
        let Some(file) = given.or(usual) else { return Ok(None) };
        let Some(token) = crate::token_file::read_token_file(file).map_err(JoinFailure::Permanent)? else {
            let absent = |file: &PathBuf| {
                JoinFailure::Permanent(format!("--join-token-file does not exist path={}", file.display()))
            };
            return given.map(absent).map_or(Ok(None), Err);
        };
        let header = HeaderValue::try_from(format!("Bearer {}", token.0).into_bytes());
        let mut header = header.map_err(|error| JoinFailure::Permanent(error.to_string()))?;
        header.set_sensitive(true);
        Ok(Some(header))
    }

    async fn connect(&self) -> Result<TcpStream, String> {
        let address = self.address;
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Err(format!(
                "connection refused at {address}: start that node, with --listen set to an address of its machine"
            )),
            Ok(connected) => connected.map_err(|error| format!("{address} cannot be reached: {error}")),
            Err(_) => Err(format!("the connection to {address} timed out: check for a firewall")),
        }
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
            // A proxy does this while it has no backend.
            JoinFailure::Temporary("the connection was closed without a response: check that the node runs, and that this is its client port".to_owned())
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
