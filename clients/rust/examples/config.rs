//! Keeps a local copy of shared settings and updates it on every change.
//!
//! `cargo run -p coracle-client --example config`, then `coracle kv put config/web/color red`

use std::collections::BTreeMap;

use coracle_client::api::{Key, Value};
use coracle_client::{Coracle, WatchUpdate};
use futures::StreamExt as _;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let coracle = Coracle::from_env()?;

    let mut settings = BTreeMap::new();
    let mut updates = coracle.kv().watch_prefix("config/web/").start_with_snapshot();
    while let Some(update) = updates.next().await {
        match update? {
            // A full snapshot arrives at the start, and again after a long disconnect.
            WatchUpdate::Snapshot { items, first, more, .. } => {
                if first {
                    settings.clear();
                }
                settings.extend(items.into_iter().map(|entry| (entry.key, entry.value)));
                if more {
                    continue;
                }
            }
            // Keys that were changed in one transaction arrive together.
            WatchUpdate::Change { events, .. } => {
                settings.extend(events.into_iter().filter_map(|event| Some((event.key?, event.value))));
                settings.retain(|_, value| value.is_some());
            }
            _ => continue,
        }
        apply(&settings);
    }
    Ok(())
}

fn apply(settings: &BTreeMap<Key, Option<Value>>) {
    // Your work goes here: write a file, reload a process.
    for (key, value) in settings {
        println!("{key:?} = {:?}", value.as_ref().and_then(Value::as_str));
    }
}
