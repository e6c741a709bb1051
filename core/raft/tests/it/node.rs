//! Tests whole nodes in one process, with real sockets and directories but without recipes or HTTP.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coracle_raft::types::Member;
use coracle_raft::{Node, Options, RenewError, StartError, StartMode, Unavailable};
use coracle_store::command::{Append, OpenSession, Precondition, Put};
use coracle_store::program::NoProgram;
use coracle_store::{
    Action, Attach, Cause, Command, ContentType, FeatureLevel, IdempotencyKey, Key, Millis, Operation,
    Outcome, Principal, Program, Record, Rejection, ResourceType, Revision, Selection, SessionId, Store, Txn,
    View,
};
use coracle_test_support::{clock, ports, wait};
use tempfile::TempDir;
use tokio::time::Instant;

pub fn program() -> Box<dyn Program> {
    Box::new(NoProgram)
}

pub fn soon() -> Instant {
    Instant::now() + Duration::from_mins(1)
}

/// Reserves addresses, which stay free while their nodes are down.
pub fn addresses(count: usize) -> Vec<SocketAddr> {
    (0..count).map(|_| ([127, 0, 0, 1], ports::reserve()).into()).collect()
}

/// Each initial member writes the first log entry itself, when it knows only its own client URL. The entry must still
/// be identical everywhere, because Raft never reconciles different entries with the same log ID.
#[tokio::test]
async fn initial_members_learn_each_others_client_urls() {
    let mut cluster = Cluster::start(3).await;
    wait::until("all members know each client URL", async || {
        let clients = |n| cluster.node(n).members().into_iter().map(|member| member.member.client).collect();
        let known: Vec<Vec<String>> = (0..3).map(clients).collect();
        let is_complete = known.iter().all(|known| *known == ["http://n1", "http://n2", "http://n3"]);
        if is_complete { Ok(()) } else { Err(format!("{known:?}")) }
    })
    .await;
    cluster.stop_all().await;
}

fn members(addresses: &[SocketAddr]) -> Vec<Member> {
    let member = |(n, address): (usize, &SocketAddr)| {
        Member::new(format!("n{}", n + 1), address.to_string(), format!("http://n{}", n + 1))
    };
    addresses.iter().enumerate().map(member).collect()
}

pub fn options(data: &Path, member: &Member, start: StartMode) -> Options {
    Options {
        checkpoint_interval: Duration::from_millis(300),
        segment_bytes: Some(4 << 20),
        // Retain so little log that a member that joins or was down needs a snapshot.
        keep_entries: 10,
        keep_bytes: 1 << 10,
        ..Options::new(data.to_owned(), member.clone(), member.peer.parse().unwrap(), start)
    }
}

pub struct Cluster {
    pub members: Vec<Member>,
    pub data: Vec<TempDir>,
    pub nodes: Vec<Option<Node>>,
}

impl Cluster {
    pub async fn start(count: usize) -> Self {
        Self::start_some(count, count).await
    }

    /// Configures `count` initial members, and starts the first `running` of them on the stepped clock.
    pub async fn start_some(count: usize, running: usize) -> Self {
        clock::start(1);
        let members = members(&addresses(count));
        let data = (0..count).map(|_| TempDir::new().unwrap()).collect();
        let mut cluster = Self { members, data, nodes: vec![None; count] };
        for n in 0..running {
            cluster.restart(n).await;
        }
        cluster
    }

    pub fn options(&self, n: usize) -> Options {
        let mut members = self.members.clone();
        for member in &mut members {
            member.client.clear();
        }
        let start = StartMode::Bootstrap { members, token: "test".into() };
        options(self.data[n].path(), &self.members[n], start)
    }

    pub async fn restart(&mut self, n: usize) {
        self.nodes[n] = Some(Node::start(self.options(n), program).await.unwrap());
    }

    pub async fn stop(&mut self, n: usize) {
        self.nodes[n].take().unwrap().shutdown().await;
    }

    pub fn node(&self, n: usize) -> &Node {
        self.nodes[n].as_ref().unwrap()
    }

    /// Returns the index of the leader in this cluster's nodes, once all running nodes agree on one.
    pub async fn leader(&self) -> usize {
        wait::until("all nodes know the same leader", async || {
            let seen: Vec<_> = self.nodes.iter().flatten().map(Node::leader).collect();
            match seen[0] {
                Some(leader) if seen.iter().all(|other| *other == Some(leader)) => {
                    Ok(usize::try_from(leader).unwrap() - 1)
                }
                _ => Err(format!("{seen:?}")),
            }
        })
        .await
    }

    pub async fn stop_all(&mut self) {
        for n in 0..self.nodes.len() {
            if self.nodes[n].is_some() {
                self.stop(n).await;
            }
        }
    }
}

