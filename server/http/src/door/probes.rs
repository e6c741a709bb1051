//! Serves the port for health probes and Prometheus: `/livez`, `/readyz`, `/health` and `/metrics` over plain HTTP, for
//! any `Host`.
//!
//! The port shares neither certificates nor limits with the client port, and it opens before the node has started.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coracle_app::access::{Sight, Visitor};
use coracle_host::descriptors::PROBES;
use http::{HeaderValue, Method, StatusCode, header};
use http_body_util::BodyExt;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use crate::ask::query::Query;
use crate::door::accept::HEAD_BYTES;
use crate::door::edge::Edge;
use crate::door::message::{Body, Incoming, Request, Response};
use crate::operations::{self, TEXT, plain};
use crate::say::problem::Answer;

/// Time limit for a connection's single request and its response.
const LIFE: Duration = Duration::from_secs(30);

const STARTING: &str = "the node is loading its data or waiting to join the cluster; see its log";

/// A handle to the open port, which closes on drop.
pub struct Probes {
    node: Arc<OnceLock<Edge>>,
    _accepting: AbortOnDropHandle<()>,
}

impl Probes {
    /// Starts serving. Until [`Self::attach`] is called, the node is reported as alive but not ready.
    #[must_use]
    pub fn listen(listener: TcpListener) -> Self {
        let node = Arc::new(OnceLock::new());
        Self { _accepting: AbortOnDropHandle::new(tokio::spawn(accept(listener, node.clone()))), node }
    }

    /// Reports the health and metrics of this node from now on.
    pub fn show(&self, edge: Edge) {
        self.node.get_or_init(|| edge);
    }
}

async fn accept(listener: TcpListener, node: Arc<OnceLock<Edge>>) {
    let mut open = VecDeque::<AbortOnDropHandle<()>>::new();
    loop {
        match listener.accept().await {
            Ok((tcp, _)) => {
                open.retain(|connection| !connection.is_finished());
                // Evict the oldest connection, so that silent connections cannot make a healthy node look dead.
                if open.len() == PROBES {
                    open.pop_front();
                }
                open.push_back(AbortOnDropHandle::new(tokio::spawn(serve(tcp, node.clone()))));
                // Let the new connection run, and an evicted one free its descriptor, before accepting the next.
                tokio::task::yield_now().await;
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection on the metrics port");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

async fn serve(tcp: TcpStream, node: Arc<OnceLock<Edge>>) {
    let service = hyper::service::service_fn(|request: http::Request<_>| {
        let edge = node.get().cloned();
        async move {
            let mut response = answer(request.map(Incoming::Http1), edge).await.unwrap_or_else(|refused| {
                plain(StatusCode::BAD_REQUEST, TEXT, format!("{}\n", refused.0.detail))
            });
            response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
            Ok::<_, Infallible>(response)
        }
    });
    let mut server = http1::Builder::new();
    server.keep_alive(false).half_close(true).max_buf_size(HEAD_BYTES).header_read_timeout(None);
    let connection = server.serve_connection(TokioIo::new(tcp), service);
    if let Ok(Err(error)) = tokio::time::timeout(LIFE, connection).await {
        tracing::debug!(%error, "connection on the metrics port ended with an error");
    }
}

async fn answer(request: Request, edge: Option<Edge>) -> Answer {
    let (uri, reads) = (request.uri().clone(), matches!(*request.method(), Method::GET | Method::HEAD));
    let (path, query) = (uri.path(), || Query::parse(&uri));
    let is_etcd = path == "/health" || path.starts_with("/livez/") || path.starts_with("/readyz/");
    if !is_etcd && !matches!(path, "/livez" | "/readyz" | "/metrics") {
        let text =
            "this port serves /livez, /readyz, /health and /metrics; use the --listen port for the API\n";
        return Ok(plain(StatusCode::NOT_FOUND, TEXT, text.to_owned()));
    }
    match (path, edge) {
        _ if !reads => Ok(only_reads()),
        ("/livez", Some(edge)) => operations::alive(&edge, &mut query()?),
        ("/readyz", Some(edge)) => operations::ready(&edge, &mut query()?, edge.deadline()).await,
        ("/metrics", Some(edge)) => {
            operations::scraped(&edge, request.headers(), &Sight::of_strangers(&edge)).await
        }
        (_, Some(edge)) => Ok(etcd_check(&edge, request).await),
        ("/livez", None) => operations::report(&mut query()?, vec![("stopped", None)], &[]),
        ("/readyz", None) => {
            operations::report(&mut query()?, vec![("started", Some(STARTING.to_owned()))], &[])
        }
        ("/health", None) => {
            // With this parameter it is a liveness probe, which must not restart a node that is loading its data.
            let is_healthy = query()?.peek("serializable").is_some_and(|value| value == "true");
            let (status, reason) =
                if is_healthy { (StatusCode::OK, "") } else { (StatusCode::SERVICE_UNAVAILABLE, STARTING) };
            let body = serde_json::json!({"health": is_healthy.to_string(), "reason": reason});
            Ok(plain(status, "application/json", body.to_string()))
        }
        (_, None) if path.starts_with("/livez/") => Ok(plain(StatusCode::OK, TEXT, "ok\n".to_owned())),
        (_, None) => Ok(plain(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{STARTING}\n"))),
    }
}

/// etcd's health endpoints, as the client port serves them to an anonymous client.
async fn etcd_check(edge: &Edge, request: Request) -> Response {
    let Some(visit) = (edge.guest)(&request) else {
        return plain(StatusCode::NOT_FOUND, TEXT, "no such check\n".to_owned());
    };
    let visitor = Arc::new(Visitor::new(None, &[], None, false));
    let (head, body) = (visit.answer)(edge.app.clone(), visitor, request).await.into_parts();
    Response::from_parts(head, body.collect().await.map_or(Body::Empty, |body| body.to_bytes().into()))
}

fn only_reads() -> Response {
    let mut response =
        plain(StatusCode::METHOD_NOT_ALLOWED, TEXT, "only GET and HEAD are allowed\n".to_owned());
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
    response
}
