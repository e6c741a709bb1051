//! The leader's heartbeats to one follower, whose responses may take longer than the heartbeat interval.
//!
//! openraft sends one heartbeat at a time and waits for it for at most one interval. A response that misses that limit
//! is kept here, and returned for the next heartbeat that has none of its own. openraft then believes the follower to
//! be more recently alive than is known, by about one round trip. That affects only when the leader gives up: a
//! heartbeat response never advances the commit index, and reads have their own quorum round (see
//! `request::confirm_leader`).

use std::time::Duration;

use futures::FutureExt;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use tokio::time::{Instant, timeout};

use super::messages as m;
use crate::transport::client::{CallError, PeerClient, ResponseFuture};
use crate::transport::handshake::hello::ConnectionClass;
use crate::transport::wire::FrameKind;
use crate::types::{LogId, NodeId, RaftTypes};

type Response = AppendEntriesResponse<RaftTypes>;

/// The heartbeats that still wait for a response, oldest first.
#[derive(Default)]
pub struct Heartbeats(Vec<PendingHeartbeat>);

struct PendingHeartbeat {
    /// When its response is no longer of use.
    expires: Instant,
    prev: Option<LogId>,
    response: ResponseFuture,
}

impl Heartbeats {
    /// Sends a heartbeat. Returns its response if that arrives within `wait`, and otherwise the newest late one.
    pub async fn send(
        &mut self,
        (peers, target): (&PeerClient, NodeId),
        request: &AppendEntriesRequest<RaftTypes>,
        wait: Duration,
    ) -> Result<Response, CallError> {
        let (now, prev) = (Instant::now(), request.prev_log_id);
        let expires = now + wait.max(peers.dial().local.timing().election_timeout_max());
        let response = peers.request(target, ConnectionClass::Control, FrameKind::Append, expires, |out| {
            m::put_append(out, request);
        });
        self.0.retain(|sent| sent.expires > now);
        let own = self.0.push_mut(PendingHeartbeat { expires, prev, response });
        if let Ok(response) = timeout(wait, &mut own.response).await {
            self.0.clear();
            return decode(&response?);
        }
        let mut newest = None;
        self.0.retain_mut(|sent| {
            let Some(response) = (&mut sent.response).now_or_never() else { return true };
            newest = response.ok().map(|body| (sent.prev, body)).or(newest.take());
            false
        });
        let (its_prev, body) = newest.ok_or(CallError::Timeout)?;
        Ok(match decode(&body)? {
            higher @ Response::HigherVote(_) => higher,
            response if its_prev == prev => response,
            // It is about another log position, so it shows only that the follower is alive.
            _ => Response::PartialSuccess(None),
        })
    }
}

fn decode(body: &[u8]) -> Result<Response, CallError> {
    m::append_response(body).map_err(|error| CallError::Failed(error.to_string().into()))
}