fn command(operation: Operation) -> Command {
    Command {
        principal: Principal("anonymous".into()),
        idempotency: None,
        guards: Vec::new(),
        action: Action::One(operation),
    }
}

fn key(name: &str) -> Key {
    Key::new(ResourceType::KV, name.as_bytes())
}

pub fn put(name: &str, value: &str) -> Command {
    command(Operation::Put(Put {
        key: key(name),
        value: value.as_bytes().into(),
        content_type: ContentType::Text,
        attach: Attach::None,
        precondition: Precondition::None,
        return_previous: false,
        deadline: None,
        keeps_value: None,
    }))
}

pub fn value(node: &Node, name: &str) -> Option<String> {
    node.read(|store| store.get(&key(name)).map(|record| String::from_utf8(record.value.to_vec()).unwrap()))
}

#[tokio::test]
async fn single_node_keeps_its_writes_across_a_restart() {
    let mut cluster = Cluster::start(1).await;
    let node = cluster.node(0).clone();
    let reply = node.propose(&put("a", "1"), soon()).await.unwrap();
    assert_eq!(reply.revision, Revision(1));
    node.read_barrier(soon()).await.unwrap();
    assert_eq!(value(&node, "a").as_deref(), Some("1"));
    let hash = node.status().hash;
    drop(node);
    cluster.stop(0).await;
    cluster.restart(0).await;
    let node = cluster.node(0).clone();
    node.read_barrier(soon()).await.unwrap();
    assert_eq!((value(&node, "a").as_deref(), node.status().hash), (Some("1"), hash));
    cluster.stop_all().await;
}

#[tokio::test]
async fn every_node_accepts_writes_and_reads_all_acknowledged_ones() {
    let mut cluster = Cluster::start(3).await;
    cluster.leader().await;
    for round in 0..30 {
        let writer = cluster.node(round % 3);
        let reader = cluster.node((round + 1) % 3);
        let text = round.to_string();
        let reply = writer.propose(&put("a", &text), soon()).await.unwrap();
        assert_eq!(reply.revision, Revision(round as u64 + 1));
        reader.read_barrier(soon()).await.unwrap();
        assert_eq!(value(reader, "a"), Some(text));
    }
    let last = Revision(30);
    for n in 0..3 {
        cluster.node(n).wait_revision(last, soon()).await.unwrap();
    }
    let hashes: Vec<_> = (0..3).map(|n| cluster.node(n).status().hash).collect();
    assert!(hashes.iter().all(|hash| *hash == hashes[0]));
    cluster.stop_all().await;
}

/// The change that the reply named was applied, so the error must not claim that there was no effect.
#[tokio::test]
async fn lagging_node_reports_an_unknown_effect() {
    let mut cluster = Cluster::start(1).await;
    let reply = cluster.node(0).propose(&put("a", "1"), soon()).await.unwrap();
    let next = Revision(reply.revision.0 + 1);
    let late = cluster.node(0).wait_revision(next, Instant::now() + Duration::from_millis(50)).await;
    assert_eq!(late, Err(Unavailable::Behind));
    assert!(Unavailable::Behind.effect_unknown());
    cluster.stop_all().await;
}

#[tokio::test]
async fn stopped_leader_is_replaced_and_catches_up_after_a_restart() {
    let mut cluster = Cluster::start(3).await;
    let first = cluster.leader().await;
    cluster.node(first).propose(&put("a", "1"), soon()).await.unwrap();
    cluster.stop(first).await;
    let other = (first + 1) % 3;
    cluster.node(other).propose(&put("a", "2"), soon()).await.unwrap();
    cluster.restart(first).await;
    cluster.node(first).read_barrier(soon()).await.unwrap();
    assert_eq!(value(cluster.node(first), "a").as_deref(), Some("2"));
    cluster.stop_all().await;
}

#[tokio::test]
async fn without_a_majority_nothing_is_acknowledged() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    cluster.node(leader).propose(&put("a", "1"), soon()).await.unwrap();
    for n in (0..3).filter(|n| *n != leader) {
        cluster.stop(n).await;
    }
    let deadline = Instant::now() + Duration::from_secs(3);
    let write = cluster.node(leader).propose(&put("a", "2"), deadline).await;
    assert!(matches!(write, Err(Unavailable::NoLeader | Unavailable::CommitTimeout)), "{write:?}");
    let deadline = Instant::now() + Duration::from_secs(3);
    assert_eq!(cluster.node(leader).read_barrier(deadline).await, Err(Unavailable::NoLeader));
    cluster.stop_all().await;
}

pub fn open(id: u64, ttl_ms: u64) -> Command {
    command(Operation::OpenSession(OpenSession::new(SessionId(id), Millis(ttl_ms))))
}

