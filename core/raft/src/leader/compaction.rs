//! Compacts the history: the leader proposes to discard changes that exceed the retention limits, or that an etcd
//! client has compacted.

use std::sync::Arc;
use std::time::Duration;

use coracle_store::{Action, Command, Millis, Principal, Revision, Store, Timestamp};
use tokio::time::Instant;

use crate::state::inner::NodeInner;

const TICK: Duration = Duration::from_millis(100);
/// The changes discarded by one entry. Applying an entry blocks everything else, and this many take a fraction of a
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
        while node.is_leader() {
            let Some(action) = ({
                let applied = node.shared.read();
                next_compaction(&applied.store, node.shared.clock.stamp(), node.is_full())
            }) else {
                break;
            };
            let command = Command {
                principal: Principal("cluster".into()),
                idempotency: None,
                guards: Vec::new(),
                action,
            };
            if node.propose(command.encode().into(), Instant::now() + PROPOSE_TIMEOUT).await.is_err() {
                break;
            }
        }
    }
}

/// Returns the action that compacts the next slice of history, if any exceeds the limits. On a full disk little is
/// kept, because deleted values stay in the history and would keep their space.
fn next_compaction(store: &Store, now: Timestamp, is_full: bool) -> Option<Action> {
    let (size, settings) = (store.history(), store.settings());
    let age = if is_full { settings.history_age.min(HISTORY_AGE_WHEN_FULL) } else { settings.history_age };
    let horizon = now.0.saturating_sub(age.0);
    let mut over_count = (size.changes as u64).saturating_sub(settings.history_count);
    let mut over_bytes = (size.bytes as u64).saturating_sub(settings.history_bytes);
    let mut upto: Option<Revision> = None;
    for change in store.changes_after(store.compact_revision()).ok()?.take(CHANGES_PER_ENTRY) {
        if over_count == 0
            && over_bytes == 0
            && change.time.0 >= horizon
            && change.revision >= store.etcd_compact_revision()
        {
            break;
        }
        over_count = over_count.saturating_sub(1);
        over_bytes = over_bytes.saturating_sub(change.bytes() as u64);
        upto = Some(change.revision);
    }
    upto.map(Action::Compact)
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

    #[test]
    fn long_history_is_compacted_in_small_slices() {
        let mut store = Store::new(Box::new(NoProgram), FeatureLevel::NEWEST);
        apply(&mut store, Action::Configure(Settings { history_count: 10, ..Settings::default() }));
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
                })),
            );
        }
        let mut entries = 0;
        while let Some(action) = next_compaction(&store, Timestamp(1), false) {
            let before = store.history().changes;
            apply(&mut store, action);
            let forgotten = before - store.history().changes;
            assert!((1..=CHANGES_PER_ENTRY).contains(&forgotten), "{forgotten} in one entry");
            entries += 1;
        }
        assert_eq!((entries, store.history().changes), (3, 10));
    }
}
