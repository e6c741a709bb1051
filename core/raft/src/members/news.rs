//! The gossip that members exchange once a second: their address notices, the log index that each has acknowledged,
//! and the keys that identify the origin of their history. A member's consensus messages are accepted only after its
//! gossip has shown that it shares this node's history.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use minicbor::{Decode, Encode};
use tokio::time::{Instant, sleep};

use super::FOUNDERS;
use super::notice::Notice;
use crate::forward::{Answer, Ask, Failure, Request};
use crate::inner::Inner;
use crate::key::PublicKey;
use crate::peers::FOUNDED_AGAIN;
use crate::succession::Successor;
use crate::types::NodeId;

const TICK: Duration = Duration::from_secs(1);
/// The gossip interval while some member has not responded yet, because consensus waits for that.
const AT_FIRST: Duration = Duration::from_millis(50);
/// Every live member that can reach this node gossips with it within this time.
const UNFOUND: Duration = Duration::from_millis(2500);

/// One gossip message. Requests and responses have the same form.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct News {
    #[n(0)]
    pub notices: Vec<Notice>,
    /// The highest committed log index that each member has acknowledged.
    #[n(1)]
    pub acknowledged: Vec<(NodeId, u64)>,
    /// The keys of the initial members. They differ if the same cluster ID was bootstrapped a second time.
    #[n(2)]
    pub founders: Vec<(NodeId, PublicKey)>,
    /// Whether the sender has a leader.
    #[n(3)]
    pub is_led: bool,
    /// The sender.
    #[n(4)]
    pub from: NodeId,
    /// The address at which the sender has reached the recipient.
    #[n(5)]
    pub found: Option<String>,
    /// A cluster that replaces this one, while the sender decides about it or stops for it.
    #[n(6)]
    pub successor: Option<Successor>,
}

impl Inner {
    /// Processes a peer's gossip and returns this node's.
    pub fn exchange(&self, news: News) -> News {
        self.hear(news);
        self.news()
    }

    pub fn hear(&self, news: News) {
        let known = self.founders();
        let differs =
            |theirs: &(NodeId, PublicKey)| known.iter().any(|ours| ours.0 == theirs.0 && ours.1 != theirs.1);
        if news.founders.iter().any(differs) {
            // The two nodes have different histories. The one that has a majority continues.
            if news.is_led && self.leader().is_none() {
                self.shared.fail(FOUNDED_AGAIN);
            }
            return;
        }
        if let Some(successor) = news.successor {
            self.peers_seen.succession.met_successor(successor);
        }
        self.peers_seen.accept(news.from);
        if let Some(at) = news.found {
            self.board.put_found(news.from, at);
        }
        for (id, index) in news.acknowledged {
            self.peers_seen.acknowledged(id, index);
        }
        let membership = self.shared.read().membership.clone();
        for notice in news.notices.into_iter().filter(|notice| notice.id != self.id) {
            let known = membership.membership().get_node(&notice.id);
            if known
                .is_some_and(|member| notice.changes(member).is_some() && notice.is_of(member, self.cluster))
            {
                self.peers.told(notice.id, &notice.peer);
                self.board.put(notice);
            }
        }
    }

    fn founders(&self) -> Vec<(NodeId, PublicKey)> {
        let membership = self.shared.read().membership.clone();
        let founders = membership.membership().nodes().filter(|(id, _)| **id <= FOUNDERS);
        founders.filter_map(|(id, member)| Some((*id, member.key?))).collect()
    }

    /// Builds this node's gossip. It includes other members' notices only if the membership does not have them yet.
    pub fn news(&self) -> News {
        let membership = self.shared.read().membership.clone();
        // An initial member that has only its self-written first entry may have lost its disk.
        let is_member = self.id > FOUNDERS || self.wal.stamp().last.is_some_and(|last| last.index > 0);
        let is_news = |notice: &&Notice| {
            let known = membership.membership().get_node(&notice.id);
            // Always send this node's own notice, because its copy of the membership may be outdated or empty.
            if notice.id == self.id {
                is_member
            } else {
                known.is_some_and(|member| notice.changes(member).is_some())
            }
        };
        let notices = self.board.lock().values().filter(is_news).cloned().collect();
        News {
            notices,
            acknowledged: self.peers_seen.all_acknowledged(),
            founders: self.founders(),
            is_led: self.leader().is_some(),
            from: self.id,
            found: None,
            successor: self.peers_seen.succession.found(),
        }
    }
}

/// Exchanges gossip with all members until the node stops.
pub async fn run(node: Arc<Inner>) {
    let unfound = node.timing.with_round_trips(UNFOUND, 8);
    let mut astray = None;
    let mut leader_changes = node.shared.leader_changes();
    while !node.shared.stopping() {
        node.correct_client();
        let news = node.news();
        // The identity file lists the members at the time it was created, and some may have been removed since.
        let (gone, peers): (Vec<_>, Vec<_>) =
            node.peers.ids().into_iter().partition(|peer| node.peers_seen.removed(*peer));
        for peer in gone {
            node.peers.forget(peer);
        }
        let unconnected: Vec<_> = peers.iter().filter(|peer| node.peers.at(**peer).is_none()).collect();
        let ask = |peer| {
            let news = News { found: node.peers.at(peer), ..news.clone() };
            let node = &node;
            async move {
                let request = Request::Ask(Ask::News(news));
                (peer, node.ask(peer, &request, Instant::now() + node.timing.with_round_trips(TICK, 4)).await)
            }
        };
        let mut asked: FuturesUnordered<_> = peers.iter().copied().map(ask).collect();
        let mut answered = false;
        while let Some((peer, answer)) = asked.next().await {
            if matches!(answer, Ok(Answer::News(_) | Answer::Failed(Failure::Unknown))) {
                node.shared.since.answered(peer);
            }
            answered |= matches!(answer, Ok(Answer::News(_)));
            match answer {
                Ok(Answer::News(news)) => node.hear(news),
                // An older version does not support gossip.
                Ok(Answer::Failed(Failure::Unknown)) => node.peers_seen.accept(peer),
                _ => {}
            }
        }
        if !answered || node.is_found_where_known() {
            astray = None;
        } else if astray.get_or_insert_with(Instant::now).elapsed() > unfound {
            node.follow_who_finds_it();
            astray = None;
        }
        if node.leads() {
            node.write_notices().await;
        }
        let knows_all = peers.iter().all(|peer| node.peers_seen.knows(*peer));
        // A member that was first reached in this round has not yet learned at which address.
        let has_told_all = unconnected.iter().all(|peer| node.peers.at(**peer).is_none());
        let is_rejoining = node.leader().is_some() && node.why_not_rejoined().is_some();
        sleep(AT_FIRST).await;
        if knows_all && has_told_all && !is_rejoining {
            tokio::select! {
                biased;
                () = node.board.changed.notified() => {}
                _ = leader_changes.changed() => {}
                () = sleep(TICK.saturating_sub(AT_FIRST)) => {}
            }
        }
    }
}
