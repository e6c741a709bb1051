//! Plans an import by comparing the source's keys with those in the destination.

use std::collections::BTreeMap;

use coracle_etcd_file::{KeyEntry, SnapshotContents};
use futures::{StreamExt, TryStreamExt, stream};

use super::gateway::GatewayClient;
use crate::support::exit::Failure;

/// The maximum size of a request to a node, which is also etcd's default limit.
pub const REQUEST_BYTES: usize = 1536 * 1024;

/// The number of concurrent lease lookups.
const LEASE_CONCURRENCY: usize = 16;

#[derive(Default)]
pub struct ImportPlan {
    /// Keys without a lease.
    pub unleased: Vec<PlannedPut>,
    /// Keys with a lease, by lease ID.
    pub leased: BTreeMap<i64, PlannedLease>,
    /// The planned keys that would overwrite a different value or lease.
    pub conflicts: Vec<Vec<u8>>,
    /// Keys that are skipped because they exceed [`REQUEST_BYTES`].
    pub too_large: Vec<Vec<u8>>,
    /// Keys that are skipped because their lease no longer exists in the source.
    pub lease_ended: Vec<Vec<u8>>,
    /// The number of keys under the prefix that exist only in the destination.
    pub only_here: usize,
}

pub struct PlannedLease {
    pub ttl: i64,
    pub puts: Vec<PlannedPut>,
}

pub struct PlannedPut {
    pub entry: KeyEntry,
    /// The state of this key in the destination, if it exists there.
    pub existing: Option<ExistingKey>,
}

#[derive(Clone, Copy)]
pub struct ExistingKey {
    pub mod_revision: i64,
    pub lease: i64,
    pub is_same: bool,
}

impl PlannedPut {
    pub fn bytes(&self) -> usize {
        self.entry.key.len() + self.entry.value.len()
    }

    /// An upper bound on the size in protobuf. The comparison repeats the key, and both parts have tags and lengths.
    pub fn request_bytes(&self) -> usize {
        self.bytes() + self.entry.key.len() + 64
    }

    pub fn is_same_as(&self, other: &KeyEntry) -> bool {
        self.entry.value == other.value && self.entry.lease == other.lease
    }
}

impl ImportPlan {
    pub async fn build(
        source: SnapshotContents,
        here: &GatewayClient,
        prefix: &[u8],
    ) -> Result<Self, Failure> {
        let leased =
            source.leases.iter().map(|lease| (lease.id, PlannedLease { ttl: lease.ttl, puts: Vec::new() }));
        let mut plan = Self { leased: leased.collect(), ..Self::default() };

        let in_both = here.leases().await?.into_iter().filter_map(|id| Some((id, plan.leased.get(&id)?.ttl)));
        let checks = stream::iter(in_both).map(Ok);
        checks.try_for_each_concurrent(LEASE_CONCURRENCY, |(id, ttl)| here.check_ttl(id, ttl)).await?;

        let mut puts: Vec<PlannedPut> =
            source.keys.into_iter().map(|entry| PlannedPut { entry, existing: None }).collect();
        let mut pages = here.pages(prefix);
        while let Some(page) = pages.next().await? {
            for found in page {
                let Ok(at) = puts.binary_search_by(|put| put.entry.key.cmp(&found.key)) else {
                    plan.only_here += 1;
                    continue;
                };
                let is_same = puts[at].is_same_as(&found);
                puts[at].existing =
                    Some(ExistingKey { mod_revision: found.mod_revision, lease: found.lease, is_same });
            }
        }

        for put in puts {
            plan.add(put);
        }
        Ok(plan)
    }

    fn add(&mut self, put: PlannedPut) {
        let KeyEntry { key, lease, .. } = &put.entry;
        let puts = match self.leased.get_mut(lease) {
            Some(leased) => &mut leased.puts,
            None if *lease == 0 => &mut self.unleased,
            None => return self.lease_ended.push(put.entry.key),
        };
        if put.request_bytes() > REQUEST_BYTES {
            return self.too_large.push(put.entry.key);
        }
        if put.existing.is_some_and(|here| !here.is_same) {
            self.conflicts.push(key.clone());
        }
        puts.push(put);
    }
}
