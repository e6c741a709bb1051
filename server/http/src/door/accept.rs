//! ① Connections: accepted within bounds, watched for silence, drained at the end.
//!
//! hyper's own header timer is not used: it would cost a timer a request and end idle connections after it. One look at
//! all connections a moment does for slow heads, idle keep-alive and clients that stopped reading: [`Sweep`].

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use coracle_app::access::Visitor;
use coracle_raft::network::stream::Stream;
use coracle_raft::network::tls::Acceptor;
use futures::future::OptionFuture;
use http::header;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::ask::call::Peer;
use crate::door::activity::{Activity, Open, Order, Sweep};
use crate::door::edge::Edge;
use crate::door::front::{Ambiguous, Service};
use crate::door::link::{Gone, Link, Pause};
use crate::door::message::{Incoming, Request, Response};
use crate::door::watched::Watched;
use crate::door::{http2, parting};

/// Head of a request, the request line included.
pub(super) const HEAD_BYTES: usize = 64 * 1024;
/// What the kernel takes of an answer before it can send it: else it takes 4 MiB for each client that does not read.
#[cfg(target_os = "linux")]
const KERNEL_BYTES: u32 = 128 * 1024;

/// Accept until told to stop, then let connections finish.
pub struct Listening {
    stop: CancellationToken,
    connections: TaskTracker,
    sweep: Arc<Sweep>,
    accepting: tokio::task::JoinHandle<()>,
    sweeping: tokio::task::JoinHandle<()>,
}

/// Begin to accept, on all ports alike and within the same bounds.
#[must_use]
pub fn listen(listeners: Vec<TcpListener>, acceptor: Acceptor, edge: Edge) -> Listening {
    let (stop, connections) = (CancellationToken::new(), TaskTracker::new());
    let sweep = Sweep::new(&edge.config);
    let sweeping = tokio::spawn(sweep.clone().run());
    let accepting =
        tokio::spawn(accept(listeners, acceptor, edge, sweep.clone(), stop.clone(), connections.clone()));
    Listening { stop, connections, sweep, accepting, sweeping }
}

impl Listening {
    /// Let the running requests finish, at most for `grace`. The port stays open meanwhile, so that `/readyz` can be asked.
    pub async fn close(self, grace: Duration) {
        let end = tokio::time::Instant::now() + grace;
        // The last part is for those who came meanwhile.
        let _ = tokio::time::timeout_at(end - grace / 10, self.sweep.finish()).await;
        self.stop.cancel();
        let _ = self.accepting.await;
        self.sweep.stop();
        self.connections.close();
        if tokio::time::timeout_at(end, self.connections.wait()).await.is_err() {
            tracing::warn!(
                connections = self.connections.len(),
                "connections were cut at the end of the grace"
            );
        }
        self.sweeping.abort();
    }
}

