//! The request with which a new node takes a reserved place in a cluster through the peer port
//! (`docs/internals/design/etcd-and-dns.md`).
//!
//! It is the only frame of its connection, and replaces the hello, because the node knows neither its ID nor the
//! cluster's yet. The connection has passed peer authentication like any other.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use minicbor::bytes::ByteArray;
use minicbor::{Decode, Encode};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::service::PeerService;
use super::tls::Connector;
use super::tls::negotiation::describe_error;
use super::wire::{FrameKind, FrameReader, PeerFrame, put_frame};
use crate::codec::Malformed;
use crate::runtime::{Connection, Socket};
use crate::transport::tls::Keyring;
use crate::types::{Member, NodeId};

/// The timeout for connecting, and for sending a frame.
pub(super) const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for the response, which waits for a membership change.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(40);

/// A member's response to a node that wants to join.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum JoinResponse {
    #[n(0)]
    Admitted {
        #[n(0)]
        id: NodeId,
        /// The cluster ID, big-endian.
        #[n(1)]
        cluster: ByteArray<16>,
        /// All members, including the new one.
        #[n(2)]
        members: Vec<(NodeId, Member)>,
    },
    /// A retry may succeed. The text is for operators.
    #[n(1)]
    Unavailable(#[n(0)] String),
    /// A retry would fail in the same way. The text is for operators.
    #[n(2)]
    Rejected(#[n(0)] String),
}

/// Asks the member at `peer` (`host:port`), which resolves to `address`, to admit `own`. A connection error is returned
/// as [`JoinResponse::Unavailable`].
pub async fn request(keyring: &Keyring, peer: &str, address: SocketAddr, own: &Member) -> JoinResponse {
    exchange(keyring, peer, address, FrameKind::Join, own).await.unwrap_or_else(JoinResponse::Unavailable)
}

/// Sends one frame on a new connection, and returns the response or a message for operators.
pub(super) async fn exchange<T: for<'a> Decode<'a, ()>>(
    keyring: &Keyring,
    peer: &str,
    address: SocketAddr,
    kind: FrameKind,
    body: &impl Encode<()>,
) -> Result<T, String> {
    let credentials = keyring.current();
    let plain = credentials.allows_plain.then_some(Connector::Plain);
    let mut failures = Vec::new();

    for connector in credentials.connectors.iter().chain(&plain) {
        let connect = async {
            let socket = Socket::connect(address).await?;
            socket.secure(|tcp| async { Ok(keyring.watch(connector.connect(peer, tcp).await?)) }).await
        };
        let exchange = async {
            let mut reader = FrameReader::new(timeout(STEP_TIMEOUT, connect).await??);
            send(&mut reader, kind, body).await?;
            reader.allow_large_frames();
            let closed =
                || io::Error::other("no response: it is an etcd or an older Coracle, or it requires TLS");
            let frame = timeout(RESPONSE_TIMEOUT, reader.next()).await??.ok_or_else(closed)?;
            io::Result::Ok(minicbor::decode(&frame.body).map_err(|_| Malformed("response"))?)
        };

        match exchange.await {
            Ok(response) => return Ok(response),
            Err(error) => failures.push(describe_error(&error)),
        }
    }

    Err(failures.join("; "))
}

/// Responds to the join request in `frame`.
pub(super) async fn serve(
    reader: FrameReader<Connection>,
    frame: &PeerFrame,
    service: &impl PeerService,
) -> io::Result<()> {
    let member = minicbor::decode(&frame.body).map_err(|_| Malformed("join request"))?;
    respond(reader, &service.join(member).await).await
}

/// Sends the response to an [`exchange`], and closes the connection.
pub(super) async fn respond(mut reader: FrameReader<Connection>, body: &impl Encode<()>) -> io::Result<()> {
    send(&mut reader, FrameKind::Reply, body).await?;
    timeout(STEP_TIMEOUT, reader.get_mut().shutdown()).await?
}

async fn send(
    reader: &mut FrameReader<Connection>,
    kind: FrameKind,
    body: &impl Encode<()>,
) -> io::Result<()> {
    let mut out = Vec::new();
    put_frame(&mut out, kind, 0, |out| minicbor::encode(body, out).expect("writing to memory cannot fail"))
        .map_err(|_| Malformed("the frame is too large"))?;
    let stream = reader.get_mut();
    timeout(STEP_TIMEOUT, stream.write_all(&out)).await??;
    timeout(STEP_TIMEOUT, stream.flush()).await?
}
