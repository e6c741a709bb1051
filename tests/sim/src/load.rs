//! The workloads and their checks, with one module per resource type.
//!
//! A workload runs its clients during the faults and finishes its remaining work afterwards. It then compares all
//! responses with a simple model and with the ledger. Workloads share a cluster but use distinct names.

mod backlog;
mod barrier_queues;
mod barriers;
mod claims;
mod counters;
mod elections;
mod etcd;
mod fair_queues;
mod groups;
mod history;
mod keys;
mod latches;
mod locks;
pub(crate) mod messaging;
mod queues;
mod rates;
mod requests;
mod schedules;
mod semaphores;
mod services;
mod sessions;
mod topics;
mod unattended;
mod versions;
mod wait_queues;
mod watches;

use futures::FutureExt;
use futures::future::LocalBoxFuture;

use crate::load_context::LoadContext;
use crate::verdict::Verdict;

/// A named workload.
#[derive(Debug)]
pub struct Load {
    pub name: &'static str,
    pub run: fn(LoadContext) -> LocalBoxFuture<'static, Verdict>,
}

macro_rules! loads {
    ($($name:ident,)*) => {
        &[$(Load { name: stringify!($name), run: |scene| $name::run(scene).boxed_local() }),*]
    };
}

pub const ALL: &[Load] = loads! {
    // Keys and sessions.
    keys,
    counters,
    watches,
    history,
    versions,
    sessions,
    services,
    etcd,

    // Claims, barriers and groups.
    locks,
    semaphores,
    elections,
    barriers,
    latches,
    groups,

    // Messages.
    queues,
    barrier_queues,
    topics,

    // Flow control and time.
    fair_queues,
    rates,
    schedules,

    // Progress.
    backlog,
    unattended,
};
