//! Accepts client connections up to the connection limit, serves them, and drains them on shutdown.
//!
//! hyper's header timeout is not used, because it costs a timer per request and also closes idle connections. Instead,
//! [`ConnectionMonitor`] periodically checks all connections for slow request heads, idle keep-alive and clients that
//! stopped reading.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use coracle_app::auth::ClientIdentity;
use coracle_app::request::body_budget::{take_room, with_room};
use coracle_app::request::client_memory::{MemoryCharge, Purpose};
use coracle_raft::transport::stream::Stream;
use coracle_raft::transport::tls::Acceptor;
use futures::TryFutureExt;
use futures::future::OptionFuture;
use http::header;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::connection_limit::{ConnectionLimit, ConnectionSlot, ReservedSlot};
use crate::listener::activity::{
    ActivityHandle, ConnectionActivity, ConnectionCommand, ConnectionMonitor, InFlightRequest,
};
use crate::listener::connection_io::ConnectionIo;
use crate::listener::{close, http2, memory_watch};
use crate::message::{AmbiguousFraming, Incoming, IncomingRequest, OutgoingResponse};
use crate::middleware::service::HttpService;
use crate::request::call::ClientInfo;
use crate::socket::{ClientGone, ClientSocket, RecheckTimer};
use crate::state::HttpState;

/// Size limit for a request head, including the request line.
pub(crate) const HEAD_BYTES: usize = 64 * 1024;
/// What TLS and HTTP/2 each add to the memory of a connection.
const TLS_BYTES: usize = 12 * 1024;
const HTTP2_BYTES: usize = 8 * 1024;
/// Limit on unsent response bytes in the kernel. Without it, the kernel buffers 4 MiB for each client that does not
/// read.
#[cfg(target_os = "linux")]
const KERNEL_UNSENT_BYTES: u32 = 128 * 1024;

/// A handle to the tasks that serve the client ports. [`Self::close`] shuts them down gracefully.
pub struct ClientListener {
    stop: CancellationToken,
    connections: TaskTracker,
    monitor: Arc<ConnectionMonitor>,
    accepting: tokio::task::JoinHandle<()>,
    sweeping: tokio::task::JoinHandle<()>,
    measuring: tokio::task::JoinHandle<()>,
}

/// Starts accepting connections. All ports serve the same API and share one connection limit.
#[must_use]
pub fn listen(listeners: Vec<(TcpListener, Acceptor)>, state: HttpState) -> ClientListener {
    let stop = CancellationToken::new();
    let connections = TaskTracker::new();
    let monitor = ConnectionMonitor::new(&state.config);
    let sweeping = tokio::spawn(monitor.clone().run());
    let measuring = tokio::spawn(memory_watch::run(state.clone(), monitor.clone(), connections.clone()));
    let accepting =
        tokio::spawn(accept(listeners, state, monitor.clone(), stop.clone(), connections.clone()));
    ClientListener { stop, connections, monitor, accepting, sweeping, measuring }
}

impl ClientListener {
    /// Lets running requests finish for at most `grace`. The ports stay open meanwhile, so that `/readyz` still
    /// responds.
    pub async fn close(self, grace: Duration) {
        let end = tokio::time::Instant::now() + grace;
        // The last tenth of the grace period is for connections that arrived during the shutdown.
        let _ = tokio::time::timeout_at(end - grace / 10, self.monitor.drain_current()).await;
        self.stop.cancel();
        let _ = self.accepting.await;
        self.monitor.stop();
        self.connections.close();
        if tokio::time::timeout_at(end, self.connections.wait()).await.is_err() {
            tracing::warn!(
                connections = self.connections.len(),
                "closing connections that were still open at the end of the shutdown grace period"
            );
        }
        self.sweeping.abort();
        self.measuring.abort();
    }
}

