//! One request to a node of the cluster to join, and what its failure means to whoever asks.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use coracle_api::{Code, Problem, Retry};
use coracle_raft::network::stream::Stream;
use coracle_raft::network::tls::Connector;
use http::{HeaderValue, Method, Request, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;

use coracle_host::Config;
use coracle_host::addresses;

use super::tls;

/// One address of several must not take the time of the others.
const CONNECT: Duration = Duration::from_secs(2);
/// A node that only waits to join itself has its port open, and says nothing.
const LOOK: Duration = Duration::from_secs(2);
/// A change of members may take half a minute.
const CHANGE: Duration = Duration::from_secs(40);
const ANSWER_BYTES: usize = 1024 * 1024;

/// Why there is no answer that helps.
#[derive(Debug)]
pub enum No {
    /// It passes by itself, or when somebody does what this says.
    Yet(String),
    /// It is the same every time.
    Ever(String),
    /// The node refuses the certificate that was shown, or wants one.
    Unwelcome(String),
    /// Somebody has this name or address. That may pass, too.
    Taken(String),
    /// The node hung up without a word.
    Mute,
}

/// Who asks: a node that listens for clients, but does not answer yet.
pub struct Asker<'a>(pub &'a Config);

/// `http://host:port/…`
struct Url<'a> {
    secure: bool,
    authority: &'a str,
}

impl<'a> Url<'a> {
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
    Url::parse(url).address()
}

impl Asker<'_> {
    /// The body of a good answer.
    pub async fn ask(&self, url: &str, method: &Method, path: &str, body: &Bytes) -> Result<Bytes, No> {
        let url = Url::parse(url);
        if !url.secure {
            return self.ask_by(&Connector::plain(), &url, method, path, body).await;
        }
        let mut first = None;
        for connector in tls::connectors(self.0).map_err(|error| No::Ever(error.to_string()))? {
            match self.ask_by(&connector, &url, method, path, body).await {
                Err(no @ No::Unwelcome(_)) => first = first.or(Some(no)),
                answer => return answer,
            }
        }
        Err(first.expect("there is at least one connector"))
    }

    async fn ask_by(
        &self,
        connector: &Connector,
        url: &Url<'_>,
        method: &Method,
        path: &str,
        body: &Bytes,
    ) -> Result<Bytes, No> {
        let (tcp, address) = self.connect(&url.address()).await?;
        let hides = self.0.peer_listen.ip().is_loopback() && self.0.advertise_peer.is_none();
        if method == Method::POST && hides && addresses::is_elsewhere(address).await {
            return Err(No::Ever(format!(
                "no other machine reaches this node at {}: leave --peer-listen out, or give it an address of this machine",
                self.0.peer_listen
            )));
        }
        // A node takes any address as its name, but not any name: the one that is typed here may be new to it.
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
            .map_err(|error| No::Ever(error.to_string()))?;
        let stream = secure(connector, url, tcp).await?;
        let late = |_| No::Yet(format!("no answer from {address} in time"));
        let patience = if method == Method::GET { self.0.timing().with_round_trips(LOOK, 4) } else { CHANGE };
        let (status, body) = timeout(patience, exchange(stream, request)).await.map_err(late)??;
        if (200..300).contains(&status) { Ok(body) } else { Err(refused(&Problem::parse(status, &body))) }
    }

    /// The header that says who asks. Its file is read each time, for whoever mends it meanwhile.
    fn token(&self) -> Result<Option<HeaderValue>, No> {
        let (given, usual) = (self.0.join_token_file.as_ref(), self.0.admin_token_file.as_ref());
        let Some(file) = given.or(usual) else { return Ok(None) };
        let Some(token) = crate::closing::token_in(file).map_err(No::Ever)? else {
            let absent =
                |file: &PathBuf| No::Ever(format!("--join-token-file is not there path={}", file.display()));
            return given.map(absent).map_or(Ok(None), Err);
        };
        let header = HeaderValue::try_from(format!("Bearer {}", token.0));
        let mut header = header.map_err(|error| No::Ever(error.to_string()))?;
        header.set_sensitive(true);
        Ok(Some(header))
    }

    /// To the first address that takes the connection.
    async fn connect(&self, address: &str) -> Result<(TcpStream, SocketAddr), No> {
        let found = addresses::look_up(address).await;
        let found = found.map_err(|error| No::Yet(format!("{address} has no address: {error}")))?;
        let mut failure = None;
        for other in found {
            if addresses::is_own(other, self.0.listen).await {
                continue;
            }
            match timeout(CONNECT, TcpStream::connect(other)).await {
                Ok(Ok(tcp)) => return Ok((tcp, other)),
                Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
                    failure = Some(format!(
                        "nobody listens at {other}: start that node, with --listen and an address of its machine"
                    ));
                }
                Ok(Err(error)) => failure = Some(format!("{other} cannot be reached: {error}")),
                Err(_) => failure = Some(format!("{other} does not answer: is a firewall between?")),
            }
        }
        Err(match failure {
            Some(failure) => No::Yet(failure),
            None => No::Ever(
                "this URL leads to the node that asks: name another one, by an address of its machine"
                    .to_owned(),
            ),
        })
    }
}

async fn secure(connector: &Connector, url: &Url<'_>, tcp: TcpStream) -> Result<Stream, No> {
    let connected = timeout(CONNECT * 2, connector.connect(&url.address(), tcp)).await;
    let connected = connected.map_err(|_| No::Yet("TLS takes too long".to_owned()))?;
    connected.map_err(|error| tls::refused(&error).unwrap_or_else(|| No::Yet(error.to_string())))
}

async fn exchange(stream: Stream, request: Request<Full<Bytes>>) -> Result<(u16, Bytes), No> {
    let failed = |error: hyper::Error| {
        if let Some(no) = tls::refused(&error) {
            no
        } else if error.is_parse() {
            No::Ever("what answers there is not HTTP: if the cluster has TLS, write https://".to_owned())
        } else if error.is_incomplete_message() {
            No::Mute
        } else {
            No::Yet(error.to_string())
        }
    };
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(failed)?;
    let connection = tokio::spawn(connection);
    let response = match sender.send_request(request).await {
        Ok(response) => response,
        // An alert that comes before the request is written ends the connection, which alone knows why.
        Err(error) if error.is_canceled() || error.is_closed() => {
            return Err(failed(connection.await.ok().and_then(Result::err).unwrap_or(error)));
        }
        Err(error) => return Err(failed(error)),
    };
    let status = response.status().as_u16();
    let body = Limited::new(response.into_body(), ANSWER_BYTES).collect().await;
    connection.abort();
    Ok((status, body.map_err(|error| No::Yet(error.to_string()))?.to_bytes()))
}

fn refused(problem: &Problem) -> No {
    // What names a member passes when that one is started otherwise, or replaced.
    let passes = problem.retry != Retry::Never || problem.extra.contains_key("id");
    match problem.code {
        _ if problem.extra.contains_key("wrong_port") => No::Ever(problem.detail.clone()),
        Code::Unrecognised if !passes => No::Ever(format!("no node of Coracle answers there: {problem}")),
        Code::Unauthenticated | Code::PermissionDenied => {
            No::Ever(format!("{problem}: --join-token-file must name a token with the rule `write join`"))
        }
        Code::AlreadyExists => No::Taken(problem.to_string()),
        _ if passes => No::Yet(problem.to_string()),
        _ => No::Ever(problem.to_string()),
    }
}