async fn accept(
    mut listeners: Vec<TcpListener>,
    acceptor: Acceptor,
    edge: Edge,
    sweep: Arc<Sweep>,
    stop: CancellationToken,
    connections: TaskTracker,
) {
    let service = Service::new(edge.clone());
    loop {
        // A busy port does not keep the other waiting.
        listeners.reverse();
        let next = poll_fn(|context| {
            listeners
                .iter()
                .map(|port| port.poll_accept(context))
                .find(Poll::is_ready)
                .unwrap_or(Poll::Pending)
        });
        let accepted = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            accepted = next => accepted,
        };
        match accepted {
            Ok((tcp, _)) if connections.len() >= edge.config.max_connections => {
                edge.metrics.connections_refused.inc();
                // Words would cost a handshake.
                if !acceptor.is_tls() {
                    parting::turn_away(tcp);
                }
            }
            Ok((tcp, _)) => {
                edge.metrics.connections.inc();
                #[cfg(target_os = "linux")]
                if let Err(error) = socket2::SockRef::from(&tcp).set_tcp_notsent_lowat(KERNEL_BYTES) {
                    tracing::debug!(%error, "the kernel keeps as much as it likes for a connection");
                }
                let connection = Connection {
                    acceptor: acceptor.clone(),
                    service: service.clone(),
                    edge: edge.clone(),
                    sweep: sweep.clone(),
                    stop: stop.clone(),
                };
                connections.spawn(connection.run(tcp));
            }
            Err(error) => {
                // Out of file descriptors, or the client was gone already: neither ends the server.
                tracing::warn!(%error, "a connection could not be accepted");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

struct Connection {
    acceptor: Acceptor,
    service: Service,
    edge: Edge,
    sweep: Arc<Sweep>,
    stop: CancellationToken,
}

impl Connection {
    async fn run(self, tcp: TcpStream) {
        let timeout = self.edge.config.header_timeout.as_duration();
        let shaken = tokio::select! {
            () = self.stop.cancelled() => return,
            shaken = tokio::time::timeout(timeout, self.acceptor.accept(tcp)) => shaken,
        };
        let stream = match shaken {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => {
                self.edge.metrics.handshake_failures.inc();
                tracing::debug!(%error, "a connection was refused");
                return;
            }
            Err(_) => return,
        };
        let multiplexed = tokio::select! {
            () = self.stop.cancelled() => return,
            version = tokio::time::timeout(timeout, speaks_h2(&stream)) => match version {
                Ok(Ok(h2)) => h2,
                Ok(Err(_)) | Err(_) => return,
            },
        };
        let from = stream.tcp().peer_addr().ok().map(|address| address.ip().to_canonical());
        let (names, common) = (stream.alternative_names(), stream.common_name());
        let visitor = Arc::new(Visitor::new(from, &names, common.as_deref(), self.edge.config.tls_client_cn));
        let reached = stream.tcp().local_addr().ok().map(|address| address.ip().to_canonical());
        let secure = self.acceptor.is_tls();
        let revoked = OptionFuture::from(self.acceptor.revocation(&stream));
        let link = Link::new(stream, multiplexed);
        let peer =
            Arc::new(Peer { visitor, secure, reached, host: OnceLock::new(), link: Arc::downgrade(&link) });
        let order = tokio::select! {
            biased;
            Some(()) = revoked => Order::Close,
            order = self.serve(&link, peer, multiplexed) => order,
        };
        if order != Order::Close
            && let Some(link) = Arc::into_inner(link)
        {
            let within = self.edge.config.body_timeout.as_duration();
            // In a box: what happens once shall not make every connection larger.
            let silence = if multiplexed { within } else { parting::SILENCE };
            let linger =
                Box::pin(async move { parting::linger(link.into_stream().tcp(), silence, within).await });
            if multiplexed {
                // An HTTP/2 client sends window updates while it reads, and closes when it has read everything. So a
                // node that stops waits for it, within its grace period.
                linger.await;
            } else {
                self.stop.run_until_cancelled(linger).await;
            }
        }
    }

    /// Answer requests until the connection ends. Tells the last order that it had.
    async fn serve(&self, link: &Arc<Link>, peer: Arc<Peer>, multiplexed: bool) -> Order {
        let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        let activity = self.sweep.watch(waker);
        if multiplexed {
            activity.multiplex();
        }
        let (service, watched, edge) = (self.service.clone(), activity.clone(), self.edge.clone());
        let handler = move |mut request: Request| {
            let (service, peer, edge) = (service.clone(), peer.clone(), edge.clone());
            let open = Open::new(watched.clone(), request.version());
            if watched.take_head(request.headers().contains_key(header::TRANSFER_ENCODING)) {
                request.extensions_mut().insert(Ambiguous);
            }
            async move { Ok::<_, Gone>(open.until_sent(service.answer(request, peer).await?, edge)) }
        };
        let served = async {
            if multiplexed {
                let body_timeout = self.edge.config.body_timeout.as_duration();
                // In a box, so that HTTP/1 connections stay small.
                Box::pin(http2::serve(link, &activity, body_timeout, handler)).await
            } else {
                Ok(serve_http1(link, &activity, handler).await?)
            }
        };
        let mut served = pin!(served);
        let until_closed = poll_fn(|context| match activity.ordered() {
            Order::Close => Poll::Ready(Ok(())),
            Order::GoOn | Order::Finish => served.as_mut().poll(context),
        });
        if let Err(error) = until_closed.await {
            tracing::debug!(error = %error, "a connection ended");
        }
        activity.ordered()
    }
}

async fn serve_http1<F: Future<Output = Result<Response, Gone>>>(
    link: &Arc<Link>,
    activity: &Arc<Activity>,
    handler: impl Fn(Request) -> F,
) -> hyper::Result<()> {
    let service =
        hyper::service::service_fn(move |request: http::Request<_>| handler(request.map(Incoming::Http1)));
    let connection = http1::Builder::new()
        .keep_alive(true)
        .half_close(false)
        .max_buf_size(HEAD_BYTES)
        .header_read_timeout(None)
        .serve_connection(TokioIo::new(Watched::new(link.clone(), activity.clone(), None)), service);
    let mut connection = pin!(connection);
    let (mut is_finishing, mut pause) = (false, Pause::default());
    poll_fn(|context| {
        if !is_finishing && activity.ordered() == Order::Finish {
            is_finishing = true;
            connection.as_mut().graceful_shutdown();
        }
        match connection.as_mut().poll(context) {
            Poll::Pending => link.poll_closed(context, &mut pause).map(Ok),
            ended @ Poll::Ready(_) => ended,
        }
    })
    .await
}

/// Which HTTP a client speaks: agreed by ALPN, or told by its first bytes, which are only looked at. (Read and put back,
/// as hyper-util's detection does, they would double the buffer of each connection for good.)
async fn speaks_h2(stream: &Stream) -> std::io::Result<bool> {
    if let Stream::Tls(_) = stream {
        return Ok(stream.protocol() == Some(b"h2"));
    }
    let mut first = [0; 4];
    loop {
        let count = stream.tcp().peek(&mut first).await?;
        if count == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        // No method of HTTP/1 is called PRI.
        if first[..count] != b"PRI "[..count] {
            return Ok(false);
        }
        if count == first.len() {
            return Ok(true);
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
