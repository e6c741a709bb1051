//! Simulates a scheduled job. Times are skipped while a run is active, so its queue stays small without the worker.

use std::time::Duration;

use coracle_client::Coracle;
use coracle_client::api::ScheduleConfig;
use tokio::time::sleep;

use super::{repeat, retry};

const PROCESS: &str = "stock-sync";
const WORK: Duration = Duration::from_secs(4);

pub async fn run(client: &Coracle) {
    let mut config = ScheduleConfig::default();
    config.every = Some(Duration::from_secs(30).into());
    let schedule = client.schedule(PROCESS);
    retry(PROCESS, async || schedule.configure(&config).await.map(drop)).await;
    let queue = client.queue(format!("{PROCESS}.runs"));
    repeat(PROCESS, Duration::ZERO, async || {
        for run in queue.receive().owner(PROCESS).wait(Duration::from_mins(1)).await? {
            sleep(WORK).await;
            run.ack().await?;
        }
        Ok(())
    })
    .await;
}
