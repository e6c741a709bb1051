//! Adds the use of the storage quota to a summary.

use coracle_api::{AttentionItem, Severity, Summary};
use coracle_raft::node::NodeStatus;
use coracle_store::Store;

use super::percent;

/// The threshold of the alert `CoracleQuotaNearlyUsed`.
pub(crate) const NEARLY_USED_PERCENT: u128 = 80;
const ADVICE: &str = "Delete data, or raise the quota with `coracle cluster set --quota SIZE`.";

pub(super) fn add_to(summary: &mut Summary, status: &NodeStatus, store: &Store) {
    summary.storage.used_bytes = status.live_bytes;
    summary.storage.quota_bytes = status.settings.quota_bytes;
    let used = percent(status.live_bytes, status.settings.quota_bytes);
    let (severity, message) = if store.is_full() {
        let rejected =
            if store.has_reserve() { "new messages and large keys" } else { "writes that add data" };
        (Severity::Critical, format!("The storage quota is full, so {rejected} are rejected. {ADVICE}"))
    } else if used >= NEARLY_USED_PERCENT {
        (Severity::Warning, format!("The storage quota is {used}% used. {ADVICE}"))
    } else {
        return;
    };
    summary.attention.push(AttentionItem::new("quota", severity, message));
}
