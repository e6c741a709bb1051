//! The sockets between peers, which are either TCP or simulated.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use super::simulated;

/// A bidirectional byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send + Sync {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + Sync> Duplex for T {}

/// A connection that is ready for frames.
pub type Connection = Box<dyn Duplex>;

/// The incoming connections of a simulated port, with their source addresses.
pub type SimulatedConnections = mpsc::UnboundedReceiver<(Connection, SocketAddr)>;

/// A connection before TLS.
pub enum Socket {
    Native(TcpStream),
    Simulated(Connection),
}

impl Socket {
    pub(crate) async fn connect(address: SocketAddr) -> io::Result<Self> {
        let simulated = simulated().map(|process| process.connect(address));
        match simulated {
            Some(connecting) => connecting.await.map(Self::Simulated),
            None => TcpStream::connect(address).await.map(Self::Native),
        }
    }

    /// The source port of an outgoing connection. It is 0 in the simulation.
    pub(crate) fn local_port(&self) -> io::Result<u16> {
        match self {
            Self::Native(tcp) => Ok(tcp.local_addr()?.port()),
            Self::Simulated(_) => Ok(0),
        }
    }

    /// Runs the TLS negotiation `shake` on a real socket. A simulated one is returned as it is.
    pub(crate) async fn secure<S, F>(self, shake: impl FnOnce(TcpStream) -> F) -> io::Result<Connection>
    where
        S: Duplex + 'static,
        F: Future<Output = io::Result<S>>,
    {
        match self {
            Self::Native(tcp) => Ok(Box::new(shake(tcp).await?)),
            Self::Simulated(connection) => Ok(connection),
        }
    }
}

/// A listening socket.
pub enum Listener {
    Native(TcpListener),
    Simulated(SocketAddr, SimulatedConnections),
}

impl From<TcpListener> for Listener {
    fn from(listener: TcpListener) -> Self {
        Self::Native(listener)
    }
}

impl Listener {
    pub(crate) async fn bind(address: SocketAddr) -> io::Result<Self> {
        if let Some(process) = simulated() {
            return Ok(Self::Simulated(address, process.listen(address)?));
        }
        TcpListener::bind(address).await.map(Self::Native)
    }

    pub(crate) fn address(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Native(listener) => listener.local_addr(),
            Self::Simulated(address, _) => Ok(*address),
        }
    }

    pub(crate) async fn accept(&mut self) -> io::Result<(Socket, SocketAddr)> {
        match self {
            Self::Native(listener) => listener.accept().await.map(|(tcp, from)| (Socket::Native(tcp), from)),
            Self::Simulated(_, arrivals) => {
                let (connection, from) = arrivals.recv().await.ok_or(io::ErrorKind::NetworkDown)?;
                Ok((Socket::Simulated(connection), from))
            }
        }
    }
}
