//! Tests membership operations: lost disks, members that die during a change, and members that change their address.

use std::time::Duration;

use coracle_raft::node::MemberStatus;
use coracle_raft::restore::{RestoreOptions, RestoreSource, restore_cluster};
use coracle_raft::types::Member;
use coracle_raft::{MemberError, Node, Options, StartMode};
use coracle_test_support::wait;
use tempfile::TempDir;
use tokio::time::timeout;

use crate::node::{Cluster, addresses, options, program, put, soon, value};

pub async fn write(node: &Node, names: &str) {
    for n in 0..30 {
        node.propose(&put(&format!("{names}{n}"), "v"), soon()).await.unwrap();
    }
}

/// Waits until `node` has recorded the announced addresses of these members.
pub async fn told(node: &Node, ids: &[u64]) {
    let reported = || {
        let members = node.members();
        ids.iter().all(|id| members.iter().any(|member| member.id == *id && member.member.key.is_some()))
    };
    wait::until("members have told where they are", async || reported()).await;
}

pub async fn stopped(node: &Node) -> String {
    timeout(Duration::from_mins(1), node.stopped()).await.expect("it stops").to_string()
}

/// Only the third node has the acknowledged writes: the second was down, and the first has lost its disk.
#[tokio::test]
async fn member_that_lost_its_disk_cannot_elect_a_leader_without_acknowledged_writes() {
    let mut cluster = Cluster::start(3).await;
    for n in 0..3 {
        told(cluster.node(n), &[1, 2, 3]).await;
    }
    cluster.node(0).transfer_leadership(3, soon()).await.unwrap();
    cluster.stop(1).await;
    write(cluster.node(2), "w").await;
    cluster.stop(0).await;
    cluster.stop(2).await;
    cluster.data[0] = TempDir::new().unwrap();
    cluster.restart(0).await;
    cluster.restart(1).await;
    let reason = stopped(cluster.node(0)).await;
    assert!(reason.contains("rejected by member 2"), "{reason}");
    cluster.restart(2).await;
    wait::until("it has a majority again", async || {
        cluster.node(1).status().outage.is_none() && cluster.node(1).leader().is_some()
    })
    .await;
    cluster.node(1).read_barrier(soon()).await.unwrap();
    assert_eq!(value(cluster.node(1), "w29").as_deref(), Some("v"));
    cluster.stop_all().await;
}

/// A majority that lacks the acknowledged writes cannot detect that. The node that has them must keep them.
#[tokio::test]
async fn applied_entries_are_never_truncated() {
    let mut cluster = Cluster::start_some(3, 0).await;
    cluster.restart(0).await;
    cluster.restart(2).await;
    write(cluster.node(2), "w").await;
    told(cluster.node(0), &[1, 3]).await;
    cluster.stop(0).await;
    cluster.stop(2).await;
    cluster.data[0] = TempDir::new().unwrap();
    cluster.restart(0).await;
    cluster.restart(1).await;
    // Write more than before. Otherwise the third node would win with its longer log, and these two would stop.
    write(cluster.node(1), "other").await;
    write(cluster.node(1), "more").await;
    told(cluster.node(0), &[1, 2]).await;
    // A node that remembers the first node's acknowledgments would stop it. Remove that record, so that it is accepted.
    std::fs::remove_file(cluster.data[2].path().join("PEERS")).unwrap();
    cluster.restart(2).await;
    let reason = stopped(cluster.node(2)).await;
    assert!(reason.contains("acknowledged"), "{reason}");
    let again = cluster.nodes[2].take().unwrap();
    again.shutdown().await;
    drop(again);
    cluster.restart(2).await;
    let reason = stopped(cluster.node(2)).await;
    assert!(reason.contains("acknowledged"), "{reason}");
    cluster.stop_all().await;
}

/// A single node would permanently lose its majority if a second voter were added that never starts.
#[tokio::test]
async fn unreachable_learner_cannot_be_promoted() {
    let mut cluster = Cluster::start(1).await;
    write(cluster.node(0), "a").await;
    let absent = Member::new("n2", addresses(1)[0].to_string(), "http://n2");
    let id = cluster.node(0).add_learner(absent, soon()).await.unwrap();
    assert_eq!(cluster.node(0).promote(id, soon()).await, Err(MemberError::Silent(id)));
    write(cluster.node(0), "b").await;
    cluster.stop_all().await;
}