async fn accept(
    mut listeners: Vec<(TcpListener, Acceptor)>,
    state: HttpState,
    monitor: Arc<ConnectionMonitor>,
    stop: CancellationToken,
    connections: TaskTracker,
) {
    let service = HttpService { state: state.clone(), router: crate::router::router() };
    let limit = ConnectionLimit::new(&state);
    loop {
        // Rotate the polling order, so that a busy port does not starve the others.
        listeners.rotate_left(1);
        let next = poll_fn(|context| poll_accept_any(&listeners, context));
        let (accepted, acceptor) = tokio::select! {
            biased;
            () = stop.cancelled() => return,
            accepted = next => accepted,
        };

        match accepted {
            Ok((tcp, _)) => {
                let Some(slot) = stop.run_until_cancelled(limit.acquire()).await else { return };
                if slot.reserved.is_some() {
                    state.metrics.connections_refused.inc();
                } else {
                    state.metrics.connections.inc();
                }

                #[cfg(target_os = "linux")]
                limit_unsent_bytes(&tcp);
                let connection = ClientConnection {
                    acceptor: acceptor.clone(),
                    service: service.clone(),
                    state: state.clone(),
                    monitor: monitor.clone(),
                    stop: stop.clone(),
                    slot,
                    activity: OnceLock::new(),
                };
                match connection.slot.reserved.clone() {
                    Some(reserved) => connections.spawn(connection.run_reserved(tcp, reserved)),
                    None => connections.spawn(async move { connection.run(tcp).await }),
                };
            }
            Err(error) => {
                // The process is out of file descriptors, or the client has already gone. Neither stops the server.
                tracing::warn!(%error, "failed to accept a client connection");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Accepts a connection from the first port that has one, and returns it with that port's acceptor.
fn poll_accept_any<'a>(
    listeners: &'a [(TcpListener, Acceptor)],
    context: &mut Context<'_>,
) -> Poll<(std::io::Result<(TcpStream, SocketAddr)>, &'a Acceptor)> {
    listeners
        .iter()
        .map(|(port, acceptor)| port.poll_accept(context).map(|accepted| (accepted, acceptor)))
        .find(Poll::is_ready)
        .unwrap_or(Poll::Pending)
}

#[cfg(target_os = "linux")]
fn limit_unsent_bytes(tcp: &TcpStream) {
    if let Err(error) = socket2::SockRef::from(tcp).set_tcp_notsent_lowat(KERNEL_UNSENT_BYTES) {
        tracing::debug!(%error, "failed to limit the unsent bytes of a connection (TCP_NOTSENT_LOWAT)");
    }
}

struct ClientConnection {
    acceptor: Acceptor,
    service: HttpService,
    state: HttpState,
    monitor: Arc<ConnectionMonitor>,
    stop: CancellationToken,
    slot: ConnectionSlot,
    activity: OnceLock<Weak<ConnectionActivity>>,
}

impl ClientConnection {
    /// Serves a connection beyond the limit, for as long as it may keep its slot.
    async fn run_reserved(self, tcp: TcpStream, reserved: Arc<ReservedSlot>) {
        let has_requests = || self.activity.get().and_then(Weak::upgrade).is_some_and(|it| it.has_requests());
        let close_other = || {
            let closed = self.monitor.close_newest(1);
            self.state.metrics.connections_shed.inc_by(closed as u64);
            closed > 0
        };
        let mut expired = pin!(reserved.expired(has_requests, close_other));

        if !self.acceptor.is_tls() {
            let mut first = [0];
            tokio::select! {
                biased;
                _ = tcp.peek(&mut first) => {}
                () = &mut expired => return close::write_overloaded(&tcp),
            }
        }

        tokio::select! {
            biased;
            () = Box::pin(self.run(tcp)) => {}
            () = expired => {}
        }
    }

    async fn run(&self, tcp: TcpStream) {
        let _tls = self.acceptor.is_tls().then(|| self.state.memory.charge(Purpose::Connections, TLS_BYTES));
        let timeout = self.state.config.header_timeout.as_duration();
        let shaken = tokio::select! {
            () = self.stop.cancelled() => return,
            shaken = tokio::time::timeout(timeout, self.acceptor.accept(tcp)) => shaken,
        };
        let stream = match shaken {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => {
                self.state.metrics.handshake_failures.inc();
                tracing::debug!(%error, "TLS handshake with a client failed");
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

        let identity = Arc::new(self.identity(&stream));
        let reached = stream.tcp().local_addr().ok().map(|address| address.ip().to_canonical());
        let secure = self.acceptor.is_tls();
        let revoked = OptionFuture::from(self.acceptor.revocation(&stream));
        let socket = ClientSocket::new(stream, multiplexed);
        let activity = self.register(multiplexed).await;
        let client = Arc::new(ClientInfo {
            identity,
            secure,
            local_ip: reached,
            host: OnceLock::new(),
            socket: Arc::downgrade(&socket),
            reserved: self.slot.reserved.clone(),
            activity: ActivityHandle::of(&activity),
        });

        let command = tokio::select! {
            biased;
            Some(()) = revoked => ConnectionCommand::Close,
            command = self.serve(&socket, client, activity, multiplexed) => command,
        };

        if command != ConnectionCommand::Close
            && let Some(socket) = Arc::into_inner(socket)
        {
            // Boxed, so that this one-time step does not enlarge the future of every connection.
            Box::pin(self.linger(socket, multiplexed)).await;
        }
    }

    /// Puts the connection under the monitor's timeouts.
    async fn register(&self, multiplexed: bool) -> Arc<ConnectionActivity> {
        let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        let activity = self.monitor.register(waker);
        let _ = self.activity.set(Arc::downgrade(&activity));
        if multiplexed {
            activity.mark_http2();
        }
        if self.slot.reserved.is_some() {
            ActivityHandle::of(&activity).spare();
        }
        activity
    }

    /// The client's address and the names in its certificate.
    fn identity(&self, stream: &Stream) -> ClientIdentity {
        let from = stream.tcp().peer_addr().ok().map(|address| address.ip().to_canonical());
        // etcd takes a user name only from the common name.
        let names = if self.state.config.is_from_etcd() { Vec::new() } else { stream.alternative_names() };
        let common = stream.common_name();
        ClientIdentity::new(from, &names, common.as_deref(), self.state.config.tls_client_cn)
    }

    /// Gives the client time to read the last response before the connection is closed.
    async fn linger(&self, socket: ClientSocket, multiplexed: bool) {
        let within = self.state.config.body_timeout.as_duration();
        let silence = if multiplexed { within } else { close::SILENCE };
        let linger = async move { close::linger(socket.into_stream().tcp(), silence, within).await };

        if multiplexed {
            // An HTTP/2 client sends window updates while it reads, and closes when it has read everything. So a node
            // that stops waits for it, within its grace period.
            linger.await;
        } else {
            self.stop.run_until_cancelled(linger).await;
        }
    }

    /// Serves requests until the connection ends, and returns the last command that it received.
    async fn serve(
        &self,
        socket: &Arc<ClientSocket>,
        client: Arc<ClientInfo>,
        activity: Arc<ConnectionActivity>,
        multiplexed: bool,
    ) -> ConnectionCommand {
        let memory = &self.state.memory;
        let _protocol = multiplexed.then(|| memory.charge(Purpose::Connections, HTTP2_BYTES));
        let buffer = memory.charge(Purpose::Connections, 0);

        let service = self.service.clone();
        let watched = activity.clone();
        let state = self.state.clone();
        let handler = move |mut request: IncomingRequest| {
            let state = state.clone();
            let open = InFlightRequest::new(watched.clone(), request.version());
            if watched.take_head(request.headers().contains_key(header::TRANSFER_ENCODING)) {
                request.extensions_mut().insert(AmbiguousFraming);
            }
            let handled = service.handle(request, client.clone());
            with_room(handled.map_ok(|response| open.track_response(response, take_room(), state)))
        };

        let served = async {
            if multiplexed {
                let body_timeout = self.state.config.body_timeout.as_duration();
                // Boxed, so that the futures of HTTP/1 connections stay small.
                Box::pin(http2::serve(socket, &activity, buffer, body_timeout, handler)).await
            } else {
                Ok(serve_http1(socket, &activity, buffer, handler).await?)
            }
        };

        let mut served = pin!(served);
        let until_closed = poll_fn(|context| match activity.current_command() {
            ConnectionCommand::Close => Poll::Ready(Ok(())),
            ConnectionCommand::Continue | ConnectionCommand::Drain => served.as_mut().poll(context),
        });
        if let Err(error) = until_closed.await {
            tracing::debug!(error = %error, "client connection ended with an error");
        }
        activity.current_command()
    }
}

async fn serve_http1<F: Future<Output = Result<OutgoingResponse, ClientGone>>>(
    socket: &Arc<ClientSocket>,
    activity: &Arc<ConnectionActivity>,
    buffer: MemoryCharge,
    handler: impl Fn(IncomingRequest) -> F,
) -> hyper::Result<()> {
    let service =
        hyper::service::service_fn(move |request: http::Request<_>| handler(request.map(Incoming::http1)));
    let connection = http1::Builder::new()
        .keep_alive(true)
        .half_close(false)
        .max_buf_size(HEAD_BYTES)
        .header_read_timeout(None)
        .serve_connection(
            TokioIo::new(ConnectionIo::new(socket.clone(), activity.clone(), buffer, None)),
            service,
        );

    let mut connection = pin!(connection);
    let mut is_finishing = false;
    let mut pause = RecheckTimer::default();
    poll_fn(|context| {
        if !is_finishing && activity.current_command() == ConnectionCommand::Drain {
            is_finishing = true;
            connection.as_mut().graceful_shutdown();
        }
        match connection.as_mut().poll(context) {
            Poll::Pending => socket.poll_closed(context, &mut pause).map(Ok),
            ended @ Poll::Ready(_) => ended,
        }
    })
    .await
}

/// Detects HTTP/2 by ALPN, or without TLS by peeking at the first bytes. Reading and replaying them, as hyper-util's
/// detection does, would permanently double each connection's buffer.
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
        // No HTTP/1 method is named PRI.
        if first[..count] != b"PRI "[..count] {
            return Ok(false);
        }
        if count == first.len() {
            return Ok(true);
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
