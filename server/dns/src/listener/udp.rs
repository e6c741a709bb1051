//! Serves DNS over UDP.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tokio::task::JoinSet;

use super::socket::ReplySocket;
use crate::request::MAX_QUERY_BYTES;
use crate::responder::{Responder, Route};

/// The maximum number of queries per thread that wait for the node to start or for a large service to be read.
/// Further ones are dropped.
const MAX_WAITING: usize = 1024;

/// Answers queries until the task is aborted. Each serving thread runs this on the same socket.
pub async fn serve(socket: Arc<ReplySocket>, responder: Arc<Responder>) {
    // One more byte shows that a datagram is too long.
    let mut buffer = vec![0; MAX_QUERY_BYTES + 1];
    let mut waiting = JoinSet::new();
    loop {
        // An error concerns one datagram, or an earlier reply that could not be delivered.
        let Ok((length, origin)) = socket.receive(&mut buffer).await else { continue };
        let Some(request) = responder.parse(&buffer[..length]) else { continue };

        let socket = socket.clone();
        let shared = responder.clone();
        let mut reply = Box::pin(async move {
            let route = Route { client: origin.client.ip(), server: origin.local };
            if let Some(response) = shared.respond(&request, route, request.udp_limit()).await
                && let Err(error) = socket.reply(&response, origin).await
            {
                tracing::debug!(%error, client = %origin.client, "cannot send a DNS response");
            }
        });

        // Nearly every query is answered in its first poll, without the cost of a task.
        if futures::poll!(&mut reply).is_pending() {
            while waiting.try_join_next().is_some() {}
            if waiting.len() < MAX_WAITING {
                waiting.spawn(reply);
            } else {
                responder.record(|it| it.dropped_overloaded.fetch_add(1, Relaxed));
            }
        }
    }
}
