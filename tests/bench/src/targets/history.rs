//! Measures the server CPU time of the two ways in which Kubernetes reads old history: paged lists and resumed watches.
//!
//! Each service runs as one node with its default retention, and is called through gRPC. Every response is checked.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};

use super::report::Outcome;
use super::row::{Group, Row};
use super::{REST, Targets};
use crate::ServiceName;
use crate::cluster::Cluster;
use crate::grpc::Channel;
use crate::processes::Watched;
use crate::protobuf::{self, Message};
use crate::record::Noise;
use crate::workload::KeyChoice;

const KEYS: u32 = 20_000;
const VALUE_BYTES: usize = 1000;
const PAGE_KEYS: u32 = 500;
const KEYS_PER_WATCHER: u32 = 100;
const WRITERS: usize = 256;
const ROUND_TIMEOUT: Duration = Duration::from_mins(10);

#[derive(Clone, Copy)]
struct Write {
    key: u32,
    /// Determines the value.
    number: usize,
    revision: u64,
}

/// A node, and everything that was written to it in revision order.
struct Loaded {
    cluster: Cluster,
    channel: Channel,
    writes: Vec<Write>,
}

pub async fn measure(options: &Targets, directory: &Path) -> Result<Vec<Outcome>> {
    ensure!(options.overwrites >= options.rounds as usize, "--overwrites must be at least --rounds");

    let mut nodes = Vec::new();
    for (service, name) in [(ServiceName::Coracle, "coracle"), (ServiceName::Etcd, "etcd")] {
        let cluster = options.program(service, &[])?.start(1, &directory.join(name)).await?;
        let mut node =
            Loaded { channel: Channel::dial(&cluster.hosts()[0]).await?, cluster, writes: Vec::new() };
        let mut choice = KeyChoice::new(0, KEYS);
        node.write(0..KEYS).await?;
        node.write((0..options.overwrites).map(|_| choice.choose())).await?;
        nodes.push(node);
    }
    tokio::time::sleep(REST).await;

    let mut outcomes = Vec::new();
    for row in options.rows_of(Group::History) {
        let mut outcome = Outcome::new(row, Vec::new(), Vec::new());
        for round in 0..options.rounds as usize {
            for (node, seconds) in nodes.iter().zip([&mut outcome.coracle, &mut outcome.etcd]) {
                let watched = Watched { servers: node.cluster.pids(), ..Watched::default() };
                let before = watched.read()?;
                // Each round reads another revision, so that it cannot reuse the results of the last one.
                let read = tokio::time::timeout(ROUND_TIMEOUT, node.read(row, KEYS as usize + round)).await;
                if let Err(error) = read.context("the round timed out").flatten() {
                    outcome.invalid.get_or_insert(format!("{:?}: {error:#}", node.cluster.kind));
                }

                let after = watched.read()?;
                let cpu = after.servers.saturating_sub(before.servers);
                let noise = Noise::between(&before, &after);
                eprintln!("{row:?}: {:?} used {cpu:?}", node.cluster.kind);
                seconds.push(cpu.as_secs_f64());
                outcome.noise = outcome.noise.max(noise.steal + noise.foreign);
            }
        }
        outcomes.push(outcome);
    }
    Ok(outcomes)
}

fn name(key: u32) -> Vec<u8> {
    format!("/registry/pods/{key:06}").into_bytes()
}

/// Returns a value that does not compress.
fn value(number: usize) -> Vec<u8> {
    let mut random = KeyChoice::new(number, u32::MAX);
    let mut value = Vec::with_capacity(VALUE_BYTES);
    while value.len() < VALUE_BYTES {
        value.extend_from_slice(&random.choose().to_le_bytes());
    }
    value
}

fn check(entry: &[u8], expected: Option<&Write>) -> Result<()> {
    let Write { key, number, revision } = *expected.context("a response has too many entries")?;
    let found = (protobuf::bytes(entry, 1)?, protobuf::number(entry, 3)?, protobuf::bytes(entry, 5)?);
    ensure!(
        found == (&name(key)[..], revision, &value(number)[..]),
        "an entry is wrong key={key} revision={revision}"
    );
    Ok(())
}

impl Loaded {
    async fn write(&mut self, keys: impl Iterator<Item = u32>) -> Result<()> {
        let method = self.channel.method("/etcdserverpb.KV/Put")?;
        let put = async |(key, number)| {
            let put = Message::default().bytes(1, &name(key)).bytes(2, &value(number));
            let response = self.channel.unary(&method, put.as_bytes()).await?;
            anyhow::Ok(Write { key, number, revision: protobuf::number(protobuf::bytes(&response, 1)?, 3)? })
        };
        let puts = stream::iter(keys.zip(self.writes.len()..)).map(&put);
        let mut writes: Vec<_> = puts.buffer_unordered(WRITERS).try_collect().await?;
        writes.sort_by_key(|write| write.revision);
        self.writes.extend(writes);
        Ok(())
    }

    /// Runs one round at the revision that the first `written` writes have led to.
    async fn read(&self, row: Row, written: usize) -> Result<()> {
        let (earlier, later) = self.writes.split_at(written);
        let at = earlier[written - 1].revision;
        if row == Row::OldPages {
            return self.list(at, earlier).await;
        }
        let firsts = (0..KEYS).step_by(KEYS_PER_WATCHER as usize);
        try_join_all(firsts.map(|first| self.watch(first..first + KEYS_PER_WATCHER, at, later)))
            .await
            .map(drop)
    }

    async fn list(&self, at: u64, earlier: &[Write]) -> Result<()> {
        let state: std::collections::BTreeMap<_, _> =
            earlier.iter().map(|write| (write.key, write)).collect();
        let method = self.channel.method("/etcdserverpb.KV/Range")?;
        let mut start = name(0);
        for first in (0..KEYS).step_by(PAGE_KEYS as usize) {
            let range = Message::default().bytes(1, &start).bytes(2, &name(KEYS));
            let page = self
                .channel
                .unary(&method, range.number(3, PAGE_KEYS.into()).number(4, at).as_bytes())
                .await?;
            let mut expected = state.range(first..first + PAGE_KEYS).map(|(_, write)| *write);
            protobuf::each(&page, 2).try_for_each(|entry| check(entry?, expected.next()))?;
            ensure!(expected.next().is_none(), "a page is incomplete first={first}");
            ensure!(
                protobuf::number(&page, 4)? == u64::from(KEYS - first),
                "a page has the wrong count first={first}"
            );
            start = [name(first + PAGE_KEYS - 1), vec![0]].concat();
        }
        Ok(())
    }

    async fn watch(&self, keys: std::ops::Range<u32>, after: u64, later: &[Write]) -> Result<()> {
        let create =
            Message::default().bytes(1, &name(keys.start)).bytes(2, &name(keys.end)).number(3, after + 1);
        let pending = self.channel.stream(&self.channel.method("/etcdserverpb.Watch/Watch")?).await?;
        let (mut stream, _created) = pending.begin(Message::default().message(1, &create).as_bytes()).await?;
        let mut expected = later.iter().filter(|write| keys.contains(&write.key)).peekable();
        while expected.peek().is_some() {
            let response = stream.receive().await?;
            ensure!(protobuf::number(&response, 4)? == 0, "a watch was canceled");
            protobuf::each(&response, 11)
                .try_for_each(|event| check(protobuf::bytes(event?, 2)?, expected.next()))?;
        }
        Ok(())
    }
}
