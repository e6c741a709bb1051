//! Updates a setting with compare-and-swap, and follows the change with a watch.
//!
//! `cargo run -p coracle-client --example keys`

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use coracle_client::api::Value;
use coracle_client::{Coracle, WatchUpdate};
use futures::TryStreamExt as _;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let coracle = Coracle::from_env()?;

    // docs:begin
    let written = coracle.kv().put("config/web/color", "blue").await?;
    // This fails with `revision_mismatch` if another client has changed the key since.
    coracle.kv().put("config/web/color", "red").if_match(written.revision).await?;

    // This key is deleted after a week, without any renewals.
    coracle.kv().put("results/7", "done").expires_in(Duration::from_hours(7 * 24)).await?;

    let mut updates = coracle.kv().watch_prefix("config/web/").start_after(written.revision);
    while let Some(update) = updates.try_next().await? {
        if let WatchUpdate::Change { events, .. } = update {
            return apply(events[0].value.as_ref());
        }
    }
    // docs:end
    bail!("the watch ended without a change")
}

fn apply(color: Option<&Value>) -> anyhow::Result<()> {
    let color = color.and_then(Value::as_str).context("the color was deleted")?;
    ensure!(color == "red", "the watch reported the wrong color: {color}");
    println!("the color is now {color}");
    Ok(())
}
