//! Serves DNS over TCP. A connection carries any number of queries, which are answered in order.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::request::MAX_QUERY_BYTES;
use crate::responder::{Responder, Route};

/// The pause after a failure to accept, such as a lack of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Further connections are closed at once.
    pub connections: usize,
    /// The time for a client to send its next query and accept the response.
    pub timeout: Duration,
}

/// Accepts connections until the task is aborted, which also closes them.
pub async fn serve(listener: TcpListener, responder: Arc<Responder>, limits: Limits) {
    let mut connections = JoinSet::new();
    loop {
        responder.record(|it| it.open_connections.swap(connections.len() as u64, Relaxed));
        let accepted = tokio::select! {
            biased;
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };

        match accepted {
            Ok((stream, _)) if connections.len() < limits.connections => {
                connections.spawn(serve_connection(stream, responder.clone(), limits.timeout));
            }
            Ok(_) => responder.record(|it| it.refused_connections.fetch_add(1, Relaxed)),
            Err(error) => {
                tracing::debug!(%error, "cannot accept a DNS connection");
                sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

/// Ends with an error when the client disconnects, is too slow, or sends a malformed message.
async fn serve_connection(
    mut stream: TcpStream,
    responder: Arc<Responder>,
    limit: Duration,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let route = Route { client: stream.peer_addr()?.ip(), server: stream.local_addr()?.ip() };
    loop {
        timeout(limit, answer_next(&mut stream, &responder, route)).await??;
        // A client that pipelines queries for large answers must not keep the thread from other requests.
        tokio::task::yield_now().await;
    }
}

async fn answer_next(stream: &mut TcpStream, responder: &Responder, route: Route) -> io::Result<()> {
    // One more byte is enough for the parser to reject a message that is too long.
    let mut message = vec![0; usize::from(stream.read_u16().await?).min(MAX_QUERY_BYTES + 1)];
    stream.read_exact(&mut message).await?;
    let request = responder.parse(&message).ok_or(io::ErrorKind::InvalidData)?;
    let response = responder.respond(&request, route, u16::MAX).await.ok_or(io::ErrorKind::InvalidData)?;
    let length = u16::try_from(response.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), &response[..]].concat()).await
}
