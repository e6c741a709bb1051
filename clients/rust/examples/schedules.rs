//! Defines a nightly job, triggers it, and runs a worker until it has processed that run.
//!
//! `cargo run -p coracle-client --example schedules`

use coracle_client::Coracle;
use coracle_client::api::ScheduleConfig;
use tokio::sync::Notify;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let coracle = Coracle::from_env()?;
    // A real worker stops on a signal instead, such as `tokio::signal::ctrl_c()`.
    let reported = Notify::new();
    let shutdown = reported.notified();
    let report = async |run: &str| {
        // Your work goes here.
        println!("report for {run}");
        reported.notify_one();
        anyhow::Ok(())
    };

    // docs:begin
    // Every instance can do this at startup: repeating it changes nothing.
    let mut config = ScheduleConfig::default();
    config.cron = Some("12 3 * * *".to_owned());
    config.zone = Some("Europe/Berlin".to_owned());
    let nightly = coracle.schedule("nightly");
    nightly.configure(&config).await?;
    nightly.trigger().await?; // One extra run, now.

    // One worker gets each run, and another takes over if that one dies.
    let worker = nightly.queue().await?.worker();
    worker.run_until(shutdown, async |message| report(&message.headers["schedule-run"]).await).await?;
    // docs:end

    let totals = nightly.show().await?.totals;
    anyhow::ensure!(totals.succeeded > 0, "no run has succeeded: {totals:?}");
    nightly.delete().await?;
    Ok(())
}