/// Another voter has died so recently that no node has noticed yet.
#[tokio::test]
async fn removal_probes_the_remaining_voters_and_keeps_quorum() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    let dead = (leader + 1) % 3;
    let alive = (leader + 2) % 3;
    cluster.stop(dead).await;
    let removed = cluster.node(leader).remove(alive as u64 + 1, soon()).await;
    assert_eq!(removed, Err(MemberError::WouldLoseQuorum));
    write(cluster.node(leader), "a").await;
    cluster.stop_all().await;
}

/// An incomplete change would leave one member too many or too few.
#[tokio::test]
async fn membership_change_completes_after_its_caller_disconnects() {
    let mut cluster = Cluster::start(5).await;
    for id in [5, 4] {
        let target = (id % 3) as usize;
        // Dropped in the middle, or before it has begun.
        let _ = timeout(Duration::from_millis(3), cluster.node(target).remove(id, soon())).await;
        let node = cluster.node(target).clone();
        wait::until("nothing is under way", async || {
            node.members().iter().all(|member| member.change.is_none())
        })
        .await;
        write(&node, "a").await;
        // Repeating it is safe.
        match node.remove(id, soon()).await {
            Ok(()) | Err(MemberError::Unknown(_)) => {}
            Err(other) => panic!("{other:?}"),
        }
        wait::until("it is gone", async || node.members().iter().all(|member| member.id != id)).await;
    }
    cluster.stop_all().await;
}

/// The other members know only its old address.
#[tokio::test]
async fn member_is_reached_after_its_address_changes() {
    let mut cluster = Cluster::start(3).await;
    write(cluster.node(0), "a").await;
    for moved in [1, cluster.leader().await] {
        cluster.stop(moved).await;
        let address = addresses(1)[0].to_string();
        let start = StartMode::Bootstrap { members: cluster.members.clone(), token: "test".into() };
        let member = Member { peer: address.clone(), ..cluster.members[moved].clone() };
        let options = options(cluster.data[moved].path(), &member, start);
        cluster.nodes[moved] = Some(Node::start(options, program).await.unwrap());
        let knows = |n: usize| cluster.node(n).members()[moved].member.peer == address;
        wait::until("everybody knows the new address", async || (0..3).all(knows)).await;
        // It was cut off until then.
        wait::until("it serves again", async || cluster.node(moved).status().outage.is_none()).await;
        cluster.node(moved).read_barrier(soon()).await.unwrap();
    }
    cluster.stop_all().await;
}

/// Certificates contain host names, but a node without an advertised address knows only its IP address.
#[tokio::test]
async fn recorded_host_name_is_not_replaced_by_an_ip_address() {
    let address = addresses(1)[0];
    let named = Member::new("n1", format!("machine-1:{}", address.port()), "http://n1");
    let data = TempDir::new().unwrap();
    let start = StartMode::Bootstrap { members: vec![named.clone()], token: "test".into() };
    for member in [named.clone(), Member::new("n1", address.to_string(), "http://other")] {
        let member = Member { peer: address.to_string(), ..member };
        let wanted = if member.client == "http://n1" { named.clone() } else { member.clone() };
        let options = Options { member: wanted.clone(), ..options(data.path(), &member, start.clone()) };
        let node = Node::start(options, program).await.unwrap();
        wait::until("where clients find it is known", async || {
            let known = |own: &MemberStatus| own.member.since.is_some() && own.member.client == wanted.client;
            node.members().first().is_some_and(known)
        })
        .await;
        assert_eq!(node.members()[0].member.peer, named.peer);
        node.shutdown().await;
    }
}

#[tokio::test]
async fn cluster_recovers_after_all_addresses_change() {
    let mut cluster = Cluster::start(3).await;
    write(cluster.node(0), "a").await;
    cluster.stop_all().await;
    for (member, address) in cluster.members.iter_mut().zip(addresses(3)) {
        member.peer = address.to_string();
    }
    for n in 0..3 {
        cluster.restart(n).await;
    }
    write(cluster.node(0), "b").await;
    let peers = |node: &Node| node.members().into_iter().map(|member| member.member.peer).collect::<Vec<_>>();
    let wanted: Vec<_> = cluster.members.iter().map(|member| member.peer.clone()).collect();
    wait::until("the membership says so", async || (0..3).all(|n| peers(cluster.node(n)) == wanted)).await;
    assert_eq!(value(cluster.node(0), "a29").as_deref(), Some("v"));
    cluster.stop_all().await;
}

