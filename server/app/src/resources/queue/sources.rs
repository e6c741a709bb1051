//! Finds the subscriptions that forward into a queue. They are indexed by topic, so this examines all that forward.

use coracle_api::queue::{Source, Sources};
use coracle_recipes::{self as recipes, topic};
use coracle_store::View;

use crate::App;
use crate::auth::ReadFilter;

/// The number of subscriptions that are read per acquisition of the state lock.
const BATCH_SIZE: usize = 64;
const MAX_LISTED: usize = 100;

/// Counts a queue's sources in this node's state, and lists the first ones whose topic passes `read_filter`.
pub async fn sources(app: &App, queue: &str, read_filter: &ReadFilter) -> Sources {
    let is_readable = |source: &Source| {
        read_filter.allows_names(|| Some(recipes::auth::object(topic::RESOURCE_TYPE, &source.topic)))
    };
    let mut sources = Sources::default();
    let mut after = None;

    loop {
        let (found, last) = app.node.read(|store| {
            let view = store.view();
            let mut names: Vec<_> =
                topic::forwarding_subscriptions(view, after.as_ref()).take(BATCH_SIZE).collect();
            let found: Vec<_> = names.iter().filter_map(|name| as_source_of(view, queue, name)).collect();
            (found, names.pop())
        });
        if last.is_none() {
            return sources;
        }

        let room = MAX_LISTED - sources.items.len();
        sources.total += found.len() as u64;
        sources.items.extend(found.into_iter().filter(is_readable).take(room));

        after = last;
        tokio::task::yield_now().await;
    }
}

fn as_source_of(view: View<'_>, queue: &str, name: &topic::SubscriptionName) -> Option<Source> {
    let settings = topic::subscription(view, name)?.settings;
    if settings.forward_to.as_deref() != Some(queue) {
        return None;
    }

    let mut source = Source::default();
    source.topic = name.subject.to_string();
    source.name = name.name.to_string();
    source.filter = settings.filter.map(String::from);
    Some(source)
}
