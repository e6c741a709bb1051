//! Compacts the history: the leader proposes to discard changes that exceed the retention limits, or that an etcd
//! client has compacted. This task applies the limits that the store alone can check. [`super::retention`] applies those
//! that depend on the history on disk.

use std::sync::Arc;
use std::time::Duration;

use coracle_store::{Action, Command, Millis, Principal, Revision, Store, Timestamp};
use tokio::time::Instant;

use crate::errors::Unavailable;
use crate::state::inner::NodeInner;

const TICK: Duration = Duration::from_millis(100);
/// The changes in memory that one entry discards. Applying an entry blocks everything else, and this many take a fraction of a
/// millisecond. The store's own limit ([`coracle_store::limits::COMPACT_BATCH`]) is much higher.
const CHANGES_PER_ENTRY: usize = 500;
/// How much history is kept on a full disk, so that watches keep working.
const HISTORY_AGE_WHEN_FULL: Millis = Millis(2_000);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

pub async fn run(node: Arc<NodeInner>) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        tick.tick().await;
        if node.shared.stopping() {
            return;
        }

        // The limits are applied as of this tick. Following the writes would take one more entry for each round of
        // them, and every node would read a block of its archive for each such entry.
        let revision = node.shared.read().store.revision();
        let now = node.shared.clock.stamp();
        while node.is_leader() {
            // History on disk gives way first.
            let is_full = node.is_full();
            let target = {
                let applied = node.shared.read();
                let has_no_space = node.history_budget.get().available == 0;
                // A compaction that discards nothing still evicts a batch.
                let evicts = applied.store.is_tail_too_large() && !node.shared.archive.has_backlog();
                next_compaction(&applied.store, revision, now, is_full && has_no_space)
                    .or(evicts.then(|| applied.store.archive_start()))
            };

            let Some(target) = target else { break };
            if propose(&node, target).await.is_err() {
                break;
            }
        }
    }
}

/// Compacts the history up to `target`.
pub async fn propose(node: &Arc<NodeInner>, target: Revision) -> Result<(), Unavailable> {
    let principal = Principal("cluster".into());
    let action = Action::Compact(target);
    let command = Command { principal, idempotency: None, guards: Vec::new(), action };
    node.propose(command.encode().into(), None, Instant::now() + PROPOSE_TIMEOUT).await.map(drop)
}

/// Returns the end of the next slice of history to compact, if any exceeds the limits at `revision` and `now`. On a
/// full disk little is kept, because deleted values stay in the history and would keep their space.
fn next_compaction(store: &Store, revision: Revision, now: Timestamp, is_full: bool) -> Option<Revision> {
    let size = store.history();
    let settings = store.settings();
    let age = if is_full { settings.history_age.min(HISTORY_AGE_WHEN_FULL) } else { settings.history_age };
    let horizon = now.0.saturating_sub(age.0);

    // Revisions are dense, and etcd's compact revision itself stays readable.
    let by_count = revision.0.saturating_sub(settings.history_count);
    let by_revision = Revision(by_count.max(store.etcd_compact_revision().0.saturating_sub(1)));
    let mut over_bytes = (size.bytes as u64).saturating_sub(settings.history_bytes);

    let mut upto = by_revision.min(store.tail_start());
    // If a change in memory exceeds a limit, so does everything on disk.
    for change in store.changes_after(store.tail_start()).ok()?.take(CHANGES_PER_ENTRY) {
        if change.revision > by_revision && over_bytes == 0 && change.time.0 >= horizon {
            break;
        }
        over_bytes = over_bytes.saturating_sub(change.bytes() as u64);
        upto = change.revision;
    }

    (upto > store.archive_start() || store.has_pending_etcd_compaction()).then_some(upto)
}

#[cfg(test)]
mod tests {
    use coracle_store::command::{Attach, Precondition, Put};
    use coracle_store::program::NoProgram;
    use coracle_store::{ContentType, FeatureLevel, Key, Operation, ResourceType, Settings, Value};

    use super::*;

    fn apply(store: &mut Store, action: Action) {
        let principal = Principal("test".into());
        let command = Command { principal, idempotency: None, guards: Vec::new(), action };
        store.apply(Timestamp(1), &command.encode());
    }

    /// Returns a store that has three slices of history, and may keep 10 changes.
    fn long_history(history_memory: u64) -> Store {
        let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
        apply(
            &mut store,
            Action::Configure(Settings {
                history_count: 10,
                history_memory: Some(history_memory),
                ..Settings::default()
            }),
        );
        for number in 0..3 * CHANGES_PER_ENTRY {
            apply(
                &mut store,
                Action::One(Operation::Put(Put {
                    key: Key::new(ResourceType::KV, number.to_string().as_bytes()),
                    value: Value::from(vec![b'x']),
                    content_type: ContentType::Text,
                    attach: Attach::None,
                    precondition: Precondition::None,
                    return_previous: false,
                    deadline: None,
                    keeps_value: None,
                })),
            );
        }
        store
    }

    #[test]
    fn history_on_disk_is_compacted_in_one_entry() {
        let mut store = long_history(0);
        let target = Revision(store.revision().0 - 10);
        assert_eq!(next_compaction(&store, store.revision(), Timestamp(1), false), Some(target));
        apply(&mut store, Action::Compact(target));
        assert_eq!(next_compaction(&store, store.revision(), Timestamp(1), false), None);
    }

    #[test]
    fn history_in_memory_is_compacted_in_small_slices() {
        let mut store = long_history(u64::MAX);
        let mut entries = 0;
        while let Some(target) = next_compaction(&store, store.revision(), Timestamp(1), false) {
            let before = store.history().changes;
            apply(&mut store, Action::Compact(target));
            let forgotten = before - store.history().changes;
            assert!((1..=CHANGES_PER_ENTRY).contains(&forgotten), "{forgotten} in one entry");
            entries += 1;
        }
        assert_eq!((entries, store.history().changes), (3, 10));
    }
}
