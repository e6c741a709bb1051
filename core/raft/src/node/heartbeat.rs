//! A follower's response to a heartbeat, which does not wait for the fsync of log entries.
//!
//! openraft responds to any append only when all entries that it has accepted are durable, so a slow disk would look
//! like a dead follower. A response that is given here instead acknowledges no entry, and only a vote that is already
//! durable.
//!
//! A follower whose disk hangs stops these responses. Otherwise a leader that needs it for a majority would keep its
//! lease without committing, and the leader's other followers would not vote for a successor.

use std::time::Duration;

use openraft::raft::AppendEntriesResponse;
use tokio::sync::oneshot;

use crate::state::inner::Raft;
use crate::state::peer_tracker::PeerTracker;
use crate::storage::wal::WalStats;
use crate::transport::{BoxFuture, RaftUnavailable};
use crate::types::{RaftTypes, Vote};

/// How long to wait for openraft's own response. A rejection, which waits for no fsync, arrives within it.
const GRACE_PERIOD: Duration = Duration::from_millis(10);
/// A disk that has not finished one write and fsync of the log in this time is considered hung.
const DISK_HUNG_AFTER: Duration = Duration::from_secs(30);

type Response = Result<AppendEntriesResponse<RaftTypes>, RaftUnavailable>;

/// `response` passes the heartbeat of the leader with this `vote` to openraft when it is first polled.
pub async fn respond(
    raft: &Raft,
    seen: &PeerTracker,
    wal: &WalStats,
    vote: Vote,
    response: BoxFuture<Response>,
) -> Response {
    let follows = async {
        tokio::time::sleep(GRACE_PERIOD).await;
        // This is queued behind the heartbeat, so openraft has restarted its election timer by then.
        // Not `with_raft_state`, which logs an error when its caller has stopped waiting.
        let (checked, is_current) = oneshot::channel();
        let _ = raft.external_request(move |state| _ = checked.send(*state.vote_ref() == vote)).await;
        is_current.await == Ok(true)
            && raft.watch_vote_progress().get() == Some(vote)
            && wal.busy_for() < DISK_HUNG_AFTER
    };
    tokio::select! {
        biased;
        response = response => response,
        true = follows => {
            seen.heard();
            Ok(AppendEntriesResponse::PartialSuccess(None))
        }
    }
}