/// A joining node that is killed before it writes its identity asks to join again.
#[tokio::test]
async fn joining_node_gets_one_id_and_is_promoted_automatically() {
    let mut cluster = Cluster::start(1).await;
    write(cluster.node(0), "a").await;
    let data = TempDir::new().unwrap();
    let key = coracle_raft::storage::member_key::MemberKey::read_or_generate(data.path()).unwrap().public();
    let member = Member { key: Some(key), ..Member::new("n2", addresses(1)[0].to_string(), "http://n2") };
    let id = cluster.node(0).add_learner(member.clone(), soon()).await.unwrap();
    assert_eq!(cluster.node(0).add_learner(member.clone(), soon()).await, Ok(id));
    let members = vec![(1, cluster.members[0].clone()), (id, member.clone())];
    let start = StartMode::Join { id, cluster: cluster.node(0).status().cluster, members, votes: true };
    // It was killed before it received any entries, and restarts at another address.
    let moved = Member { peer: addresses(1)[0].to_string(), ..member.clone() };
    let joined = Node::start(options(data.path(), &moved, start), program).await.unwrap();
    wait::until("it votes", async || cluster.node(0).members().iter().all(|member| member.voter)).await;
    write(&joined, "b").await;
    // Another data directory with the same name is not the same member.
    let other = TempDir::new().unwrap();
    let key = coracle_raft::storage::member_key::MemberKey::read_or_generate(other.path()).unwrap().public();
    let other = Member { key: Some(key), ..member };
    assert_eq!(cluster.node(0).add_learner(other, soon()).await, Err(MemberError::Replaced(id)));
    joined.shutdown().await;
    cluster.stop_all().await;
}

/// Two of three nodes are permanently lost. The third one's data becomes a new cluster, which is separate from the old.
#[tokio::test]
async fn one_members_data_is_recovered_as_a_single_node_cluster() {
    let mut cluster = Cluster::start(3).await;
    write(cluster.node(0), "a").await;
    cluster.node(2).read_barrier(soon()).await.unwrap();
    let before = cluster.node(2).status();
    cluster.stop_all().await;
    let data = TempDir::new().unwrap();
    let source = RestoreSource::Directory(cluster.data[2].path());
    let made =
        restore_cluster(source, data.path(), RestoreOptions::default(), program, &mut ()).await.unwrap();
    assert_eq!((made.revision, made.name.as_str()), (before.revision, "n3"));
    let again = restore_cluster(source, data.path(), RestoreOptions::default(), program, &mut ()).await;
    assert!(again.unwrap_err().to_string().contains("not empty"));
    let member = cluster.members[2].clone();
    let start = || StartMode::Bootstrap { members: vec![member.clone()], token: "test".into() };
    for round in ["b", "c"] {
        let alone = Node::start(options(data.path(), &member, start()), program).await.unwrap();
        write(&alone, round).await;
        assert_eq!(value(&alone, "a29").as_deref(), Some("v"));
        assert_ne!(alone.status().cluster, before.cluster);
        assert_eq!(alone.members().len(), 1);
        alone.shutdown().await;
    }
    // The old directory is as it was.
    for n in 0..3 {
        cluster.restart(n).await;
    }
    write(cluster.node(1), "d").await;
    cluster.stop_all().await;
}

/// Regression test: the last initial member mistook its bootstrap list for an attempt to grow, and refused to start.
#[tokio::test]
async fn last_initial_member_restarts_with_the_original_bootstrap_list() {
    let mut cluster = Cluster::start(2).await;
    let last = cluster.leader().await;
    write(cluster.node(last), "a").await;
    cluster.node(last).remove(cluster.node(1 - last).id(), soon()).await.unwrap();
    cluster.stop_all().await;
    cluster.restart(last).await;
    write(cluster.node(last), "b").await;
    cluster.stop_all().await;
}
