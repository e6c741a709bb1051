//! Serves the port for health probes and Prometheus: `/livez`, `/readyz`, `/health` and `/metrics`, for any
//! `Host`.
//!
//! The port shares no limits with the client port, and it opens before the node has started.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use coracle_app::auth::ClientIdentity;
use coracle_app::cluster::health;
use coracle_host::file_limit::MAX_METRICS_CONNECTIONS;
use coracle_raft::transport::tls::Acceptor;
use http::{HeaderValue, Method, StatusCode, header};
use http_body_util::BodyExt;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

use crate::handlers::operations::{self, CheckParams, TEXT, plain};
use crate::listener::accept::HEAD_BYTES;
use crate::message::{Incoming, IncomingRequest};
use crate::metrics::scraper;
use crate::request::query::QueryString;

use crate::response::problem::HandlerResult;
use crate::state::HttpState;

/// Time limit for a connection's single request and its response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);

const STARTING: &str = "the node is loading its data or waiting to join the cluster; see its log";

/// A handle to the open port, which closes on drop.
pub struct ProbeListener {
    node: Arc<OnceLock<HttpState>>,
    _accepting: AbortOnDropHandle<()>,
}

impl ProbeListener {
    /// Starts serving. Until [`Self::attach`] is called, the node is reported as alive but not ready.
    #[must_use]
    pub fn listen(listener: TcpListener, acceptor: Acceptor) -> Self {
        let node = Arc::new(OnceLock::new());
        Self {
            _accepting: AbortOnDropHandle::new(tokio::spawn(accept(listener, acceptor, node.clone()))),
            node,
        }
    }

    /// Reports the health and metrics of this node from now on.
    pub fn attach(&self, state: HttpState) {
        self.node.get_or_init(|| state);
    }
}

async fn accept(listener: TcpListener, acceptor: Acceptor, node: Arc<OnceLock<HttpState>>) {
    let mut open = VecDeque::<AbortOnDropHandle<()>>::new();
    loop {
        match listener.accept().await {
            Ok((tcp, _)) => {
                open.retain(|connection| !connection.is_finished());
                // Evict the oldest connection, so that silent connections cannot make a healthy node look dead.
                if open.len() == MAX_METRICS_CONNECTIONS {
                    open.pop_front();
                }
                open.push_back(AbortOnDropHandle::new(tokio::spawn(serve(
                    tcp,
                    acceptor.clone(),
                    node.clone(),
                ))));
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

async fn serve(tcp: TcpStream, acceptor: Acceptor, node: Arc<OnceLock<HttpState>>) {
    let Ok(Ok(stream)) = tokio::time::timeout(CONNECTION_TIMEOUT, acceptor.accept(tcp)).await else { return };
    let service = hyper::service::service_fn(|request: http::Request<_>| {
        let state = node.get().cloned();
        async move {
            let mut response = handle(request.map(Incoming::http1), state).await.unwrap_or_else(|refused| {
                plain(StatusCode::BAD_REQUEST, TEXT, format!("{}\n", refused.0.detail))
            });
            response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
            Ok::<_, Infallible>(response)
        }
    });
    let mut server = http1::Builder::new();
    server.keep_alive(false).half_close(true).max_buf_size(HEAD_BYTES).header_read_timeout(None);
    let connection = server.serve_connection(TokioIo::new(stream), service);
    if let Ok(Err(error)) = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await {
        tracing::debug!(%error, "connection on the metrics port ended with an error");
    }
}

async fn handle(request: IncomingRequest, state: Option<HttpState>) -> HandlerResult {
    let uri = request.uri().clone();
    let reads = matches!(*request.method(), Method::GET | Method::HEAD);
    let path = uri.path();
    let query = || QueryString::parse(&uri);
    let params = || CheckParams::of_probe(query()?);

    let is_etcd = path == "/health" || path.starts_with("/livez/") || path.starts_with("/readyz/");
    if !is_etcd && !matches!(path, "/livez" | "/readyz" | "/metrics") {
        let text =
            "this port serves /livez, /readyz, /health and /metrics; use the --listen port for the API\n";
        return Ok(plain(StatusCode::NOT_FOUND, TEXT, text.to_owned()));
    }

    match (path, state) {
        _ if !reads => Ok(method_not_allowed()),
        ("/livez", Some(state)) => Ok(params()?.report(health::liveness(&state), &[])),
        ("/readyz", Some(state)) => operations::ready(&state, &params()?, state.deadline()).await,
        ("/metrics", Some(state)) => {
            operations::metrics_response(
                &state,
                request.headers(),
                &scraper::read_filter(&state, request.headers()),
            )
            .await
        }
        (_, Some(state)) => Ok(etcd_check(&state, request).await),
        ("/livez", None) => Ok(params()?.report(vec![("stopped", None)], &[])),
        ("/readyz", None) => Ok(params()?.report(vec![("started", Some(STARTING.to_owned()))], &[])),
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
async fn etcd_check(state: &HttpState, request: IncomingRequest) -> Response {
    let Some(delegation) = (state.delegate)(&request) else {
        return plain(StatusCode::NOT_FOUND, TEXT, "no such check\n".to_owned());
    };
    let identity = Arc::new(ClientIdentity::new(None, &[], None, false));
    let (head, body) = (delegation.handle)(state.app.clone(), identity, request).await.into_parts();
    Response::from_parts(head, body.collect().await.map_or(Body::empty(), |body| body.to_bytes().into()))
}

fn method_not_allowed() -> Response {
    let mut response =
        plain(StatusCode::METHOD_NOT_ALLOWED, TEXT, "only GET and HEAD are allowed\n".to_owned());
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET, HEAD"));
    response
}
