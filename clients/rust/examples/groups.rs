//! Divides 16 slots of work between the two members of a group.
//!
//! `cargo run -p coracle-client --example groups`

use coracle_client::Coracle;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let workers = Coracle::from_env()?.group("workers");
    // The other member usually runs on another machine.
    let other = workers.join("w2").start().await?;

    // docs:begin
    // The membership is renewed in the background, and rejoins after a partition.
    let membership = workers.join("w1").start().await?;

    // Read the share again whenever `workers.watch()` reports that a member has joined or left.
    let slots = workers.share_of("w1", 16).await?.slots.unwrap_or_default();
    println!("my slots are {slots:?}");
    membership.leave().await?;
    // docs:end

    anyhow::ensure!((1..16).contains(&slots.len()), "the slots are not divided: {slots:?}");
    Ok(other.leave().await?)
}