#[tokio::test]
async fn session_lasts_while_renewed_and_its_expiry_deletes_its_keys() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.node((leader + 1) % 3).clone();
    let session = SessionId(7);
    follower.propose(&open(7, 3000), soon()).await.unwrap();
    let append = Append {
        directory: key("dir"),
        value: b"x".as_slice().into(),
        content_type: ContentType::Text,
        attach: Attach::Session(session),
        deadline: None,
    };
    let reply = follower.propose(&command(Operation::Append(append)), soon()).await.unwrap();
    let Ok(Outcome::Put(written)) = reply.result else { panic!("{reply:?}") };
    for _ in 0..6 {
        tokio::time::sleep(Duration::from_millis(600)).await;
        assert_eq!(follower.renew(session, soon()).await, Ok(Duration::from_secs(3)));
    }
    let mut watch = follower.watch(Selection::Key(written.key.clone()));
    tokio::time::timeout(Duration::from_mins(1), watch.changed()).await.unwrap();
    assert!(follower.read(|store| store.get(&written.key).is_none() && store.session(session).is_none()));
    assert_eq!(follower.renew(session, soon()).await, Err(RenewError::Expired));
    cluster.stop_all().await;
}

#[tokio::test]
async fn retry_through_another_node_returns_the_first_reply() {
    let mut cluster = Cluster::start(3).await;
    cluster.leader().await;
    let mut once = put("a", "1");
    once.idempotency = Some(IdempotencyKey { key: "k".into(), fingerprint: 1 });
    let first = cluster.node(0).propose(&once, soon()).await.unwrap();
    let again = cluster.node(1).propose(&once, soon()).await.unwrap();
    assert_eq!((again.revision, again.replayed), (first.revision, true));
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_member_joins_by_snapshot_is_promoted_and_removed_for_good() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    for n in 0..50 {
        cluster.node(leader).propose(&put(&format!("k{n}"), "v"), soon()).await.unwrap();
    }
    wait::until("the log is purged", async || {
        let is_purged = cluster.node(leader).status().purged >= 30;
        if !is_purged {
            cluster.node(leader).propose(&put("k49", "v"), soon()).await.unwrap();
        }
        is_purged
    })
    .await;
    let address = addresses(1)[0];
    let member = Member::new("n4", address.to_string(), "http://n4");
    let id = cluster.node((leader + 1) % 3).add_learner(member.clone(), soon()).await.unwrap();
    assert!(id > 100);
    let known = (1..).zip(cluster.members.clone()).collect();
    let start =
        StartMode::Join { id, cluster: cluster.node(0).status().cluster, members: known, votes: false };
    let data = TempDir::new().unwrap();
    let joined = Node::start(options(data.path(), &member, start.clone()), program).await.unwrap();
    joined.read_barrier(soon()).await.unwrap();
    assert_eq!(value(&joined, "k49").as_deref(), Some("v"));
    joined.promote(id, soon()).await.unwrap();
    let voters = cluster.node(leader).members().iter().filter(|member| member.voter).count();
    assert_eq!(voters, 4);
    cluster.node(0).remove(id, soon()).await.unwrap();
    let reason = tokio::time::timeout(Duration::from_mins(1), async {
        joined.shutdown().await;
        drop(joined);
        let back = Node::start(options(data.path(), &member, start), program).await.unwrap();
        let reason = back.stopped().await;
        back.shutdown().await;
        reason
    });
    assert!(reason.await.unwrap().contains("removed"));
    cluster.stop_all().await;
}

#[tokio::test]
async fn a_wiped_directory_under_an_old_id_is_refused() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let victim = (leader + 1) % 3;
    cluster.node(leader).propose(&put("a", "1"), soon()).await.unwrap();
    cluster.node(victim).read_barrier(soon()).await.unwrap();
    // The leader saves the acknowledged indexes once a second.
    let written = cluster.node(leader).status().committed;
    let seen = cluster.data[leader].path().join("PEERS");
    wait::until(&format!("the file of seen indexes reaches {written}"), async || {
        let text = std::fs::read_to_string(&seen).unwrap_or_default();
        let known = text.lines().find_map(|line| line.strip_prefix(&format!("{} ", victim + 1)));
        if known.is_some_and(|index| index.parse::<u64>().unwrap() >= written) { Ok(()) } else { Err(text) }
    })
    .await;
    cluster.stop(victim).await;
    cluster.data[victim] = TempDir::new().unwrap();
    cluster.restart(victim).await;
    let reason = tokio::time::timeout(Duration::from_mins(1), cluster.node(victim).stopped()).await.unwrap();
    assert!(reason.contains("older than what peers have seen"), "{reason}");
    cluster.stop_all().await;
}

/// A recipe with a bug.
struct Panics;

impl Program for Panics {
    fn apply(&self, _: &mut Txn<'_>, _: &Principal, _: &[u8]) -> Result<Vec<u8>, Rejection> {
        panic!("as the test wants");
    }

