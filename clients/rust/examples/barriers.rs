//! Three workers synchronize after each step, and the main program waits until all have finished.
//!
//! `cargo run -p coracle-client --example barriers`

use std::time::Duration;

use coracle_client::Coracle;
use coracle_client::api::BarrierConfig;
use futures::future::try_join_all;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let coracle = Coracle::from_env()?;

    let three = BarrierConfig { parties: Some(3), ..BarrierConfig::default() };
    coracle.barrier("step").create(&three).await?;
    let done = coracle.latch("done");
    done.create_for(["w1", "w2", "w3"]).await?;

    // In production, each worker usually runs on its own machine.
    try_join_all(["w1", "w2", "w3"].map(|name| work(&coracle, name))).await?;

    done.wait(Duration::from_mins(1)).await?;
    println!("all are done");
    done.delete().await?;
    Ok(())
}

async fn work(coracle: &Coracle, me: &str) -> anyhow::Result<()> {
    // docs:begin
    for step in 1..=3 {
        // Your work goes here.
        println!("{me} is through with step {step}");
        // If one worker dies or gives up, the others get the error `barrier_broken` here.
        let arrival = coracle.barrier("step").enter(me).ttl(Duration::from_secs(15));
        arrival.wait(Duration::from_mins(1)).wait_for_all().await?;
    }
    coracle.latch("done").count_down(me).await?;
    // docs:end
    Ok(())
}
