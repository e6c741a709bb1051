//! Forwarding at feature level 11, where each subscription takes its turn alone, and one horizon applies to all topics.
//!
//! | Key after the empty name | Value | Notes |
//! |---|---|---|
//! | `z` subject, name | [`Behind`] | The subscriptions that may have messages to forward |
//! | `w` topic | empty | Retention has spared a message of this topic, and must look again |

mod batch;
mod round;

use coracle_store::{Cause, Revision, Txn, View};
use minicbor::{Decode, Encode};

use super::{PROGRESS, Progress, is_forwarded, key, put_marker};
use crate::queue::{ForwardTarget, HeldBack};
use crate::topic::log::{decoded, global_key, put};
use crate::topic::subscription::{self, Subscription, SubscriptionName};
pub(super) use round::{advance, due};

const BEHIND: u8 = b'z';
const SPARED: u8 = b'w';

/// The state of a subscription that may have messages to forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
struct Behind {
    /// It has forwarded all of its messages up to this revision.
    #[n(0)]
    done: Revision,
}

pub(super) fn held_back(view: View<'_>, name: &SubscriptionName) -> Option<HeldBack> {
    Behind::read(view, name)?;
    subscription::read(view, name)?.forward_target()?.room(view).err()
}

pub(super) fn start(txn: &mut Txn<'_>, name: &SubscriptionName) {
    Behind { done: Revision(0) }.write(txn, name);
}

pub(super) fn stop(txn: &mut Txn<'_>, name: &SubscriptionName, is_last: bool) {
    txn.delete(&key(BEHIND, name), Cause::Command);
    if is_last {
        txn.delete(&global_key(PROGRESS, &[]), Cause::Command);
        resume_retention(txn);
    }
}

/// Marks a forwarding subscription as behind, unless it already is.
pub(super) fn wake(txn: &mut Txn<'_>, name: &SubscriptionName) {
    if let Some(progress) = Progress::read(txn.view())
        && Behind::read(txn.view(), name).is_none()
    {
        Behind { done: progress.examined }.write(txn, name);
    }
}

/// Deletes this level's keys for a subscription. If it is behind, returns the revision up to which it is done.
pub(super) fn take_progress(txn: &mut Txn<'_>, name: &SubscriptionName) -> Option<Revision> {
    resume_retention(txn);
    let record = txn.take(&key(BEHIND, name), Cause::Command)?;
    Some(decoded::<Behind>(&record.value).done)
}

pub(super) fn spares(txn: &mut Txn<'_>, progress: Progress, topic: &str, published: Revision) -> bool {
    let is_pending = published > progress.horizon && is_forwarded(txn.view(), topic);
    if is_pending {
        put_marker(txn, global_key(SPARED, topic.as_bytes()));
    }
    is_pending
}

fn resume_retention(txn: &mut Txn<'_>) {
    super::resume_retention(txn, &global_key(SPARED, &[]));
}

impl Subscription {
    fn forward_target(&self) -> Option<ForwardTarget<'_>> {
        Some(ForwardTarget {
            queue: self.settings.forward_to.as_deref()?,
            principal: self.forwarder.as_ref()?,
        })
    }
}

impl Behind {
    fn read(view: View<'_>, name: &SubscriptionName) -> Option<Self> {
        view.get(&key(BEHIND, name)).map(|record| decoded(&record.value))
    }

    fn write(self, txn: &mut Txn<'_>, name: &SubscriptionName) {
        put(txn, key(BEHIND, name), &self);
    }
}
