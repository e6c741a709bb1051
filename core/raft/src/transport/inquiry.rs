//! Asks a peer port what its node's data directory holds, also before that node is a member
//! (`docs/internals/design/membership.md`).
//!
//! Like a [join request](super::join), an inquiry is the only frame of its connection.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use coracle_store::Incarnation;
use futures::future::select_ok;
use futures::stream::{FuturesUnordered, StreamExt};
use minicbor::{Decode, Encode};
use tokio::time::{sleep, timeout};

use super::address::PeerAddress;
use super::handshake::hello::FirstFrame;
use super::join::{STEP_TIMEOUT, exchange, respond};
use super::tls::{Acceptor, Keyring};
use super::wire::{FrameKind, FrameReader};
use crate::runtime::{Listener, Socket};
use crate::types::Fingerprint;

const MAX_CONNECTIONS: usize = 128;

/// The response to an inquiry.
#[derive(Debug, Clone, Default, Encode, Decode)]
pub struct DirectoryReport {
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub directory: Fingerprint,
    /// The ID of the cluster that the node belongs to or would bootstrap, big-endian.
    #[n(2)]
    pub cluster: [u8; 16],
    /// Whether the node has data, or has met a node that has.
    #[n(3)]
    pub knows_of_data: bool,
    /// See [`crate::Options::initial_directories`].
    #[n(4)]
    pub initial_directories: Vec<Fingerprint>,
    /// Whether the node is empty, and asks to replace the member that has its name and peer address.
    #[n(5)]
    pub replaces: bool,
    #[n(6)]
    pub incarnation: Option<Incarnation>,
    /// Whether the node can serve. `None` from releases up to 0.1.4.
    #[n(7)]
    pub has_leader: Option<bool>,
}

/// Returns the report of the node `name`, or a message for operators.
pub(crate) async fn inquire(
    keyring: &Keyring,
    name: &str,
    peer: &Arc<PeerAddress>,
) -> Result<DirectoryReport, String> {
    let ask = |address| {
        Box::pin(async move {
            let report: DirectoryReport =
                exchange(keyring, &peer.address, address, FrameKind::Inquiry, &()).await?;
            // An outdated DNS record can lead to another node.
            if report.name == name {
                Ok(report)
            } else {
                Err(format!("{:?} responds at its address", report.name))
            }
        })
    };

    let addresses = peer.resolve().await.map_err(|error| error.to_string())?;
    let first = timeout(STEP_TIMEOUT, select_ok(addresses.into_iter().map(ask))).await;
    Ok(first.map_err(|_| "it does not respond")??.0)
}

/// Serves the peer port of a node that is not a member yet. Calls `met_data` when a node that has data dials it.
pub(crate) async fn serve(
    mut listener: Listener,
    keyring: &Keyring,
    report: impl Fn() -> DirectoryReport,
    met_data: impl Fn(),
) -> Infallible {
    let acceptor = &Acceptor::new(keyring.clone()).for_peers(None);
    let report = &report;
    let met_data = &met_data;
    let handle = |socket: Socket| async move {
        let stream = socket.secure(|tcp| async { Ok(keyring.watch(acceptor.accept(tcp).await?)) }).await?;
        let mut reader = FrameReader::new(stream);
        let frame = reader.next().await?.ok_or(io::ErrorKind::UnexpectedEof)?;

        if frame.kind == FrameKind::Inquiry {
            return respond(reader, &report()).await;
        }
        if matches!(FirstFrame::read(&frame)?, FirstFrame::Hello(hello) if hello.last_log > 0) {
            met_data();
        }
        Ok(())
    };

    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(_) = connections.next() => {}
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                Ok((socket, _)) => connections.push(timeout(STEP_TIMEOUT, handle(socket))),
                Err(_) => sleep(Duration::from_millis(100)).await,
            },
        }
    }
}
