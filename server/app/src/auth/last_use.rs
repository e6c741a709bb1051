//! When this node last saw each token. It is kept in memory only, so that a request needs no log entry.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{PoisonError, RwLock};

use coracle_api::Instant;
use coracle_raft::runtime;
use coracle_store::auth::{AccessToken, Digest, Policy};

use crate::App;

#[derive(Default)]
pub(super) struct LastUse(RwLock<LastUseTable>);

#[derive(Default)]
struct LastUseTable {
    seconds: BTreeMap<Digest, AtomicU64>,
    /// At this size, the entries of revoked tokens are removed.
    prune_at: usize,
}

impl LastUse {
    pub fn record(&self, policy: &Policy, digest: &Digest) {
        let now = runtime::wall_clock().0 / 1000;
        if let Some(last) = self.0.read().unwrap_or_else(PoisonError::into_inner).seconds.get(digest) {
            if last.load(Relaxed) != now {
                last.store(now, Relaxed);
            }
            return;
        }
        let mut table = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if table.seconds.len() >= table.prune_at {
            table.seconds.retain(|digest, _| policy.token(digest).is_some());
            table.prune_at = 2 * table.seconds.len() + 64;
        }
        table.seconds.insert(*digest, now.into());
    }
}

impl App {
    /// When this node last accepted either secret of the token, to the second.
    #[must_use]
    pub fn last_use(&self, token: &AccessToken) -> Option<Instant> {
        let table = self.auth.last_use.0.read().unwrap_or_else(PoisonError::into_inner);
        let digests = token.previous.iter().map(|(digest, _)| digest).chain([&token.digest]);
        digests
            .filter_map(|it| table.seconds.get(it))
            .map(|it| it.load(Relaxed) * 1000)
            .max()
            .map(Instant::from_unix_ms)
    }
}
