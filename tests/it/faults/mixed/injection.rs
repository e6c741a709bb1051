//! Injects faults into nodes, and recovers the nodes afterwards.

use std::time::Duration;

use anyhow::ensure;
use coracle_test_support::wait;
use coracle_tests::cluster::Cluster;
use coracle_tests::peer_links::PeerLinks;

pub const NODES: usize = 3;
/// Retains so little log that a new or absent member needs a snapshot, but keeps all history for the checkers.
const SETTINGS: [&str; 5] = [
    "--segment-bytes=1MiB",
    "--keep-log-entries=100",
    "--checkpoint-interval=1s",
    "--history-age=1h",
    "--history-count=1000000",
];
/// Longer than a leader retains its log for an unresponsive member.
const ABSENCE: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, Debug)]
pub enum Fault {
    Kill,
    KillAll,
    Terminate,
    Pause,
    /// The node is partitioned from all its peers.
    CutOff,
    /// The node cannot connect to the next node, but that node can connect to it.
    CutOne,
    /// Leadership is transferred to the node.
    Transfer,
    /// The node is down for so long that it needs a snapshot.
    Absence,
    /// The node dies and is removed. A new member with an empty directory joins at its addresses.
    Replace,
}

impl Fault {
    /// Each round starts with the next of these faults, on a healthy cluster.
    pub const FIRST: [Self; 9] = [
        Self::CutOff,
        Self::KillAll,
        Self::Pause,
        Self::Replace,
        Self::Terminate,
        Self::CutOne,
        Self::Transfer,
        Self::Kill,
        Self::Absence,
    ];
    /// These faults can be combined with any other.
    pub const FURTHER: [Self; 6] =
        [Self::Kill, Self::Terminate, Self::Pause, Self::CutOff, Self::CutOne, Self::Transfer];
}

#[derive(Clone, Copy, PartialEq)]
enum State {
    Up,
    Paused,
    Down,
}

/// A cluster and the faults currently injected into it.
pub struct Victims {
    pub cluster: Cluster,
    cables: PeerLinks,
    members: [u64; NODES],
    states: [State; NODES],
}

impl Victims {
    pub async fn start() -> Self {
        let mut cluster = Cluster::prepare(NODES);
        let cables = PeerLinks::install(&mut cluster).await;
        cluster.nodes.iter_mut().for_each(|node| node.add_args(&SETTINGS));
        // Initial members are numbered in the order of their names.
        let mut victims = Self { cluster, cables, members: [1, 2, 3], states: [State::Down; NODES] };
        victims.recover().await;
        victims
    }

    pub fn is_up(&self, node: usize) -> bool {
        self.states[node] == State::Up
    }

    /// Returns whether the fault was injected. A degraded cluster may reject a leadership transfer.
    pub async fn suffer(&mut self, fault: Fault, node: usize) -> bool {
        let victim = &mut self.cluster.nodes[node];
        let member = self.members[node];
        match fault {
            Fault::Kill => self.kill(node),
            Fault::KillAll => (0..NODES).for_each(|node| self.kill(node)),
            Fault::Terminate => {
                victim.terminate().await;
                self.states[node] = State::Down;
            }
            Fault::Pause => {
                victim.pause();
                self.states[node] = State::Paused;
            }
            Fault::CutOff => self.cables.isolate(node, member),
            Fault::CutOne => self.cables.cut(member, (node + 1) % NODES),
            Fault::Transfer => {
                let call = victim.http().post(&format!("/v1/members/{member}/transfer"), "");
                return call
                    .timeout(Duration::from_secs(3))
                    .send()
                    .await
                    .is_ok_and(|reply| reply.status == 200);
            }
            Fault::Absence => {
                self.kill(node);
                tokio::time::sleep(ABSENCE).await;
            }
            Fault::Replace => self.replace(node).await,
        }
        true
    }

    /// Ends all faults, and waits until every node is ready.
    pub async fn recover(&mut self) {
        self.cables.heal();
        for (node, state) in self.cluster.nodes.iter_mut().zip(&mut self.states) {
            match std::mem::replace(state, State::Up) {
                State::Up => {}
                State::Paused => node.resume(),
                State::Down => node.start(),
            }
        }
        for node in &mut self.cluster.nodes {
            node.ready().await;
        }
    }

    fn kill(&mut self, node: usize) {
        let victim = &mut self.cluster.nodes[node];
        assert!(victim.is_running(), "{} exited unexpectedly", victim.name);
        victim.kill9();
        self.states[node] = State::Down;
    }

    async fn replace(&mut self, node: usize) {
        self.kill(node);
        let other = self.cluster.nodes[(node + 1) % NODES].http().clone();
        wait::until("the dead member is removed", || async {
            let reply = other.delete(&format!("/v1/members/{}", self.members[node])).send().await?;
            ensure!(reply.status == 200 || reply.code() == "member_not_found", "{reply:?}");
            Ok(())
        })
        .await;
        let new = &mut self.cluster.nodes[node];
        std::fs::remove_dir_all(new.data()).unwrap();
        new.clear_arguments();
        new.add_args(&SETTINGS);
        new.add_args(&["--join", other.base(), "--advertise-peer", self.cables.address(node)]);
        self.recover().await;
        self.members[node] = wait::until("the new member votes", || async {
            let live = self.cluster.nodes[node].http().get("/livez").send().await?;
            let member: u64 = live.header("coracle-member").parse()?;
            let reply = other.get(&format!("/v1/members/{member}")).send().await?;
            ensure!(reply.status == 200 && reply.json()["role"] != "learner", "{reply:?}");
            Ok(member)
        })
        .await;
    }
}
