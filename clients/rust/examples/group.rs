//! Divides work among the members of a group. Start it in several terminals with different names, then stop one.
//!
//! `cargo run -p coracle-client --example group w1`

use coracle_client::{Coracle, Update};
use futures::StreamExt as _;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let url = std::env::var("CORACLE_URL").unwrap_or_else(|_| "http://localhost:7070".to_owned());
    let coracle = Coracle::connect([url]).await?;
    let me = std::env::args().nth(1).unwrap_or_else(|| "w1".to_owned());

    let workers = coracle.group("workers");

    // Renewed in the background. During a partition, `joined()` is `None` and other members take our slots.
    let _membership = workers.join(&me).start().await?;

    let mut changes = workers.watch().from_snapshot();
    while let Some(update) = changes.next().await {
        if !matches!(update?, Update::Snapshot { .. } | Update::Change { .. }) {
            continue;
        }
        let group = workers.shares(16).await?;
        let mine = group.members.into_iter().flatten().find(|member| member.id == me);
        println!("view {}: my slots are {:?}", group.view, mine.and_then(|member| member.slots));
    }
    Ok(())
}
