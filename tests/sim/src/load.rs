//! What callers do in a life, and how it is judged: one module a family.
//!
//! A load runs its callers while the scene goes on, finishes in the calm what they have left, and then compares all that
//! they were told with a plain model and with the ledger. Loads share a cluster and no names.

mod asking;
mod barrier_queues;
mod barriers;
mod claims;
mod counters;
mod elections;
mod etcd;
mod groups;
mod keys;
mod latches;
mod lines;
mod locks;
pub(crate) mod messaging;
mod queues;
mod semaphores;
mod services;
mod sessions;
mod topics;
mod watches;

use futures::FutureExt;
use futures::future::LocalBoxFuture;

use crate::scene::Scene;
use crate::verdict::Verdict;

/// See the module.
#[derive(Debug)]
pub struct Load {
    pub name: &'static str,
    pub run: fn(Scene) -> LocalBoxFuture<'static, Verdict>,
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
    sessions,
    services,
    etcd,

    // Claims and meetings.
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
};
