//! Provides a TCP forwarder on loopback, which acts as a load balancer or as a network link that can fail.

use std::io;
use std::sync::{Arc, Weak};

use socket2::{SockFilter, SockRef, Socket};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

/// Selects connections by the first bytes received on them.
type ConnectionFilter = Box<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// A TCP forwarder on a loopback port. Dropping it closes its connections.
pub struct Forwarder {
    pub address: String,
    state: watch::Sender<State>,
    accepting: JoinHandle<()>,
}

struct State {
    target: String,
    unplugged: ConnectionFilter,
    /// The first bytes of each connection, and its socket towards the target.
    connections: Vec<Weak<(Vec<u8>, Socket)>>,
}

impl Forwarder {
    /// Starts forwarding to `HOST:PORT`. If the target is unreachable, it responds with 502, as a proxy does.
    ///
    /// # Panics
    /// If it cannot listen.
    pub async fn to(target: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let state =
            watch::Sender::new(State { target, unplugged: Box::new(|_| false), connections: Vec::new() });
        let shared = state.clone();
        let accepting = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((near, _)) = listener.accept().await {
                connections.spawn(forward(near, shared.clone()));
            }
        });
        Self { address, state, accepting }
    }

    /// Changes the target for new connections. Open connections are not affected.
    pub fn set_target(&self, target: String) {
        self.state.send_modify(|state| state.target = target);
    }

    /// Drops all traffic on the selected connections, including TCP acknowledgements to the target, as if the client's
    /// machine had lost power. All other connections are restored.
    ///
    /// # Panics
    /// If the kernel does not support socket filters.
    pub fn drop_traffic(&self, choice: impl Fn(&[u8]) -> bool + Send + Sync + 'static) {
        /// `BPF_RET | BPF_K`, which returns the number of bytes of each packet to keep.
        const KEEP: u16 = 6;
        self.state.send_modify(|state| {
            for connection in state.connections.iter().filter_map(Weak::upgrade) {
                let (first, socket) = &*connection;
                let bytes = if choice(first) { 0 } else { u32::MAX };
                socket.attach_filter(&[SockFilter::new(KEEP, 0, 0, bytes)]).expect("a socket filter");
            }
            state.unplugged = Box::new(choice);
        });
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn forward(mut near: TcpStream, state: watch::Sender<State>) -> io::Result<()> {
    let mut first = Vec::with_capacity(4096);
    near.read_buf(&mut first).await?;
    let target = state.borrow().target.clone();
    let Ok(mut far) = TcpStream::connect(target).await else {
        near.write_all(b"HTTP/1.1 502 Bad Gateway\r\ncontent-length: 0\r\nconnection: close\r\n\r\n").await?;
        near.shutdown().await?;
        return near.read_to_end(&mut first).await.map(drop);
    };
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let connection = Arc::new((first, SockRef::from(&far).try_clone()?));
    state.send_modify(|state| state.connections.push(Arc::downgrade(&connection)));
    let first = &connection.0;
    let mut changes = state.subscribe();
    let mut copying = std::pin::pin!(async {
        far.write_all(first).await?;
        tokio::io::copy_bidirectional(&mut near, &mut far).await.map(drop)
    });
    loop {
        let is_plugged = !(changes.borrow_and_update().unplugged)(first);
        tokio::select! {
            biased;
            _ = changes.changed() => {}
            ended = &mut copying, if is_plugged => return ended,
        }
    }
}
