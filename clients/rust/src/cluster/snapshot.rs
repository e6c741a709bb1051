//! Downloads a backup from a node.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use coracle_api::{Effect, ErrorCode, Retry, Span};
use futures::stream::{BoxStream, Stream, StreamExt};
use tokio::time::Instant;

use crate::backoff::Backoff;
use crate::call::ApiCall;
use crate::transport::{AttemptError, ConnectFailures, Route};
use crate::{Coracle, Error};

/// The extra time allowed for the node to write the checkpoint from which the snapshot is made.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_mins(1);

/// A snapshot file as a stream of chunks. If the stream ends with an error, the data is not a usable backup. The client
/// then switches to another node, and a new download starts from the beginning. `coracle snapshot verify` checks the
/// file.
pub struct Snapshot {
    /// The revision at which the snapshot was taken.
    pub revision: u64,
    /// The approximate size before compression, in bytes.
    pub raw_bytes: u64,
    chunks: BoxStream<'static, Result<Bytes, Error>>,
}

impl Snapshot {
    pub(crate) async fn open(client: &Coracle) -> Result<Self, Error> {
        client.lifecycle.check_open()?;

        let transport = &client.transport;
        let call = ApiCall::get("/v1/snapshot");
        let end = Instant::now() + client.deadline();
        let mut backoff = Backoff::default();
        let mut connect_failures = ConnectFailures::default();
        let mut others = transport.routes.endpoints.len() - 1;

        loop {
            let route = transport.routes.in_use();
            let failure = match transport.open(&call, transport.attempt_timeout + CHECKPOINT_TIMEOUT).await? {
                Ok((route, response)) => return Ok(Self::from_response(client.clone(), route, response)),
                Err(failure) => failure,
            };

            let mut pause = backoff.next();
            if let AttemptError::Problem { problem, retry_after } = &failure {
                // These errors are specific to one node, such as a full disk or a version without snapshots.
                let is_own = matches!(
                    problem.error_code(),
                    ErrorCode::DiskFull | ErrorCode::RouteNotFound | ErrorCode::Internal
                );
                if is_own && others > 0 {
                    others -= 1;
                    transport.routes.fail_over(route);
                    continue;
                }
                if !matches!(problem.retry, Retry::SameRequest | Retry::OtherNode) {
                    return Err(failure.into_error(Effect::None));
                }
                pause = pause.max(retry_after.unwrap_or_default());
            }

            let pause = connect_failures
                .next_delay(transport, &failure, pause)
                .map_err(|last| last.into_error(Effect::None))?;
            if Instant::now() + pause < end {
                tokio::time::sleep(pause).await;
            } else if others > 0 {
                // A node that hangs has used up the deadline. Still try each of the others once.
                others -= 1;
            } else {
                return Err(failure.into_error(Effect::None));
            }
        }
    }

    fn from_response(client: Coracle, route: Route, response: reqwest::Response) -> Self {
        let number = |name| response.headers().get(name)?.to_str().ok()?.parse().ok();
        let revision = number("coracle-revision");
        let raw_bytes = number("coracle-raw-bytes");

        let pieces =
            futures::stream::try_unfold((client, response), move |(client, mut response)| async move {
                let silence = client.deadline().max(client.transport.attempt_timeout);
                let what = match tokio::time::timeout(silence, response.chunk()).await {
                    Ok(Ok(piece)) => return Ok(piece.map(|piece| (piece, (client, response)))),
                    Ok(Err(_)) => {
                        "the connection closed before the snapshot was complete; check the node's log"
                            .to_owned()
                    }
                    Err(_) => format!("no snapshot data arrived for {}", Span::from(silence)),
                };

                let routes = &client.transport.routes;
                routes.fail_over(route);
                let detail = format!("{what} endpoint={}", routes.endpoint(route));
                Err(Error::Unreachable { detail, effect: Effect::None })
            });

        Self { revision: revision.unwrap_or(0), raw_bytes: raw_bytes.unwrap_or(0), chunks: pieces.boxed() }
    }
}

impl Stream for Snapshot {
    type Item = Result<Bytes, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.chunks.poll_next_unpin(context)
    }
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Snapshot").field("revision", &self.revision).finish_non_exhaustive()
    }
}