    fn check(&self, _: View<'_>, _: &[u8]) -> Result<(), Rejection> {
        Err(Rejection::Malformed)
    }

    fn released(&self, _: &mut Txn<'_>, _: &[(Key, Arc<Record>)], _: Cause) {}
}

#[tokio::test]
async fn a_panic_while_applying_stops_the_node() {
    let data = TempDir::new().unwrap();
    let member = members(&addresses(1)).remove(0);
    let start = StartMode::Bootstrap { members: vec![member.clone()], token: "test".into() };
    let node = Node::start(options(data.path(), &member, start), || Box::new(Panics)).await.unwrap();
    node.propose(&put("a", "1"), soon()).await.unwrap();
    let lost = node.propose(&command(Operation::Program(vec![1].into())), soon()).await;
    assert!(matches!(lost, Err(Unavailable::Lost | Unavailable::Stopped(_))), "{lost:?}");
    assert!(node.stopped().await.contains("panicked"));
    assert!(matches!(node.propose(&put("a", "2"), soon()).await, Err(Unavailable::Stopped(_))));
    assert!(matches!(node.read_barrier(soon()).await, Err(Unavailable::Stopped(_))));
    node.shutdown().await;
}

/// An initial member that has not started yet is assumed not to run an older version.
#[tokio::test]
async fn new_cluster_starts_at_the_newest_level_before_its_last_member_starts() {
    let mut cluster = Cluster::start_some(3, 2).await;
    let leader = cluster.leader().await;
    cluster.node(leader).propose(&put("a", "1"), soon()).await.unwrap();
    assert_eq!(cluster.node(leader).read(Store::level), FeatureLevel::NEWEST);
    cluster.restart(2).await;
    cluster.node(2).read_barrier(soon()).await.unwrap();
    assert_eq!(cluster.node(2).read(Store::level), FeatureLevel::NEWEST);
    cluster.stop_all().await;
}

/// Every node replays its log at startup, so an entry that panics used to make the cluster unrecoverable.
#[tokio::test]
async fn panicking_entry_can_be_skipped_without_losing_other_data() {
    let mut cluster = Cluster::start(3).await;
    cluster.stop_all().await;
    let start = |cluster: &Cluster, n: usize, refuse: &[u64]| {
        let options = Options { refuse_entries: refuse.to_vec(), ..cluster.options(n) };
        async { Node::start(options, || Box::new(Panics)).await.unwrap() }
    };
    for n in 0..3 {
        cluster.nodes[n] = Some(start(&cluster, n, &[]).await);
    }
    let leader = cluster.leader().await;
    cluster.node(leader).propose(&put("a", "1"), soon()).await.unwrap();
    let _ = cluster.node(leader).propose(&command(Operation::Program(vec![1].into())), soon()).await;
    let reason = cluster.node(leader).stopped().await;
    let (_, index) = reason.rsplit_once("--refuse-entry ").expect("what to do");
    let index = index.parse().unwrap();
    cluster.stop_all().await;
    for n in 0..3 {
        cluster.nodes[n] = Some(start(&cluster, n, &[index]).await);
    }
    let leader = cluster.leader().await;
    cluster.node(leader).propose(&put("b", "2"), soon()).await.unwrap();
    let mut hashes = Vec::new();
    for n in 0..3 {
        cluster.node(n).read_barrier(soon()).await.unwrap();
        hashes.push(cluster.node(n).read(|store| {
            assert!(store.get(&key("a")).is_some());
            assert!(store.get(&key("b")).is_some());
            store.hash()
        }));
    }
    assert!(hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:?}");
    cluster.stop_all().await;
}

#[tokio::test]
async fn foreign_data_directories_are_rejected() {
    let at = addresses(2);
    let members = members(&at);
    let found = |token: &str| StartMode::Bootstrap { members: members.clone(), token: token.into() };
    let refused = |data: &Path, start: StartMode| {
        let options = options(data, &members[0], start);
        async move {
            match Node::start(options, program).await {
                Err(StartError::Data(reason)) => reason,
                Err(other) => panic!("{other}"),
                Ok(_) => panic!("started"),
            }
        }
    };
    let data = TempDir::new().unwrap();
    std::fs::write(data.path().join("holiday.jpg"), "x").unwrap();
    assert!(refused(data.path(), found("t")).await.contains("not a Coracle data directory"));

    let data = TempDir::new().unwrap();
    let node = Node::start(options(data.path(), &members[0], found("one")), program).await.unwrap();
    node.shutdown().await;
    assert!(refused(data.path(), found("another")).await.contains("another cluster"));
    let identity = data.path().join("IDENTITY");
    let text = std::fs::read_to_string(&identity).unwrap();
    std::fs::write(&identity, text.replace("format 1", "format 9")).unwrap();
    assert!(refused(data.path(), found("one")).await.contains("newer version"));
}
