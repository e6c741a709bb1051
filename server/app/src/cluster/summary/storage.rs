//! Adds the use of the storage quota to a summary, and names what takes the most space.

use std::time::Duration;

use coracle_api::{AttentionItem, Severity, Summary};
use coracle_recipes::{queue, resource_type_name, topic};
use coracle_store::auth::NameSet;
use coracle_store::{Key, ResourceType, Store};

use super::percent;
use super::prefixes::PrefixUsage;
use crate::App;
use crate::auth::ReadFilter;
use crate::error::rejection::name_text;

/// The threshold of the alert `CoracleQuotaNearlyUsed`.
pub(crate) const NEARLY_USED_PERCENT: u128 = 80;
const ADVICE: &str = "Delete data, or raise the quota with `coracle cluster set --quota SIZE`.";

/// Finds the largest key prefix, if the summary is going to name it.
pub(super) async fn largest_prefix(app: &App, wait: Duration) -> Option<PrefixUsage> {
    let is_named = app.node.read(|store| {
        problem(store).is_some() && largest_type(store).is_some_and(|(it, _)| it == ResourceType::KV)
    });
    if is_named { app.summary.prefixes.largest(app, wait).await } else { None }
}

pub(super) fn add_to(summary: &mut Summary, store: &Store, prefix: Option<PrefixUsage>, filter: &ReadFilter) {
    let quota = store.settings().quota_bytes;
    summary.storage.used_bytes = store.live_bytes();
    summary.storage.quota_bytes = quota;

    let Some((severity, problem)) = problem(store) else { return };
    let is_visible = |it: &PrefixUsage| {
        filter.allows_names(|| Some(NameSet::Prefix(Key::new(ResourceType::KV, &it.prefix))))
    };
    let largest = match (prefix.filter(is_visible), largest_type(store)) {
        (Some(PrefixUsage { prefix, bytes }), _) => {
            Some((format!("Keys under {:?}", name_text(&prefix)), bytes))
        }
        // Queues and topics have items of their own.
        (None, None | Some((queue::RESOURCE_TYPE | topic::RESOURCE_TYPE, _))) => None,
        (None, Some((ResourceType::KV, bytes))) => Some(("Keys".to_owned(), bytes)),
        (None, Some((other, bytes))) => Some((format!("The {}", resource_type_name(other)), bytes)),
    };

    let cause = largest.map(|(what, bytes)| format!(" {what} take {}% of the quota.", percent(bytes, quota)));
    let message = format!("{problem}{} {ADVICE}", cause.unwrap_or_default());
    summary.attention.push(AttentionItem::new("quota", severity, message));
}

fn problem(store: &Store) -> Option<(Severity, String)> {
    if store.is_full() {
        let rejected = if store.has_reserve() {
            "new messages and large keys"
        } else {
            "new keys, messages and other stored data"
        };
        return Some((Severity::Critical, format!("The storage quota is full, so {rejected} are rejected.")));
    }
    let used = percent(store.live_bytes(), store.settings().quota_bytes);
    (used >= NEARLY_USED_PERCENT).then(|| (Severity::Warning, format!("The storage quota is {used}% used.")))
}

fn largest_type(store: &Store) -> Option<(ResourceType, u64)> {
    store.live_bytes_by_type().max_by_key(|(_, bytes)| *bytes)
}
