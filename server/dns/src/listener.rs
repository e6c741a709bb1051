//! Opens the DNS port on UDP and TCP, and owns the tasks that serve it.

mod socket;
mod tcp;
mod udp;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use coracle_app::App;
use coracle_host::Config;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use self::socket::ReplySocket;
use crate::names::Zone;
use crate::recursors::Recursors;
use crate::responder::Responder;

/// The number of ports that are tried for port 0, because a free TCP port may be in use on UDP.
const BIND_ATTEMPTS: usize = 16;

/// The open DNS port. Dropping it closes the port and its connections.
pub struct DnsListener {
    responder: Arc<Responder>,
    address: SocketAddr,
    tasks: JoinSet<()>,
}

impl DnsListener {
    /// Opens the port. Lookups wait for [`Self::attach`], and fail with SERVFAIL if that takes long.
    ///
    /// # Errors
    /// The address cannot be bound on UDP or on TCP.
    pub async fn bind(address: SocketAddr, config: &Config) -> io::Result<Self> {
        let zone = Zone::new(&config.dns_domain).map_err(io::Error::other)?;
        let responder = Arc::new(Responder {
            zone,
            recursors: Recursors::new(config.dns_recursors.clone()),
            app: OnceLock::new(),
        });

        let (listener, socket) = bind_both(address).await?;
        let address = listener.local_addr()?;
        let socket = Arc::new(socket);

        let limits = tcp::Limits {
            connections: config.dns_max_connections,
            timeout: config.header_timeout.as_duration(),
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(tcp::serve(listener, responder.clone(), limits));
        for _ in 0..tokio::runtime::Handle::current().metrics().num_workers() {
            tasks.spawn(udp::serve(socket.clone(), responder.clone()));
        }
        Ok(Self { responder, address, tasks })
    }

    /// Starts to answer from the node's state.
    pub fn attach(&mut self, app: &App) {
        self.responder.app.get_or_init(|| app.clone());
        self.tasks.spawn(coracle_app::dns::monitor(app.clone()));
    }

    /// The address of the port. If port 0 was configured, this has the assigned port.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes the port, and waits until its tasks have ended.
    pub async fn close(mut self) {
        self.tasks.shutdown().await;
    }
}

async fn bind_both(address: SocketAddr) -> io::Result<(TcpListener, ReplySocket)> {
    let mut attempts = if address.port() == 0 { BIND_ATTEMPTS } else { 1 };
    loop {
        let listener = TcpListener::bind(address).await?;
        attempts -= 1;
        match ReplySocket::bind(listener.local_addr()?).await {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && attempts > 0 => {}
            socket => return Ok((listener, socket?)),
        }
    }
}
