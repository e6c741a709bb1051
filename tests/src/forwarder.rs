//! A TCP forwarder on loopback: a balancer, or a cable that can be pulled.

use std::io;
use std::sync::{Arc, Weak};

use socket2::{SockFilter, SockRef, Socket};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

/// Chooses connections by the first bytes that came on them.
type Choice = Box<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// See the module. Its connections end when it is dropped.
pub struct Forwarder {
    pub address: String,
    state: watch::Sender<State>,
    accepting: JoinHandle<()>,
}

struct State {
    target: String,
    unplugged: Choice,
    /// The first bytes of each connection, and its socket towards the target.
    connections: Vec<Weak<(Vec<u8>, Socket)>>,
}

impl Forwarder {
    /// To `HOST:PORT`. If nobody listens there it answers 502, as a proxy does.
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

    /// Send new connections elsewhere; open ones stay where they are.
    pub fn turn_to(&self, target: String) {
        self.state.send_modify(|state| state.target = target);
    }

    /// From now on nothing passes on the chosen connections, and the target gets no acknowledgement from them, as from a
    /// machine without power. All others are plugged in again.
    ///
    /// # Panics
    /// If the kernel takes no socket filters.
    pub fn unplug(&self, choice: impl Fn(&[u8]) -> bool + Send + Sync + 'static) {
        /// `BPF_RET | BPF_K`: keep so many bytes of each packet.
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
    let (first, mut changes) = (&connection.0, state.subscribe());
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
